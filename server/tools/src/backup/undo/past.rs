//! The keys that a restore writes back, or that a diff starts from. A revision or a time gives one view for
//! all of them. An undo gives each deleted key, and each deleted namespace, a view of its own.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::KeyRange;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::view::{READS_MAX, View};
use crate::backup::{BackupError, Result};
use crate::protocol::pb::mvccpb::KeyValue;
use crate::protocol::space::readable;
use crate::scan::{Snapshot, key_range};

/// Maximum number of keys that a report lists as left deleted.
const LISTED_MAX: usize = 20;

#[derive(Debug, Default)]
pub(super) struct Past<'a> {
    /// Ranges that are read from one view each. Where they overlap, the first applies.
    pub(super) ranges: Vec<(KeyRange, View<'a>)>,
    /// Deleted keys, each with a view that has its last value. They take precedence over `ranges`.
    pub(super) keys: BTreeMap<Bytes, View<'a>>,
    pub(super) left: Left,
}

/// The selected keys that an undo leaves deleted.
#[derive(Debug, Default)]
pub(super) struct Left {
    /// Keys that were deleted before the deletions that are undone; for each prefix, the newest first.
    pub(super) earlier: Vec<Bytes>,
    /// Keys whose last value the source no longer has.
    pub(super) compacted: Vec<Bytes>,
    /// Deletions up to this revision were not searched for; 0 if all were.
    pub(super) unsearched_revision: i64,
}

impl<'a> Past<'a> {
    /// The view that `key` is read from; `None` if this past says nothing about the key.
    pub(super) fn view_of(&self, key: &[u8]) -> Option<&View<'a>> {
        let in_range = || self.ranges.iter().find(|(range, _)| range.contains(key)).map(|(_, view)| view);
        self.keys.get(key).or_else(in_range)
    }

    /// The revision of the whole past, unless it has keys from different ones.
    pub(super) fn revision(&self) -> Option<i64> {
        let first = self.ranges.first()?.1.revision();
        (self.keys.is_empty() && self.views().all(|view| view.revision() == first)).then_some(first)
    }

    pub(super) fn views(&self) -> impl Iterator<Item = &View<'a>> {
        self.ranges.iter().map(|(_, view)| view).chain(self.keys.values())
    }

    /// The ranges for which there is a view. They may overlap.
    pub(super) fn covered(&self) -> impl Iterator<Item = KeyRange> {
        self.ranges.iter().map(|(range, _)| range.clone()).chain(self.keys.keys().map(|key| key_range(key)))
    }

    /// See [`View::keys_only`].
    pub(super) fn keys_only(mut self) -> Past<'a> {
        for view in self.ranges.iter_mut().map(|(_, view)| view).chain(self.keys.values_mut()) {
            *view = view.clone().keys_only();
        }
        self
    }
}

impl Snapshot for Past<'_> {
    type Error = BackupError;

    async fn page(&self, range: &KeyRange, limit: usize) -> Result<Vec<KeyValue>> {
        let keys = self.keys.range(range.start.clone()..).take_while(|(key, _)| range.contains(key));
        let reads = keys.take(limit).map(|(key, view)| async move { view.first(&key_range(key)).await });
        let pairs: Vec<_> = stream::iter(reads).buffered(READS_MAX).try_collect().await?;
        let mut page: BTreeMap<_, _> = pairs.into_iter().flatten().map(|it| (it.key.clone(), it)).collect();
        for (own, view) in &self.ranges {
            let start = range.start.clone().max(own.start.clone());
            let common = KeyRange { start, end: range.end.iter().chain(&own.end).min().cloned() };
            if common.contains(&common.start) {
                for pair in view.page(&common, limit).await? {
                    page.entry(pair.key.clone()).or_insert(pair);
                }
            }
        }
        Ok(page.into_values().take(limit).collect())
    }

    fn has_values(&self) -> bool {
        self.views().next().is_none_or(View::has_values)
    }
}

impl Left {
    /// A report of the keys, and of how to restore them.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (keys, reason, remedy) in [
            (&self.compacted, "its last value has been compacted", "add --from DIR"),
            (
                &self.earlier,
                "it was deleted earlier",
                "name the first that was deleted with --before-delete=KEY",
            ),
        ] {
            let line = |key: &Bytes| format!("left deleted, {reason}: {}", readable(key.escape_ascii()));
            lines.extend(keys.iter().take(LISTED_MAX).map(line));
            if keys.len() > LISTED_MAX {
                lines.push(format!("and {} more", keys.len() - LISTED_MAX));
            }
            if !keys.is_empty() {
                lines.push(format!("to restore these keys too, {remedy}"));
            }
        }
        if self.unsearched_revision > 0 {
            lines.push(format!(
                "keys that were deleted up to revision {} stay deleted, and are not listed; to restore them, use --from DIR with \
                 --before-delete=KEY or --at",
                self.unsearched_revision
            ));
        }
        lines
    }
}
