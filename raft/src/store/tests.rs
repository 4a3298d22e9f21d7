//! A store whose raft goes ways of its own.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::disk::MemoryDisk;
use engine::{Engine, KeyRange, Options, Space};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Store;
use super::kv::{LONG_ROWS, read_newest};
use crate::consensus::{Committer, Configuration, LogReads};
use crate::eval::{EngineView, View};
use crate::local::StoreConfig;
use crate::state::{KeyChange, StoredChanges};
use crate::types::Error;
use crate::types::request::{
    Compare, CompareResult, CompareTarget, LeaseGrant, Member, Put, Range, Txn, TxnOp,
};
use crate::watch::WatchCreate;

async fn alone() -> Store {
    let config = StoreConfig::alone(9, Member { id: 7, ..Member::default() });
    let opened = Engine::open(Arc::new(MemoryDisk::new()), Options::default()).expect("the engine opens");
    let work = Arc::new(Notify::new());
    let wake = Arc::clone(&work);
    let keep = |committer: Arc<Committer>, mut reads: LogReads| {
        tokio::spawn(async move {
            while let Some(read) = reads.next().await {
                read.run();
            }
        });
        tokio::spawn(async move {
            loop {
                while committer.step().expect("the disk works") {}
                work.notified().await;
            }
        });
    };
    let store = Store::open(opened, config, Vec::new(), Arc::new(move || wake.notify_one()), keep).await;
    let store = store.expect("it opens");
    store.joined().await.expect("it serves");
    store
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_no_longer_alone_asks_the_others() {
    let store = alone().await;
    let read = || store.linearizable_barrier();
    read().await.expect("it is a quorum by itself");
    let lease = store.lease_grant(LeaseGrant { id: 5, ttl_seconds: 10 }).await.expect("granted").answer.id;
    // The new voter never says a word.
    let group = store.home().clone();
    let both = Configuration { voters: [7, 8].into(), ..Configuration::default() };
    tokio::spawn(async move { group.reconfigure(&both).await });
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert_eq!(read().await, Err(Error::Timeout), "somebody else could lead");
    tokio::time::sleep(Duration::from_secs(60)).await;
    let left = time_left(&store, lease);
    // The outage starts one second, the slowest commit and an election timeout after the last batch.
    assert!((7_990..=8_000).contains(&left), "lease time stands still without a quorum: {left} ms are left");
}

#[tokio::test(start_paused = true)]
async fn who_waits_for_a_leader_rests_also_once_raft_has_ended() {
    let store = alone().await;
    store.shutdown().await;
    let (began, pause) = (Instant::now(), Duration::from_millis(20));
    store.home().leader_changed_within(pause).await;
    assert!(began.elapsed() >= pause, "whoever tries again and again would never let others have their turn");
}

/// A value that is counted for as long as anybody keeps it.
struct Kept {
    _counted: Arc<()>,
}

impl AsRef<[u8]> for Kept {
    fn as_ref(&self) -> &[u8] {
        b"value"
    }
}

#[tokio::test(start_paused = true)]
async fn requests_that_were_given_up_are_not_kept() {
    let store = alone().await;
    // The new voter never says a word.
    let group = store.home().clone();
    let both = Configuration { voters: [7, 8].into(), ..Configuration::default() };
    tokio::spawn(async move { group.reconfigure(&both).await });
    tokio::time::sleep(Duration::from_millis(10)).await;
    let kept = Arc::new(());
    for _ in 0..20 {
        let value = Bytes::from_owner(Kept { _counted: Arc::clone(&kept) });
        let put = Put { key: Bytes::from_static(b"k"), value, ..Put::default() };
        assert_eq!(store.put(put).await, Err(Error::Timeout));
    }
    assert_eq!(store.parts.router.waiting(), 0, "nobody waits");
    let kept = Arc::strong_count(&kept) - 1;
    assert!(kept < 5, "{kept} of 20 requests are still in memory");
}

#[tokio::test(start_paused = true)]
async fn a_transaction_is_long_by_what_it_compares_too() {
    let store = alone().await;
    for key in 0..=LONG_ROWS {
        let key = format!("k{key}").into();
        store.put(Put { key, ..Put::default() }).await.expect("written");
    }
    let all = Compare {
        key: "k".into(),
        range_end: "l".into(),
        result: CompareResult::Greater,
        target: CompareTarget::Version(0),
    };
    for (range_end, is_long) in [("l", true), ("", false)] {
        let compare = vec![Compare { range_end: range_end.into(), ..all.clone() }];
        let txn = Txn { compare, success: Vec::new(), failure: Vec::new() };
        assert_eq!(store.is_long_txn(&txn), is_long, "up to {range_end:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_revision_below_zero_is_the_newest_unless_there_was_a_compaction() {
    let store = alone().await;
    let range = TxnOp::Range(Range { key: "k".into(), revision: -1, ..Range::default() });
    let txn = Txn { compare: Vec::new(), success: vec![range], failure: Vec::new() };
    assert!(store.txn(txn.clone()).await.is_ok());
    store.put(Put { key: "k".into(), ..Put::default() }).await.expect("written");
    store.compact(2).await.expect("compacted");
    // As etcd has it.
    assert_eq!(store.txn(txn).await.expect_err("before the compaction"), Error::Compacted);
}

#[tokio::test(start_paused = true)]
async fn what_is_newest_is_read_also_while_it_is_compacted() {
    let store = alone().await;
    let engine = &store.parts.engine;
    let mut reads = 0;
    let read = read_newest(engine, |view| {
        reads += 1;
        if reads == 1 {
            engine.apply(&[], view.revision() + 1);
            engine.compact(view.revision() + 1);
        }
        let mut rows = Vec::new();
        view.rows(&KeyRange::all(), view.revision(), 1, &mut rows)
    });
    assert_eq!((read.expect("read again").revision, reads), (engine.revision(), 2));
    let old = |_: &EngineView<'_>| {
        Err::<(), _>(engine.count(Space::Kv, &KeyRange::all(), 1).expect_err("old").into())
    };
    assert!(matches!(read_newest(engine, old), Err(Error::Compacted)), "who asks for an old one is told");
}

fn time_left(store: &Store, lease: i64) -> u64 {
    let deadline = store.parts.applied.lease(lease).expect("it lives").deadline_ms;
    deadline.saturating_sub(store.parts.leadership.lease_time_ms(&store.parts.applied))
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_begins_while_its_revision_is_applied_is_told_of_it() {
    let store = alone().await;
    let key = Bytes::from_static(b"k");
    let first = store.put(Put { key: key.clone(), ..Put::default() }).await.expect("written").revision;
    // For a moment the index has a revision of which the history does not tell yet.
    store.parts.engine.apply(&[], first + 1);
    let mut stream = store.watch_stream();
    stream.create(WatchCreate { key: key.clone(), start_revision: first + 1, ..WatchCreate::default() });
    assert!(stream.next().await.expect("an answer").created);
    let _ = tokio::time::timeout(Duration::from_millis(5), stream.next()).await;
    store.parts.watch_sources.tail.push(
        first + 1,
        Some(StoredChanges {
            changes: vec![KeyChange { revision: first + 1, sub: 0, key, put: None, previous: None }],
            compressed: Vec::new(),
        }),
    );
    store.parts.shards.deliver(Vec::new(), true);
    let told = tokio::time::timeout(Duration::from_secs(1), stream.next()).await.expect("in time");
    let revisions: Vec<i64> =
        told.expect("an answer").events.iter().map(|event| event.kv.mod_revision).collect();
    assert_eq!(revisions, [first + 1], "the revision that it was asked to begin at");
}

#[tokio::test(start_paused = true)]
async fn a_stale_step_of_the_range_reconciler_changes_nothing() {
    use crate::types::Command;
    use crate::types::ranges::{RangeAction, RangePolicy, Step};
    use crate::types::request::RangeChange;

    let store = alone().await;
    assert_eq!(store.group_add().await, Ok(1));
    store.range_change(RangeChange::Split("h".into())).await.expect("by hand");
    store.group_lead(1, 7).await.expect("by hand");
    store.set_range_policy(&RangePolicy::default()).await.expect("the first policy");
    let split = |at: &'static str| RangeAction::Split { at: at.into() };
    let merge = |at: &'static str| RangeAction::Merge { at: at.into() };
    let go = |from, to| RangeAction::Move { start: "m".into(), end: None, from, to };
    for (action, (start, end), policy_version, is_current, why) in [
        (split("m"), ("h", None), 0, false, "an earlier policy"),
        (split("m"), ("", None), 1, false, "the range was split meanwhile"),
        (go(0, 1), ("m", None), 1, false, "there is no such range"),
        (split("m"), ("h", None), 1, true, "current"),
        (split("m"), ("h", None), 1, false, "repeated"),
        (merge("h"), ("", Some("m")), 1, false, "a boundary made by hand"),
        (go(0, 2), ("m", None), 1, false, "there is no such group"),
        (go(0, 1), ("m", None), 1, true, "current"),
        (go(0, 1), ("m", None), 1, false, "the owner has changed"),
        (merge("m"), ("h", None), 1, false, "the owners differ"),
        (go(1, 0), ("m", None), 1, true, "current"),
        (merge("m"), ("h", Some("z")), 1, false, "the second range has grown"),
        (merge("m"), ("h", None), 1, true, "current"),
        (RangeAction::Lead { group: 1, member: 7 }, ("", None), 1, false, "a leader set by hand"),
    ] {
        let before = store.ranges();
        let step = Step { action, span: (start.into(), end.map(Bytes::from)), policy_version };
        let result = store.submit(Command::RangeStep(Box::new(step))).await.map(drop);
        assert_eq!(result, if is_current { Ok(()) } else { Err(Error::RangeNotFound) }, "{why}");
        assert_eq!(store.ranges() != before, is_current, "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_report_that_does_not_cover_the_last_cut_retires_no_group() {
    use crate::types::Command;
    use crate::types::request::{RangeChange, RetirementStage};

    let store = alone().await;
    // Without a history, a retired group is dropped at once.
    store.put(Put { key: "a".into(), ..Put::default() }).await.expect("written");
    assert_eq!(store.group_add().await, Ok(1));
    // The second move locks its keys in the group's log.
    for to in [1, 0] {
        store.range_change(RangeChange::Move { key: "k".into(), to }).await.expect("moved");
    }
    let cut = store.parts.applied.group(1).expect("it runs").numbered.index;
    store.submit(Command::GroupRetire(1)).await.expect("accepted");
    for (index, want) in [(cut - 1, RetirementStage::Draining), (cut, RetirementStage::Retired)] {
        store.submit(Command::GroupDrain { group: 1, replicated: Some(index) }).await.expect("accepted");
        assert_eq!(store.group_retirements().expect("they are known").get(&1), Some(&want));
    }
}

#[tokio::test(start_paused = true)]
async fn no_read_is_routed_by_the_moves_that_a_compaction_has_left() {
    let store = alone().await;
    store.put(Put { key: "k".into(), ..Put::default() }).await.expect("written");
    store.compact(2).await.expect("compacted");
    let routed = [1, 2].map(|revision| store.parts.remote.placement_at(revision).map(drop));
    assert_eq!(routed, [Err(Error::Compacted), Ok(())]);
}
