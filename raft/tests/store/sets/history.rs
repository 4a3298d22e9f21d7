//! The history of a cluster with two replica sets, against that of a single store that gets the same
//! requests.

use std::time::Duration;

use engine::Revision;
use engine::disk::MemoryDisk;
use raft::request::{Put, RangeChange, TxnOp};
use raft::{Error, HistoryRead, PastChange, Store};
use tokio::time::sleep;

use crate::harness::cluster::Cluster;
use crate::harness::division::to;
use crate::harness::{Server, bytes, delete, poll, put, txn};

/// The groups of set 0 and set 1. At first they own the keys below `m`, and the others.
const GROUPS: [u32; 2] = [1, 2];

/// Members 1 to 3 are set 0, and 4 to 6 are set 1.
struct Twins {
    cluster: Cluster,
    single: Server,
}

/// Everything that a hash or a snapshot reads.
#[derive(Debug, PartialEq)]
struct Read {
    /// The history's last revision, the store's newest revision, and the compaction revision.
    revisions: [i64; 3],
    has_live_keys: bool,
    sizes: Vec<(Revision, bool, String)>,
    changes: Vec<PastChange>,
}

impl Twins {
    async fn start() -> Twins {
        Twins { cluster: super::six().await, single: Server::open(&MemoryDisk::new()).await }
    }

    fn both(&self) -> [&Store; 2] {
        [self.cluster.store(1), &self.single.store]
    }

    /// Applies `changes` to both stores as one transaction. An empty value deletes its key.
    async fn write(&self, changes: &[(&str, &str)]) -> i64 {
        let op = |(key, value): &(&str, &str)| match *value {
            "" => TxnOp::DeleteRange(delete(key, "")),
            value => TxnOp::Put(put(key, value)),
        };
        let mut revisions = Vec::new();
        for store in self.both() {
            let request = txn(Vec::new(), changes.iter().map(op).collect(), Vec::new());
            revisions.push(store.txn(request).await.expect("a transaction").revision);
        }
        assert_eq!(revisions[0], revisions[1]);
        revisions[0]
    }

    async fn compact(&self, revision: i64) {
        for store in self.both() {
            store.compact(revision).await.expect("a compaction");
        }
    }

    /// Moves the range with `key`, and waits until it has arrived.
    async fn move_to(&self, key: &str, set: usize) {
        let store = self.cluster.store(1);
        store.range_change(to(key, GROUPS[set])).await.expect("the move is queued");
        poll(60, 10, async || store.sets().await.expect("the sets").answer.moves, Vec::is_empty).await;
        let ranges = store.ranges().expect("the ranges");
        assert_eq!(
            ranges.iter().rfind(|range| range.start <= key).map(|range| range.group),
            Some(GROUPS[set])
        );
    }

    /// Compares the histories up to each revision that is left, on a member of each set.
    async fn check(&self, why: &str) {
        let status = self.single.store.status();
        for member in [2, 6] {
            let store = self.caught_up(member).await;
            for revision in (status.compacted.max(1)..=status.revision).chain([0, -1]) {
                let want = read(self.single.store.open_history(revision).await.expect("opened")).await;
                let got = read(store.open_history(revision).await.expect("opened")).await;
                assert_eq!(got, want, "{why}: member {member}, revision {revision}");
            }
        }
    }

    async fn caught_up(&self, member: u64) -> &Store {
        // A linearizable read brings the member up to date.
        self.cluster.server(member).get("a", 0).await;
        self.cluster.store(member)
    }

    /// Puts of several pages in each set, with interleaved revisions. Returns the history.
    async fn fill(&self) -> Read {
        for number in 0..240 {
            let key = format!("{}{:03}", ["a", "x"][number % 2], number % 100);
            self.write(&[(&key, &format!("{number:020000}"))]).await;
        }
        read(self.single.store.open_history(0).await.expect("opened")).await
    }
}

async fn read(mut history: HistoryRead) -> Read {
    let mut sizes = Vec::new();
    let measured =
        history.measure(|revision, deleted, size| sizes.push((revision, deleted, format!("{size:?}"))));
    measured.await.expect("measured");
    Read {
        revisions: [history.revision(), history.newest(), history.compacted()],
        has_live_keys: history.has_live_keys(),
        sizes,
        changes: rest(&mut history).await.expect("read"),
    }
}

async fn rest(history: &mut HistoryRead) -> raft::Result<Vec<PastChange>> {
    let mut changes = Vec::new();
    while let Some(next) = history.next().await? {
        changes.extend(next);
    }
    Ok(changes)
}

#[tokio::test(start_paused = true)]
async fn the_history_is_that_of_a_single_store_through_moves_and_compactions() {
    let twins = Twins::start().await;
    twins.check("empty").await;
    let long = "v".repeat(100);
    twins.write(&[("x", "1")]).await;
    twins.check("a key in one set alone").await;
    twins.write(&[("c", "1"), ("y", &long), ("b", &long), ("d", "1")]).await;
    twins.write(&[("a", "1"), ("e", "1")]).await;
    let deleted = twins.write(&[("d", ""), ("y", "")]).await;
    twins.check("transactions over both sets").await;

    twins.cluster.store(1).range_change(RangeChange::Split(bytes("b"))).await.expect("a split");
    twins.move_to("b", 1).await;
    twins.check("a move at the newest revision").await;
    twins.compact(deleted).await;
    twins.check("a compaction at the move").await;
    twins.write(&[("c", "2"), ("d", "2")]).await;
    let moved_back = twins.write(&[("d", ""), ("e", "")]).await;
    twins.check("the source does not have the newest changes").await;

    for set in [0, 1, 0] {
        twins.move_to("b", set).await;
    }
    let after = twins.write(&[("c", "3")]).await;
    twins.check("three moves at one revision").await;
    for revision in [moved_back, after] {
        twins.compact(revision).await;
        twins.check("the target has what compaction leaves").await;
    }
    twins.write(&[("a", ""), ("b", ""), ("c", ""), ("x", "")]).await;
    twins.check("no key is left").await;

    let store = twins.cluster.store(6);
    assert_eq!(store.open_history(after - 1).await.map(drop), Err(Error::Compacted));
    assert_eq!(store.open_history(after + 2).await.map(drop), Err(Error::FutureRevision));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_snapshot_has_its_moment_whatever_happens_while_its_client_waits() {
    let twins = Twins::start().await;
    for store in twins.both() {
        store.lease_grant(raft::request::LeaseGrant { id: 7, ttl_seconds: 9000 }).await.expect("a lease");
        store.put(Put { lease: 7, ..put("z", "leased") }).await.expect("a put");
    }
    let want = twins.fill().await;
    let whole = twins.caught_up(2).await.whole_read().await.expect("opened");
    twins.move_to("x", 0).await;
    twins.compact(twins.write(&[("x001", "")]).await).await;
    // Wait longer than a session may be idle.
    sleep(Duration::from_secs(45)).await;
    assert_eq!(whole.leases.iter().map(|lease| lease.id).collect::<Vec<_>>(), [7]);
    assert!(read(whole.history).await == want);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn another_member_takes_over_unless_a_compaction_has_come_between() {
    let mut twins = Twins::start().await;
    let want = twins.fill().await;
    let mut history = twins.caught_up(2).await.open_history(0).await.expect("opened");
    let mut changes = history.next().await.expect("read").expect("a page");
    assert!(changes.len() < want.changes.len() / 2, "pages are bounded: {}", changes.len());
    // Member 2 asks the member of its own rank first.
    twins.cluster.kill(5).await;
    changes.extend(rest(&mut history).await.expect("read"));
    assert!(changes == want.changes);

    let mut history = twins.cluster.store(2).open_history(0).await.expect("opened");
    twins.compact(want.revisions[0]).await;
    twins.caught_up(4).await;
    twins.cluster.kill(6).await;
    assert_eq!(rest(&mut history).await.map(drop), Err(Error::Timeout));
    twins.cluster.kill(4).await;
    assert_eq!(twins.cluster.store(2).open_history(0).await.map(drop), Err(Error::SetUnavailable(1)));
}

#[tokio::test(start_paused = true)]
async fn a_gateway_that_lacks_a_compaction_catches_up() {
    let twins = Twins::start().await;
    twins.write(&[("x", "1")]).await;
    let revision = twins.write(&[("x", "2"), ("a", "1")]).await;
    let gateway = twins.caught_up(6).await;
    let home_leader = twins.cluster.leader().await;
    // Member 6 reads from member 3, so the log that is held back must come from another one.
    if home_leader == 3 {
        twins.cluster.store(3).move_leader(1).await.expect("another leader");
    }
    let home_leader = if home_leader == 3 { 1 } else { home_leader };
    twins.cluster.network.hold(home_leader, 6, true);
    twins.compact(revision).await;
    twins.caught_up(3).await;
    assert_eq!(gateway.status().compacted, 0);
    let release = async {
        sleep(Duration::from_millis(200)).await;
        twins.cluster.network.hold(home_leader, 6, false);
    };
    let (opened, ()) = tokio::join!(gateway.open_history(0), release);
    let want = read(twins.single.store.open_history(0).await.expect("opened")).await;
    assert_eq!(read(opened.expect("opened")).await, want);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn sessions_are_bounded_and_end_when_closed_or_idle() {
    let twins = Twins::start().await;
    let gateway = twins.cluster.store(6);
    let open_all = async || {
        let mut open = Vec::new();
        for _ in 0..16 {
            open.push(gateway.open_history(0).await.expect("opened"));
        }
        assert_eq!(gateway.open_history(0).await.map(drop), Err(Error::TooManyRequests));
        open
    };
    let open = open_all().await;
    let close = async {
        sleep(Duration::from_secs(1)).await;
        drop(open);
    };
    drop(tokio::join!(gateway.open_history(0), close).0.expect("it waits for a session"));
    sleep(Duration::from_millis(100)).await;
    let open = open_all().await;
    // The holder hears neither that the sessions are in use nor that they are closed.
    twins.cluster.network.cut(6, true);
    drop(open);
    sleep(Duration::from_secs(10)).await;
    twins.cluster.network.cut(6, false);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(gateway.open_history(0).await.map(drop), Err(Error::TooManyRequests));
    sleep(Duration::from_secs(16)).await;
    open_all().await;
}
