//! `keelson diff`: lists the keys that differ between two revisions.
//!
//! Both revisions are scanned together in key order, a page at a time and without values. So it takes
//! constant memory, and as long as listing the keys twice.

use bytes::Bytes;
use engine::KeyRange;

use super::scan::{Live, Scan, Snapshot, prefix_range};
use crate::client::{Client, ClientError, Failover};
use crate::protocol::pb::mvccpb::KeyValue;

/// A key that differs between two revisions. [`diff`] reports changes without values.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// The key exists only at the later revision.
    Created(KeyValue),
    /// The key was written in between. Holds the old and the new pair, whose create revisions differ if it
    /// was also deleted.
    Changed(KeyValue, KeyValue),
    /// The key exists only at the earlier revision.
    Deleted(KeyValue),
}

impl Change {
    /// The key that has changed.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        let (Change::Created(pair) | Change::Changed(pair, _) | Change::Deleted(pair)) = self;
        &pair.key
    }

    /// The state after the change, unless it is a deletion.
    pub(crate) fn after(&self) -> Option<&KeyValue> {
        match self {
            Change::Created(after) | Change::Changed(_, after) => Some(after),
            Change::Deleted(_) => None,
        }
    }
}

/// The number of changed keys, by kind of change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct Counts {
    pub created: u64,
    pub changed: u64,
    pub deleted: u64,
}

impl Counts {
    /// Counts `change`.
    pub(crate) fn add(&mut self, change: &Change) {
        match change {
            Change::Created(_) => self.created += 1,
            Change::Changed(..) => self.changed += 1,
            Change::Deleted(_) => self.deleted += 1,
        }
    }
}

/// Calls `each`, in key order, for the keys under `prefix` that differ between revisions `from` and `to`.
///
/// # Errors
/// [`ClientError`]; the changes that were already reported are valid.
pub async fn diff(
    client: &Client,
    prefix: &[u8],
    (from, to): (i64, i64),
    each: &mut dyn FnMut(&Change),
) -> Result<Counts, ClientError> {
    let cluster = Failover::starting_with(client);
    let at = |revision| Live { cluster: &cluster, revision, keys_only: true };
    compare(&at(from), &at(to), &[prefix_range(prefix)], each).await
}

/// Calls `each`, in key order, for the keys in `ranges` that differ between two snapshots. `ranges` must be
/// sorted and disjoint.
pub(crate) async fn compare<S: Snapshot>(
    before: &S,
    after: &impl Snapshot<Error = S::Error>,
    ranges: &[KeyRange],
    each: &mut dyn FnMut(&Change),
) -> Result<Counts, S::Error> {
    let (mut before, mut after) = (Scan::new(before, ranges), Scan::new(after, ranges));
    let mut counts = Counts::default();
    loop {
        let change = match before.join(&mut after).await? {
            (None, None) => return Ok(counts),
            (None, Some(new)) => Change::Created(new),
            (Some(old), None) => Change::Deleted(old),
            (Some(old), Some(new)) if old == new => continue,
            (Some(old), Some(new)) => Change::Changed(old, new),
        };
        counts.add(&change);
        each(&change);
    }
}
