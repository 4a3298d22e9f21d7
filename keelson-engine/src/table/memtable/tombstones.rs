//! The content of a memtable that holds only the tombstones of one large deletion.
//!
//! They share their revision, and their keys lie sorted in the log entry. So the entry itself is searched, and
//! a tombstone takes half a byte besides. Each method implements the one of `Memtable` with the same name.

use std::ops::Range;

use bytes::Bytes;

use super::node::ITEMS_MAX;
use super::{CHUNK, Chunk, Resume, TOP};
use crate::batch::Deletions;
use crate::table::key::Key;
use crate::table::{Direction, KeyRange, Version};
use crate::types::Space;

#[derive(Debug)]
pub(super) struct Tombstones {
    pub(super) space: Space,
    pub(super) revision: i64,
    /// Each of these keys existed before `revision`.
    pub(super) deletions: Deletions,
}

impl Tombstones {
    pub(super) fn version(&self, space: Space, key: &[u8], main: i64) -> Option<Version> {
        if space != self.space || main < self.revision {
            return None;
        }
        self.deletions.find(key).map(|at| self.tombstone(at))
    }

    pub(super) fn weight(&self, space: Space, range: &KeyRange, main: i64) -> i64 {
        -i64::try_from(self.positions(space, range, (0, main)).len()).expect("they lie in one entry")
    }

    pub(super) fn has_changed(&self, space: Space, range: &KeyRange, window: (i64, i64)) -> bool {
        !self.positions(space, range, window).is_empty()
    }

    pub(super) fn middle(&self, space: Space, range: &KeyRange) -> Option<Bytes> {
        let all = self.positions(space, range, (0, i64::MAX));
        (all.len() > ITEMS_MAX)
            .then(|| Bytes::copy_from_slice(self.deletions.key(all.start.midpoint(all.end))))
    }

    pub(super) fn visible(
        &self,
        space: Space,
        range: &KeyRange,
        main: i64,
        direction: Direction,
        limit: usize,
        out: &mut Chunk,
    ) -> Option<KeyRange> {
        let (mut rest, mut last) = (self.positions(space, range, (0, main)), &[][..]);
        out.restart(0, 0);
        for _ in 0..limit.clamp(1, CHUNK) {
            let at = if direction == Direction::Forward { rest.next() } else { rest.next_back() }?;
            last = self.deletions.key(at);
            out.push(last, self.tombstone(at));
        }
        Some(range.after(last, direction))
    }

    pub(super) fn versions(
        &self,
        space: Space,
        range: &KeyRange,
        window: (i64, i64),
        resume: Option<&Resume>,
        out: &mut Chunk,
    ) -> Option<Resume> {
        let mut rest = self.positions(space, range, window);
        if let Some(resume) = resume {
            rest.start = self.deletions.find(&resume.key).expect("it resumes at one of these keys");
        }
        out.restart(0, 0);
        let mut keys = self.deletions.keys(rest.clone()).zip(rest);
        keys.by_ref().take(CHUNK).for_each(|(key, at)| out.push(key, self.tombstone(at)));
        keys.next().map(|(key, _)| Resume { key: Key::from_slice(key), below: TOP })
    }

    /// The positions of the tombstones in `range` with a revision in `from..=to`.
    fn positions(&self, space: Space, range: &KeyRange, (from, to): (i64, i64)) -> Range<usize> {
        if space != self.space || !(from..=to).contains(&self.revision) {
            return 0..0;
        }
        self.deletions.positions(&range.start, range.end.as_deref())
    }

    fn tombstone(&self, at: usize) -> Version {
        let (main, sub) = (self.revision, u32::try_from(at).expect("they lie in one entry"));
        Version { main, sub, origin: None, create: 0, version: 0, lease: 0, weight: -1, value: None }
    }
}
