//! Random requests to a cluster with two sets and to a single store, while ranges move between the sets.
//! Every response is compared.

use bytes::Bytes;
use engine::disk::MemoryDisk;
use raft::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, KeyValue, Put, Range, RangeChange, SortOrder,
    SortTarget, Txn, TxnOp,
};
use raft::{RangeRead, Store};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};

use super::six;
use crate::harness::{Server, bytes};

#[derive(Debug, Clone)]
enum Request {
    Op(TxnOp),
    List(Range),
    Grant(i64),
    Revoke(i64),
    Keys(i64),
    Compact(i64),
}

struct Requests {
    random: SmallRng,
    revision: i64,
}

impl Requests {
    fn key(&mut self) -> Bytes {
        bytes(&format!("{}{}", self.random.random_range('j'..='p'), self.random.random_range(0..4)))
    }

    fn interval(&mut self) -> (Bytes, Bytes) {
        match self.random.random_range(0..4) {
            0 => (self.key(), Bytes::new()),
            1 => (self.key(), bytes("\0")),
            _ => (self.key(), self.key()),
        }
    }

    fn one_of<T: Copy>(&mut self, values: &[T]) -> T {
        *values.choose(&mut self.random).expect("not empty")
    }

    fn recent(&mut self) -> i64 {
        (self.revision - self.random.random_range(0..20)).max(1)
    }

    fn range(&mut self) -> Range {
        let ((key, range_end), recent) = (self.interval(), self.recent());
        Range {
            key,
            range_end,
            limit: self.one_of(&[0, 0, 1, 5]),
            revision: self.one_of(&[0, recent]),
            sort_order: self.one_of(&[SortOrder::None, SortOrder::None, SortOrder::Descend]),
            sort_target: self.one_of(&[SortTarget::Key, SortTarget::Key, SortTarget::Mod, SortTarget::Value]),
            keys_only: self.random.random_ratio(1, 5),
            count_only: self.random.random_ratio(1, 10),
            max_mod_revision: self.one_of(&[0, 0, 0, recent - 1]),
            ..Range::default()
        }
    }

    fn op(&mut self, depth: u32) -> TxnOp {
        let prev_kv = self.random.random();
        match self.random.random_range(0..if depth < 2 { 20 } else { 16 }) {
            0..12 => {
                let value = bytes(&self.revision.to_string().repeat(self.one_of(&[1, 100])));
                TxnOp::Put(Put {
                    key: self.key(),
                    value,
                    lease: self.one_of(&[0, 0, 1, 2]),
                    prev_kv,
                    ..Put::default()
                })
            }
            12 => {
                let (key, range_end) = self.interval();
                TxnOp::DeleteRange(DeleteRange { key, range_end, prev_kv })
            }
            13..16 => TxnOp::Range(self.range()),
            _ => {
                let ((key, range_end), target) = (self.interval(), CompareTarget::Mod(self.recent()));
                let compare = vec![Compare { key, range_end, result: CompareResult::Less, target }];
                let mut ops = |count| (0..count).map(|_| self.op(depth + 1)).collect();
                TxnOp::Txn(Txn { compare, success: ops(3), failure: ops(2) })
            }
        }
    }

    fn next(&mut self) -> Request {
        let lease = self.random.random_range(1..=2);
        match self.random.random_range(0..100) {
            0..65 => Request::Op(self.op(0)),
            65..85 => Request::List(self.range()),
            85..92 => Request::Grant(lease),
            92..94 => Request::Revoke(lease),
            94..98 => Request::Keys(lease),
            _ => Request::Compact(self.recent()),
        }
    }
}

/// Reads a range in small chunks, and checks the announced size. Returns the rows, the count and `more`.
async fn list(store: &Store, range: Range) -> raft::Result<(Vec<KeyValue>, i64, bool)> {
    let mut pieces = match store.range_read(range).await?.answer {
        RangeRead::Whole(whole) => return Ok((whole.kvs, whole.count, whole.more)),
        RangeRead::Pieces(pieces) => pieces,
    };
    let (announced, mut rows) = (pieces.measure(|row| row.key + row.value).await?, Vec::new());
    loop {
        let piece = pieces.next(300).await?;
        rows.extend(piece.kvs);
        if let Some(more) = piece.last {
            assert_eq!(
                announced,
                (rows.iter().map(|row| (row.key.len() + row.value.len()) as u64).sum(), more)
            );
            return Ok((rows, pieces.count(), more));
        }
    }
}

async fn respond(store: &Store, request: Request) -> String {
    match request {
        Request::Op(TxnOp::Put(put)) => format!("{:?}", store.put(put).await),
        Request::Op(TxnOp::DeleteRange(delete)) => format!("{:?}", store.delete_range(delete).await),
        Request::Op(TxnOp::Range(range)) => format!("{:?}", store.range(range).await),
        Request::Op(TxnOp::Txn(txn)) => format!("{:?}", store.txn(txn).await),
        Request::Op(TxnOp::Unknown) => unreachable!("none is made"),
        Request::List(range) => format!("{:?}", list(store, range).await),
        Request::Grant(id) => {
            format!("{:?}", store.lease_grant(raft::request::LeaseGrant { id, ttl_seconds: 100_000 }).await)
        }
        Request::Revoke(id) => format!("{:?}", store.lease_revoke(id).await),
        Request::Keys(id) => format!(
            "{:?}",
            store.lease_time_to_live(id, true).await.map(|lease| (lease.revision, lease.answer.keys))
        ),
        Request::Compact(revision) => format!("{:?}", store.compact(revision).await),
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn two_sets_respond_as_one_store_while_ranges_move() {
    let (cluster, single) = (six().await, Server::open(&MemoryDisk::new()).await);
    let mut requests = Requests { random: SmallRng::seed_from_u64(1), revision: 1 };
    for at in ["k", "l2", "n", "o1"] {
        cluster.store(1).range_change(RangeChange::Split(bytes(at))).await.expect("split");
    }
    for step in 0..500 {
        let gateway = cluster.store(requests.random.random_range(1..=6));
        if requests.random.random_ratio(1, 6) {
            let change = RangeChange::Move { key: requests.key(), to: requests.one_of(&[1, 2]) };
            gateway.range_change(change).await.expect("queued");
        }
        let request = requests.next();
        let (got, want) =
            (respond(gateway, request.clone()).await, respond(&single.store, request.clone()).await);
        assert_eq!(got, want, "step {step}: {request:?}");
        requests.revision = single.store.revision();
    }
    let slices = cluster.store(1).sets_without_figures().answer.slices_moved;
    assert!(slices >= 20, "only {slices} slices have moved");
}
