//! What a commit asks of the store. Pure.
//!
//! A key is the same as it was read if its modification revision is; 0 stands for one that is not there. A key that was written, but
//! never read, must not have changed since the transaction began: whoever wrote it since won. (That it was deleted since cannot be told, and
//! does not matter to who has not looked.) In a range that was read, nothing newer may have come; what has gone is missed key by key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use keelson_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use keelson_proto::etcdserverpb::request_op::Request;
use keelson_proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};

use crate::Isolation;

/// What a transaction wants to write: values; `None` deletes.
pub(crate) type Writes = BTreeMap<Bytes, Option<Bytes>>;

/// What a transaction has read.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Keys with their modification revisions.
    pub(crate) keys: BTreeMap<Bytes, i64>,
    /// First keys and ends, as requests name them.
    pub(crate) ranges: BTreeSet<(Bytes, Bytes)>,
}

impl Reads {
    /// The modification revision of a key, if it was read; 0: it was not there.
    fn revision_of(&self, key: &Bytes) -> Option<i64> {
        let is_inside = |(start, end): &(Bytes, Bytes)| start <= key && (key < end || end[..] == [0]);
        let known = self.keys.get(key).copied();
        known.or_else(|| self.ranges.iter().any(is_inside).then_some(0))
    }
}

/// The request that commits `writes`, on the ground of what was read at `revision`; 0: nothing was.
pub(crate) fn request(isolation: Isolation, revision: i64, reads: &Reads, writes: &Writes) -> TxnRequest {
    let compare = |key: &Bytes, range_end: Bytes, result: CompareResult, revision: i64| Compare {
        result: result as i32,
        target: CompareTarget::Mod as i32,
        key: key.clone(),
        range_end,
        target_union: Some(TargetUnion::ModRevision(revision)),
    };
    let same = |key: &Bytes, revision| compare(key, Bytes::new(), CompareResult::Equal, revision);
    let older = |key: &Bytes, end| compare(key, end, CompareResult::Less, revision + 1);
    let mut compares = Vec::new();
    for key in writes.keys() {
        match reads.revision_of(key) {
            Some(revision) => compares.push(same(key, revision)),
            None if revision > 0 => compares.push(older(key, Bytes::new())),
            None => {}
        }
    }
    if isolation == Isolation::Serializable {
        let others = reads.keys.iter().filter(|(key, _)| !writes.contains_key(*key));
        compares.extend(others.map(|(key, revision)| same(key, *revision)));
        compares.extend(reads.ranges.iter().map(|(start, end)| older(start, end.clone())));
    }
    let write = |(key, value): (&Bytes, &Option<Bytes>)| RequestOp {
        request: Some(match value.clone() {
            Some(value) => {
                Request::RequestPut(PutRequest { key: key.clone(), value, ..PutRequest::default() })
            }
            None => Request::RequestDeleteRange(DeleteRangeRequest {
                key: key.clone(),
                ..DeleteRangeRequest::default()
            }),
        }),
    };
    TxnRequest { compare: compares, success: writes.iter().map(write).collect(), failure: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    #[test]
    fn what_is_compared_follows_from_what_was_read_and_written() {
        let reads = Reads {
            keys: [(key("a"), 3), (key("b"), 0), (key("r1"), 4)].into(),
            ranges: [(key("r"), key("s"))].into(),
        };
        let written = |keys: &[&'static str]| keys.iter().map(|text| (key(text), None)).collect::<Writes>();
        let (same, older) = (CompareResult::Equal as i32, CompareResult::Less as i32);
        for (isolation, revision, keys, want, why) in [
            (Isolation::Snapshot, 9, &["a"][..], &[("a", same, 3)][..], "it was read"),
            (Isolation::Snapshot, 9, &["b"], &[("b", same, 0)], "it was not there"),
            (Isolation::Snapshot, 9, &["c"], &[("c", older, 10)], "nobody looked"),
            (
                Isolation::Snapshot,
                9,
                &["r1", "r2"],
                &[("r1", same, 4), ("r2", same, 0)],
                "in a range that was read",
            ),
            (
                Isolation::Serializable,
                9,
                &["a"],
                &[("a", same, 3), ("b", same, 0), ("r1", same, 4), ("r", older, 10)],
                "and all that was read",
            ),
        ] {
            let request = request(isolation, revision, &reads, &written(keys));
            let compares: Vec<_> = request
                .compare
                .iter()
                .map(|compare| {
                    let Some(TargetUnion::ModRevision(revision)) = compare.target_union else {
                        panic!("{compare:?}")
                    };
                    (std::str::from_utf8(&compare.key).expect("text"), compare.result, revision)
                })
                .collect();
            assert_eq!(compares, want, "{why}");
            assert_eq!(request.success.len(), keys.len());
        }
        let blind = request(Isolation::Serializable, 0, &Reads::default(), &written(&["c"]));
        assert_eq!(blind.compare, [], "who has read nothing relies on nothing");
    }
}
