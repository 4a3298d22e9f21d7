//! Builds the `Txn` request of a commit. Does no I/O.
//!
//! The request checks for conflicts. A key is unchanged if it has the same modification revision, which is 0
//! for a missing key. A range is unchanged if each key that it had is unchanged, and it has no key newer than
//! the transaction's revision.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use keelson_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use keelson_proto::etcdserverpb::request_op::Request;
use keelson_proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};

/// Which changes after a transaction's revision make its commit fail with [`Error::Conflict`](crate::Error::Conflict).
///
/// Puts and deletions both count, with one exception: a key that is created and deleted again in the meantime is unchanged. A transaction
/// that writes nothing never conflicts, nor does one without a [revision](crate::Transaction::revision).
///
/// ```no_run
/// # use keelson_client::{Client, Error, Isolation};
/// # async fn example(client: Client) -> Result<(), Error> {
/// // One doctor must stay on call. With `Snapshot`, Alice and Bob could leave at the same time.
/// let mut transaction = client.begin(Isolation::Serializable);
/// if transaction.get("on-call/bob").await?.is_some() {
///     transaction.delete("on-call/alice");
/// }
/// transaction.commit().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Changes to keys that it writes. No update is lost, but two transactions that each read what the other writes can both commit
    /// (write skew).
    Snapshot,
    /// Also changes to keys and prefixes that it has read. Transactions behave as if they ran one at a time.
    ///
    /// Each key and each prefix takes one comparison, and the server limits these (`--max-txn-ops`, 128 by default).
    Serializable,
}

/// A transaction's buffered writes, by key; `None` is a deletion.
pub(crate) type Writes = BTreeMap<Bytes, Option<Bytes>>;

/// A transaction's read set.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Keys with their modification revisions.
    pub(crate) keys: BTreeMap<Bytes, i64>,
    /// Ranges as the `key` and `range_end` of a request.
    pub(crate) ranges: BTreeSet<(Bytes, Bytes)>,
}

impl Reads {
    /// The modification revision of a key, if it was read; 0 if it did not exist.
    pub(crate) fn revision_of(&self, key: &Bytes) -> Option<i64> {
        let is_inside = |(start, end): &(Bytes, Bytes)| start <= key && (key < end || end[..] == [0]);
        let known = self.keys.get(key).copied();
        known.or_else(|| self.ranges.iter().any(is_inside).then_some(0))
    }
}

/// The request that commits `writes`. Unless `revision` is 0, `reads` must cover every written key.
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
        let read = reads.revision_of(key);
        assert!(read.is_some() || revision == 0, "a written key was not read at revision {revision}");
        compares.extend(read.map(|revision| same(key, revision)));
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
