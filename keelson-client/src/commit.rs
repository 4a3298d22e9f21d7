//! Builds the `Txn` request of a commit. Does no I/O.
//!
//! The request checks for conflicts. A key is unchanged if it has the same modification revision, which is 0
//! for a missing key. A range is checked in one of two ways; see [`Check`].

use std::collections::BTreeMap;

use bytes::Bytes;
use keelson_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use keelson_proto::etcdserverpb::request_op::Request;
use keelson_proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};

use crate::key_range::{KeyRange, RangeSet};

/// The default of `--max-txn-ops`: the most comparisons, or operations, in one request.
pub(crate) const OPS_MAX: usize = 128;

/// Keelson's comparison target for the last put or deletion in a range. On other servers, `LESS` with it is
/// always false.
const TARGET_LAST_CHANGE: i32 = 1000;

/// Which changes after a transaction's revision make its commit fail with
/// [`Error::Conflict`](crate::Error::Conflict).
///
/// Puts and deletions both count, but a key that is created and deleted again in the meantime may count as
/// unchanged. A transaction that writes nothing never conflicts, nor does one without a
/// [revision](crate::Transaction::revision).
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
    /// The transaction conflicts with changes to keys that it writes. No update is lost, but two transactions
    /// that each read what the other writes can both commit (write skew).
    Snapshot,
    /// The transaction conflicts with changes to keys and ranges that it reads or writes. Transactions behave
    /// as if they ran one at a time.
    ///
    /// Each range, and each key outside the ranges, takes one comparison. The server limits these
    /// (`--max-txn-ops`, 128 by default). On etcd, and on Keelson up to 0.1.2, so does each key that a range
    /// returned.
    Serializable,
}

/// A transaction's buffered writes.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    /// The writes to single keys; `None` is a deletion. They take precedence over the ranges in `deleted`.
    pub(crate) keys: BTreeMap<Bytes, Option<Put>>,
    pub(crate) deleted: RangeSet,
}

#[derive(Debug)]
pub(crate) struct Put {
    pub(crate) value: Bytes,
    /// The lease ID; 0 for no lease.
    pub(crate) lease: i64,
}

impl Writes {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.deleted.ranges().is_empty()
    }

    /// The buffered value of `key`: `Some(None)` if the transaction deletes the key, and `None` if it does
    /// not write it.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Option<&Bytes>> {
        let written = self.keys.get(key).map(|put| put.as_ref().map(|put| &put.value));
        written.or_else(|| self.deleted.contains(key).then_some(None))
    }

    pub(crate) fn delete_range(&mut self, range: KeyRange) {
        self.keys
            .extract_if((range.bounds().0.cloned(), range.bounds().1.cloned()), |_, _| true)
            .for_each(drop);
        self.deleted.insert(range);
    }

    /// Builds the commit's operations. A request may not put a key that it also deletes, so deleted ranges
    /// are split around the puts.
    fn operations(&self) -> Vec<RequestOp> {
        let delete = |(key, range_end)| {
            Request::RequestDeleteRange(DeleteRangeRequest {
                key,
                range_end,
                ..DeleteRangeRequest::default()
            })
        };
        let mut parts = Vec::new();
        for range in self.deleted.ranges() {
            let mut rest = range.clone();
            for (key, _) in self.keys.range::<Bytes, _>(range.bounds()).filter(|(_, put)| put.is_some()) {
                parts.push(rest.clone().before(key));
                rest = rest.after(key);
            }
            parts.push(rest);
        }
        let ranges = parts.iter().filter(|part| !part.is_empty()).map(|part| delete(part.encode()));
        let keys = self.keys.iter().filter_map(|(key, put)| match put {
            Some(Put { value, lease }) => Some(Request::RequestPut(PutRequest {
                key: key.clone(),
                value: value.clone(),
                lease: *lease,
                ..PutRequest::default()
            })),
            None => (!self.deleted.contains(key)).then(|| delete((key.clone(), Bytes::new()))),
        });
        ranges.chain(keys).map(|request| RequestOp { request: Some(request) }).collect()
    }
}

/// A transaction's read set.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// The modification revision of each key that was read, including every existing key in `ranges`.
    pub(crate) keys: BTreeMap<Bytes, i64>,
    pub(crate) ranges: RangeSet,
}

impl Reads {
    /// The modification revision of a key, if it was read; 0 if it did not exist.
    pub(crate) fn revision_of(&self, key: &Bytes) -> Option<i64> {
        self.keys.get(key).copied().or_else(|| self.ranges.contains(key).then_some(0))
    }
}

/// How a commit checks that a range is unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    /// Checks that the range has no key newer than the transaction's revision, and each key that was read in
    /// it is unchanged. Works on any server.
    EachKey,
    /// Checks the range with one comparison, which is false on a server that does not support it.
    WholeRange,
    /// As `WholeRange`, and also checks each key that was read in the range. Only those keys reveal a restore
    /// on Keelson 0.1.3, where a range counts as unchanged since a future revision.
    RangeAndKeys,
}

/// The inputs of a commit request: the read set to check and the writes to apply.
pub(crate) struct Commit<'a> {
    isolation: Isolation,
    revision: i64,
    reads: &'a Reads,
    writes: &'a Writes,
    /// The ranges that must be unchanged.
    ranges: RangeSet,
}

impl<'a> Commit<'a> {
    /// Prepares a commit. Unless `revision` is 0, `reads` must cover every key that is written outside the
    /// deleted ranges.
    pub(crate) fn new(isolation: Isolation, revision: i64, reads: &'a Reads, writes: &'a Writes) -> Self {
        let mut ranges = if revision > 0 { writes.deleted.clone() } else { RangeSet::default() };
        if isolation == Isolation::Serializable {
            reads.ranges.ranges().iter().for_each(|range| ranges.insert(range.clone()));
        }
        Commit { isolation, revision, reads, writes, ranges }
    }

    pub(crate) fn has_ranges(&self) -> bool {
        !self.ranges.ranges().is_empty()
    }

    /// Whether a deleted range must be unchanged. Unlike a range that was read, it can have any number of keys.
    pub(crate) fn checks_deleted_range(&self) -> bool {
        self.revision > 0 && !self.writes.deleted.ranges().is_empty()
    }

    /// Whether [`Check::EachKey`] would exceed `OPS_MAX` comparisons, and [`Check::WholeRange`] would need
    /// fewer.
    pub(crate) fn needs_whole_range(&self) -> bool {
        self.keys().nth(OPS_MAX.saturating_sub(self.ranges.ranges().len())).is_some()
            && self.keys().any(|(key, _)| self.ranges.contains(key))
    }

    pub(crate) fn request(&self, check: Check) -> TxnRequest {
        let keys = self.keys().filter(|(key, _)| check != Check::WholeRange || !self.ranges.contains(key));
        let same = keys.map(|(key, revision)| Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Mod as i32,
            key: key.clone(),
            range_end: Bytes::new(),
            target_union: Some(TargetUnion::ModRevision(revision)),
        });
        let target = if check == Check::EachKey { CompareTarget::Mod as i32 } else { TARGET_LAST_CHANGE };
        let older =
            self.ranges.ranges().iter().map(|range| older(range, target, self.revision.saturating_add(1)));
        TxnRequest {
            compare: same.chain(older).collect(),
            success: self.writes.operations(),
            failure: Vec::new(),
        }
    }

    /// Builds a request that succeeds only if the server supports [`Check::WholeRange`]. It needs no more
    /// permissions than the commit.
    pub(crate) fn probe(&self) -> TxnRequest {
        let range = self.ranges.ranges().first().expect("a commit without ranges checks each key");
        TxnRequest { compare: vec![older(range, TARGET_LAST_CHANGE, i64::MAX)], ..TxnRequest::default() }
    }

    /// The keys that must be unchanged, with their modification revisions. Omits missing keys inside
    /// `ranges`, which the range checks cover.
    fn keys(&self) -> impl Iterator<Item = (&Bytes, i64)> {
        let is_checked =
            |key: &Bytes| self.isolation == Isolation::Serializable || self.writes.get(key).is_some();
        let read = self.reads.keys.iter().filter(move |(key, _)| is_checked(key));
        let missing =
            self.writes.keys.keys().filter(|key| self.revision > 0 && !self.reads.keys.contains_key(*key));
        let missing = missing.inspect(|key| {
            let is_covered = self.reads.ranges.contains(key) || self.writes.deleted.contains(key);
            assert!(is_covered, "a written key was not read at revision {}", self.revision);
        });
        let all = read.map(|(key, revision)| (key, *revision)).chain(missing.map(|key| (key, 0)));
        all.filter(|(key, revision)| *revision > 0 || !self.ranges.contains(key))
    }
}

/// Builds a comparison that holds if `target` is less than `revision` for every key in `range`.
fn older(range: &KeyRange, target: i32, revision: i64) -> Compare {
    let (key, range_end) = range.encode();
    let target_union = Some(TargetUnion::ModRevision(revision));
    Compare { result: CompareResult::Less as i32, target, key, range_end, target_union }
}

#[cfg(test)]
mod tests {
    use super::Check::{EachKey, RangeAndKeys, WholeRange};
    use super::Isolation::{Serializable, Snapshot};
    use super::*;

    /// `a=3` compares a key, `r<10` the keys of a range, and `r<<10` its last change.
    fn describe(compare: &Compare) -> String {
        let Some(TargetUnion::ModRevision(revision)) = compare.target_union else { panic!("{compare:?}") };
        let operator = match (compare.result(), compare.target) {
            (CompareResult::Equal, _) => "=",
            (_, TARGET_LAST_CHANGE) => "<<",
            _ => "<",
        };
        format!("{}{operator}{revision}", String::from_utf8_lossy(&compare.key))
    }

    #[test]
    fn comparisons_follow_from_reads_and_writes() {
        let keys = [("a".into(), 3), ("b".into(), 0), ("r1".into(), 4)].into();
        let mut reads = Reads { keys, ranges: RangeSet::default() };
        reads.ranges.insert(KeyRange::prefix("r"));
        for (isolation, check, written, want, why) in [
            (Snapshot, EachKey, "a", "a=3", "it was read"),
            (Snapshot, EachKey, "b", "b=0", "it was missing"),
            (Snapshot, EachKey, "r1 r2", "r1=4 r2=0", "in a range that was read"),
            (Snapshot, EachKey, "r*", "r1=4 r<10", "a deleted range, and what was read in it"),
            (Snapshot, RangeAndKeys, "r*", "r1=4 r<<10", "the same, without reading the range"),
            (Snapshot, EachKey, "x* x1", "x<10", "a deleted range that was not read"),
            (Snapshot, WholeRange, "a r*", "a=3 r<<10", "a deleted range as a whole"),
            (Serializable, EachKey, "a r2", "a=3 b=0 r1=4 r<10", "all that was read"),
            (Serializable, WholeRange, "a r1", "a=3 b=0 r<<10", "a range replaces its keys"),
        ] {
            let mut writes = Writes::default();
            for key in written.split(' ') {
                match key.strip_suffix('*') {
                    Some(prefix) => writes.delete_range(KeyRange::prefix(prefix)),
                    None => _ = writes.keys.insert(key.into(), None),
                }
            }
            let request = Commit::new(isolation, 9, &reads, &writes).request(check);
            assert_eq!(request.compare.iter().map(describe).collect::<Vec<_>>().join(" "), want, "{why}");
            let blind = Commit::new(isolation, 0, &Reads::default(), &writes).request(check);
            assert_eq!(blind.compare, [], "a transaction without a revision never conflicts");
        }
    }

    #[test]
    fn whole_ranges_are_checked_only_if_the_keys_do_not_fit() {
        for (count, prefix, want) in [(127, "k", false), (128, "k", true), (128, "other", false)] {
            let keys = (0..count).map(|number| (format!("k{number}").into(), 1)).collect();
            let mut reads = Reads { keys, ranges: RangeSet::default() };
            reads.ranges.insert(KeyRange::prefix(prefix));
            let is_needed = Commit::new(Serializable, 9, &reads, &Writes::default()).needs_whole_range();
            assert_eq!(is_needed, want, "{count} keys and the prefix {prefix}");
        }
    }
}
