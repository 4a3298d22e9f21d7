//! Space usage: the queries and results of [`Store::space_usage`](crate::Store::space_usage) and
//! [`Store::key_history`](crate::Store::key_history).
//!
//! Results for disjoint sets of keys can be merged. A merge sums the error margins of sampled estimates,
//! which overstates the combined margin.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sorted::DynSort as _;

pub use raft_base::types::Resource;

/// Maximum number of rows in a usage table, and of versions in a key history. A larger limit is clamped to
/// it.
pub const ROWS_MAX: usize = 1000;
/// The default row limit of a query.
pub const ROWS_DEFAULT: usize = 20;
/// Maximum bytes of a key in [`Usage::largest_keys`].
pub const KEY_BYTES_MAX: usize = 1024;

/// The parameters of a space usage report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageQuery {
    /// The key prefix to measure; empty for all keys.
    pub prefix: Bytes,
    /// The prefix of Kubernetes' keys, with the final slash.
    pub kubernetes_prefix: Bytes,
    /// Maximum number of rows in each table of the result.
    pub limit: usize,
    /// The approximate number of versions to read from the index's tables. If there are more, they are
    /// sampled.
    pub sample_versions: u64,
}

/// The space that the keys of a prefix take.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Usage {
    /// The revision that was measured. If results of several replica sets were merged, the lowest of their
    /// revisions.
    pub revision: i64,
    /// The compaction revision; 0 if there was none.
    pub compacted: i64,
    /// The size of all keys that match the query.
    pub total: Size,
    /// Usage by the path segment that follows the query's prefix. Keys with no further segment are listed
    /// under the prefix itself.
    pub prefixes: Table,
    /// Usage by [`Resource::path`].
    pub resources: Table,
    /// Usage by [`Resource::api_group`].
    pub api_groups: Table,
    /// Usage by Kubernetes namespace.
    pub namespaces: Table,
    /// Live keys, largest first.
    pub largest_keys: Vec<LargeKey>,
    /// An upper bound on value sizes in the unread part of the index; `None` if all of it was read.
    pub unread_value_bytes_max: Option<u64>,
}

/// The key count and byte sizes of a set of keys. Byte sizes include both keys and values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Size {
    /// Number of live keys.
    pub keys: u64,
    /// Bytes of the live keys and their values.
    pub live_bytes: u64,
    /// Bytes of the older versions and tombstones that are not compacted yet.
    pub history_bytes: u64,
    /// The error margin of `keys`; 0 if it is exact.
    pub keys_error: u64,
    /// The error margin of each of `live_bytes` and `history_bytes`.
    pub bytes_error: u64,
}

/// A table of space usage, with one row per prefix, resource, API group or namespace.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Table {
    /// Each name with its size, in descending order of [`Size::bytes`].
    pub rows: Vec<(Bytes, Size)>,
    /// The size to assume for a name that is not in `rows`: zero, with error margins that bound its true
    /// size. `None` if `rows` is complete.
    pub unlisted: Option<Size>,
}

/// One of the largest live keys, with its size.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeKey {
    /// The key's first [`KEY_BYTES_MAX`] bytes.
    pub key: Bytes,
    /// Bytes of the key and its value.
    pub bytes: u64,
    /// The key's version, as in etcd's `KeyValue`.
    pub version: i64,
}

/// The versions of a key that compaction has left.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KeyHistory {
    /// The newest revision when the history was read. If results of several members were merged, the lowest
    /// of their revisions.
    pub revision: i64,
    /// The compaction revision; 0 if there was none.
    pub compacted: i64,
    /// The key's versions, newest first.
    pub versions: Vec<KeyVersion>,
    /// Whether there are older versions.
    pub has_more: bool,
}

/// One change of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyVersion {
    /// The revision of the change.
    pub revision: i64,
    /// The time of the change in Unix milliseconds, by the leader's clock. `None` if this member's log does
    /// not have the revision.
    pub time_ms: Option<u64>,
    /// The length of the value; `None` for a deletion.
    pub value_bytes: Option<u64>,
    /// The key's version, as in etcd's `KeyValue`.
    pub version: i64,
    /// The lease ID; 0 for none.
    pub lease: i64,
}

impl Default for UsageQuery {
    fn default() -> Self {
        UsageQuery {
            prefix: Bytes::new(),
            kubernetes_prefix: Bytes::from_static(b"/registry/"),
            limit: ROWS_DEFAULT,
            sample_versions: 300_000,
        }
    }
}

impl Usage {
    /// Merges in the usage of a disjoint set of keys. Both must come from the same query, whose row limit is
    /// `limit`.
    pub fn merge(&mut self, other: Usage, limit: usize) {
        self.revision = self.revision.min(other.revision);
        self.compacted = self.compacted.max(other.compacted);
        self.total = self.total + other.total;
        self.prefixes.merge(other.prefixes, limit);
        self.resources.merge(other.resources, limit);
        self.api_groups.merge(other.api_groups, limit);
        self.namespaces.merge(other.namespaces, limit);
        self.largest_keys.extend(other.largest_keys);
        self.largest_keys.dyn_sort_by(|a, b| (b.bytes, &a.key).cmp(&(a.bytes, &b.key)));
        self.largest_keys.truncate(limit);
        self.unread_value_bytes_max = self.unread_value_bytes_max.max(other.unread_value_bytes_max);
    }
}

impl Size {
    /// Live and history bytes together.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.live_bytes + self.history_bytes
    }
}

impl std::ops::Add for Size {
    type Output = Size;

    fn add(self, other: Size) -> Size {
        Size {
            keys: self.keys + other.keys,
            live_bytes: self.live_bytes + other.live_bytes,
            history_bytes: self.history_bytes + other.history_bytes,
            keys_error: self.keys_error + other.keys_error,
            bytes_error: self.bytes_error + other.bytes_error,
        }
    }
}

impl Table {
    /// Sorts the rows by size, and keeps the `limit` largest. The error margins of `unlisted` grow to cover
    /// the dropped rows.
    pub(crate) fn truncate(&mut self, limit: usize) {
        self.rows.dyn_sort_by(|a, b| (b.1.bytes(), &a.0).cmp(&(a.1.bytes(), &b.0)));
        for (_, size) in self.rows.drain(limit.min(self.rows.len())..) {
            let unlisted = self.unlisted.get_or_insert_default();
            unlisted.keys_error = unlisted.keys_error.max(size.keys + size.keys_error);
            unlisted.bytes_error = unlisted.bytes_error.max(size.bytes() + size.bytes_error);
        }
    }

    fn merge(&mut self, other: Table, limit: usize) {
        let unlisted = [self.unlisted, other.unlisted].map(Option::unwrap_or_default);
        let mut sizes: BTreeMap<Bytes, [Size; 2]> = BTreeMap::new();
        for (side, rows) in [std::mem::take(&mut self.rows), other.rows].into_iter().enumerate() {
            for (name, size) in rows {
                sizes.entry(name).or_insert(unlisted)[side] = size;
            }
        }
        self.rows = sizes.into_iter().map(|(name, [ours, theirs])| (name, ours + theirs)).collect();
        self.unlisted = self.unlisted.or(other.unlisted).map(|_| unlisted[0] + unlisted[1]);
        self.truncate(limit);
    }
}

impl KeyHistory {
    /// Adds the versions that another member has of the same key, read with the same `limit`. A revision that
    /// both have is listed once.
    pub fn merge(&mut self, other: KeyHistory, limit: usize) {
        self.revision = self.revision.min(other.revision);
        self.compacted = self.compacted.max(other.compacted);
        let known: Vec<i64> = self.versions.iter().map(|version| version.revision).collect();
        self.versions.extend(other.versions.into_iter().filter(|version| !known.contains(&version.revision)));
        self.versions.dyn_sort_by_key(|version| std::cmp::Reverse(version.revision));
        self.has_more |= other.has_more || self.versions.len() > limit;
        self.versions.truncate(limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_that_one_part_left_out_gets_an_error() {
        let table = |rows: &[(&'static str, u64)]| {
            let row = |&(name, live_bytes): &(&'static str, u64)| {
                (name.into(), Size { live_bytes, ..Size::default() })
            };
            let mut table = Table { rows: rows.iter().map(row).collect(), unlisted: None };
            table.truncate(2);
            table
        };
        let mut merged = table(&[("a", 50), ("b", 7), ("c", 40)]);
        merged.merge(table(&[("a", 1), ("b", 100)]), 2);
        let rows: Vec<_> =
            merged.rows.iter().map(|(name, size)| (&name[..], size.live_bytes, size.bytes_error)).collect();
        assert_eq!(rows, [(&b"b"[..], 100, 7), (b"a", 51, 0)]);
        assert_eq!(merged.unlisted.map(|size| size.bytes_error), Some(40));
    }

    #[test]
    fn merged_histories_list_a_revision_once() {
        let history = |revisions: &[i64]| {
            let version = |&revision: &i64| KeyVersion {
                revision,
                time_ms: None,
                value_bytes: None,
                version: 0,
                lease: 0,
            };
            KeyHistory { versions: revisions.iter().map(version).collect(), ..KeyHistory::default() }
        };
        let mut merged = history(&[5, 3, 2]);
        merged.merge(history(&[9, 5]), 3);
        assert_eq!(merged, KeyHistory { has_more: true, ..history(&[9, 5, 3]) });
    }
}
