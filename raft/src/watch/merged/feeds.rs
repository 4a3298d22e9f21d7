//! The changes that a cohort has received from each of its sources, and their merge.
//!
//! Sources respond up to different revisions, and a merge ends at the lowest. The rest stays here for the
//! next round, so no source sends a change twice, however unevenly the writes are spread.
//!
//! INVARIANT: a feed has all wanted changes of its set above `Feeds::after`, up to its position.

use std::sync::Arc;

use bytes::Bytes;

use super::wants::Wants;
use super::wire::{End, WatchResponse};
use crate::state::KeyChange;
use crate::types::sets::SetId;

/// A cohort's buffers of fetched changes, one per source replica set.
pub(super) struct Feeds {
    pub(super) wants: Arc<Wants>,
    /// The revision up to which the feeds have been merged.
    pub(super) after: i64,
    pub(super) all: Vec<Feed>,
}

/// The changes from one source that are not merged yet.
pub(super) struct Feed {
    pub(super) set: SetId,
    pub(super) position: i64,
    changes: Vec<KeyChange>,
    /// Set if revision `position` must be read in pages: the lowest and the highest key that it may change.
    large: Option<(Bytes, Bytes)>,
}

/// The changes of all source sets, merged into revision order.
pub(super) struct Merged {
    /// The changes up to `last`, in order.
    pub(super) changes: Vec<KeyChange>,
    pub(super) last: i64,
    /// Set if revision `last` is not among the changes, and must be read in pages: the lowest and the highest
    /// key that may be in it.
    pub(super) large: Option<(Bytes, Bytes)>,
}

impl Feeds {
    pub(super) fn new(sets: &[SetId], wants: Arc<Wants>, after: i64) -> Self {
        let feed = |set: &SetId| Feed { set: *set, position: after, changes: Vec::new(), large: None };
        Feeds { wants, after, all: sets.iter().map(feed).collect() }
    }

    /// The revision that all sources have reached.
    pub(super) fn position(&self) -> i64 {
        self.all.iter().map(|feed| feed.position).min().expect("every key has a holder")
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.iter().all(|feed| feed.changes.is_empty() && feed.large.is_none())
    }

    pub(super) fn bytes(&self) -> usize {
        self.all.iter().map(Feed::bytes).sum()
    }

    /// Takes the changes up to [`Feeds::position`], or up to `limit` if that is lower.
    pub(super) fn merge(&mut self, limit: i64) -> Merged {
        let last = self.position().min(limit);
        let (mut changes, mut bounds) = (Vec::new(), Vec::new());
        for feed in &mut self.all {
            let count = feed.changes.partition_point(|change| change.revision <= last);
            changes.extend(feed.changes.drain(..count));
            bounds.extend(feed.large.take_if(|_| feed.position == last).into_iter().flat_map(<[_; 2]>::from));
        }
        changes.sort_by_key(|change| (change.revision, change.sub));
        if !bounds.is_empty() {
            // The other sources may have small shares of a large revision.
            let shares = changes.drain(changes.partition_point(|change| change.revision < last)..);
            bounds.extend(shares.map(|change| change.key));
        }
        self.after = self.after.max(last);
        Merged { changes, last, large: bounds.iter().min().cloned().zip(bounds.iter().max().cloned()) }
    }
}

impl Feed {
    /// How many more bytes the feed may request without holding over `bytes_max`; 0 while a large revision is
    /// pending.
    pub(super) fn room(&self, bytes_max: usize) -> usize {
        if self.large.is_some() { 0 } else { bytes_max.saturating_sub(self.bytes()) }
    }

    /// Appends a source's response, which must continue from the feed's position, and advances the position.
    pub(super) fn add(&mut self, response: WatchResponse) {
        self.position = response.last();
        self.large = if let End::Large(_, keys) = response.end { Some(keys) } else { None };
        self.changes.extend(response.changes);
    }

    fn bytes(&self) -> usize {
        self.changes.iter().map(KeyChange::size).sum()
    }
}

impl Merged {
    /// The last revision that `changes` covers completely.
    pub(super) fn last_whole(&self) -> i64 {
        self.last - i64::from(self.large.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(revisions: &[i64], end: End) -> WatchResponse {
        let change = |&revision| KeyChange { revision, sub: 0, key: "z".into(), put: None, previous: None };
        WatchResponse { compacted: 0, changes: revisions.iter().map(change).collect(), end }
    }

    fn merge(feeds: &mut Feeds, limit: i64) -> (Vec<i64>, i64, Option<(Bytes, Bytes)>) {
        let Merged { changes, last, large } = feeds.merge(limit);
        (changes.iter().map(|change| change.revision).collect(), last, large)
    }

    #[test]
    fn changes_beyond_a_merge_stay_for_the_next() {
        let mut feeds = Feeds::new(&[0, 1], Arc::default(), 1);
        feeds.all[0].add(response(&[2, 5, 7, 8], End::At(9)));
        feeds.all[1].add(response(&[3, 4], End::At(4)));
        assert_eq!(merge(&mut feeds, i64::MAX), (vec![2, 3, 4], 4, None));
        feeds.all[1].add(response(&[6], End::Large(7, ("a".into(), "b".into()))));
        assert_eq!(feeds.all[1].room(1 << 20), 0, "the large revision comes first");
        assert_eq!(merge(&mut feeds, 5), (vec![5], 5, None));
        assert_eq!(merge(&mut feeds, i64::MAX), (vec![6], 7, Some(("a".into(), "z".into()))));
        feeds.all[1].add(response(&[], End::At(10)));
        assert_eq!(merge(&mut feeds, i64::MAX), (vec![8], 9, None));
        assert!(feeds.is_empty());
    }
}
