//! Raft groups on threads of their own, in real time: the races that a simulation on one thread cannot have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all, poll_fn};
use raft::request::{CompareResult, CompareTarget, Range, TxnOp};
use raft::{Error, Spawner, Store};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::harness::cluster::Cluster;
use crate::harness::division::{three, to, watch_all};
use crate::harness::{compare, put, range, txn};

/// The counters' keys. Initially each is in a different group.
const COUNTERS: [&str; 3] = ["a", "b", "c"];
const MOVES: u32 = 60;
const DEADLINE: Duration = Duration::from_secs(240);

/// A shard on its own thread, until it is dropped.
struct Thread {
    spawner: Spawner,
    polls: Arc<AtomicU64>,
    _keeps_running: oneshot::Sender<()>,
}

impl Thread {
    fn start() -> Thread {
        let runtime = Builder::new_current_thread().enable_time().build().expect("a runtime");
        let (handle, polls) = (runtime.handle().clone(), Arc::<AtomicU64>::default());
        let (keeps_running, ended) = oneshot::channel();
        #[expect(clippy::disallowed_methods, reason = "the test is about threads")]
        std::thread::spawn(move || runtime.block_on(ended));
        let counted = Arc::clone(&polls);
        let spawner = Spawner::new(move |mut task| {
            let polls = Arc::clone(&counted);
            handle.spawn(poll_fn(move |context| {
                polls.fetch_add(1, Ordering::Relaxed);
                task.as_mut().poll(context)
            }));
        });
        Thread { spawner, polls, _keeps_running: keeps_running }
    }
}

/// Whether a failed request may have taken effect. A busy machine causes elections and timeouts.
fn is_unknown(error: &Error) -> bool {
    matches!(error, Error::LeaderChanged | Error::Timeout)
}

/// Adds one to each of `keys` by compare-and-swap. Returns the revision if that is known to have succeeded.
async fn increment(store: &Store, keys: &[&str]) -> raft::Result<Option<i64>> {
    let (mut compares, mut puts) = (Vec::new(), Vec::new());
    for key in keys {
        let read = Range { serializable: true, ..range(key, "") };
        let old = store.range(read).await?.answer.kvs.pop();
        let (count, modified) = old.map_or((0, 0), |old| (number(&old.value), old.mod_revision));
        compares.push(compare(key, CompareResult::Equal, CompareTarget::Mod(modified)));
        puts.push(TxnOp::Put(put(key, &(count + 1).to_string())));
    }
    let response = store.txn(txn(compares, puts, Vec::new())).await?;
    Ok(response.answer.succeeded.then_some(response.revision))
}

fn number(value: &[u8]) -> i64 {
    String::from_utf8_lossy(value).parse().expect("a counter")
}

async fn no_update_is_lost(members: u64) {
    let threads = [Thread::start(), Thread::start()];
    let mut cluster = Cluster::divided(members, &three());
    cluster.spawners = threads.iter().map(|thread| thread.spawner.clone()).collect();
    cluster.serve_all(1..=members).await;
    let moves = AtomicU64::new(0);
    let mover = async {
        for n in 0..MOVES {
            // Move each of two ranges through all groups, with writes in between.
            let (key, store) = (COUNTERS[1 + n as usize % 2], cluster.store(1));
            let moved =
                join(store.range_change(to(key, (n / 2 + n % 2 + 2) % 3)), increment(store, &["a"])).await;
            for error in [moved.0.err(), moved.1.err(), increment(store, &[key]).await.err()].iter().flatten()
            {
                assert!(is_unknown(error), "{error}");
            }
            moves.fetch_add(1, Ordering::Relaxed);
        }
    };
    let mixes: [&[&str]; 8] = [&["a"], &["b"], &["b"], &["b"], &["c"], &["c"], &["c"], &COUNTERS];
    let writers = (0..).zip(mixes).map(async |(n, keys)| {
        let (store, mut acknowledged) = (cluster.store(1 + n % members), Vec::new());
        // Each writer succeeds at least once: at the latest when the others have finished.
        while moves.load(Ordering::Relaxed) < MOVES.into() || acknowledged.is_empty() {
            match increment(store, keys).await {
                Ok(revision) => acknowledged.extend(revision.map(|revision| (revision, keys))),
                Err(error) => assert!(is_unknown(&error), "{error}"),
            }
            tokio::task::yield_now().await;
        }
        acknowledged
    });
    let ((), acknowledged) = join(mover, join_all(writers)).await;
    let acknowledged: Vec<_> = acknowledged.into_iter().flatten().collect();
    let revisions: BTreeSet<i64> = acknowledged.iter().map(|(revision, _)| *revision).collect();
    assert_eq!(revisions.len(), acknowledged.len(), "each has its own revision");
    let last = *revisions.last().expect("each writer has succeeded");

    for id in 1..=members {
        let mut stream = watch_all(cluster.server(id), 2);
        let (mut counts, mut written) = (BTreeMap::new(), BTreeMap::<i64, Vec<_>>::new());
        while written.last_key_value().is_none_or(|(revision, _)| *revision < last) {
            for event in stream.next().await.expect("history").events.iter() {
                let (pair, count) = (&event.kv, counts.entry(event.kv.key.clone()).or_insert(0));
                *count += 1;
                assert_eq!((number(&pair.value), pair.version), (*count, *count), "lost update: {pair:?}");
                written.entry(pair.mod_revision).or_default().push(pair.key.clone());
            }
        }
        assert!(
            written.keys().copied().eq(2..2 + written.len() as i64),
            "revisions are dense on member {id}"
        );
        for (revision, keys) in &acknowledged {
            assert_eq!(written[revision], *keys, "revision {revision} on member {id}");
        }
    }
    for thread in &threads {
        assert!(thread.polls.load(Ordering::Relaxed) > MOVES.into(), "the groups have run on their threads");
    }
    cluster.kill_all(1..=members).await;
}

#[tokio::test]
async fn counters_lose_no_update_on_one_member() {
    timeout(DEADLINE, no_update_is_lost(1)).await.expect("no request is stuck");
}

#[tokio::test]
#[ignore = "slow"]
async fn counters_lose_no_update_on_three_members() {
    timeout(DEADLINE, no_update_is_lost(3)).await.expect("no request is stuck");
}
