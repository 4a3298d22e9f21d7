//! Replays the home group's log during a salvage, across the gaps that lost entries leave. An entry holds the
//! complete new state of each key that it changes, so it can be applied without the lost entries.
//!
//! Entries from before the last flush are used to recover lost parts of the index. Only the OVERLAP is used:
//! the entries that lead up to the flush without a gap. An earlier put could revive a deleted key whose
//! tombstone was compacted. Revisions in the overlap are counted back from the revision of the flush.
//!
//! For a gap after the flush, the number of lost revisions is unknown. So later changes get new revisions,
//! far above any that clients have seen.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use engine::batch::{Change, Decoder, Item, Malformed, StoredOp};
use engine::compression::Dictionary;
use engine::log::GroupId;
use engine::{KeyRange, Revision, ScavengedIndex};
use sorted::VecMap;

use super::Salvaged;
use super::entries::{Entries, Entry};
use super::rows::{Hole, Row, Rows};
use crate::state::{HomeState, Note, Order, SetNote, Slice};
use crate::types::{Error, HOME, Result};

/// Added once to the revision when lost entries make the original revision numbers unknown.
const RENUMBERING_BUMP: i64 = 1_000_000_000;

/// The last entry of a group that was applied or reported as lost.
#[derive(Clone, Copy, Default)]
pub(super) struct Cursor {
    pub(super) index: u64,
    /// The fence and sequence number that the next batch must follow; `None` after a gap.
    pub(super) order: Option<Order>,
}

#[derive(Default)]
struct Overlap {
    /// The revision before the overlap's first entry, as counted by the replay.
    revision: i64,
    /// The raft index before the overlap's first entry.
    index: u64,
    rows: Rows,
}

pub(super) struct Replay {
    pub(super) entries: Entries,
    pub(super) index: ScavengedIndex,
    /// The replicated state. The replay updates only its time, leases, accounts, policies, ranges and sets; its `index` stays
    /// at the last flush.
    pub(super) home: HomeState,
    pub(super) rows: Rows,
    pub(super) holes: Vec<Hole>,
    pub(super) report: Salvaged,
    pub(super) revision: i64,
    pub(super) cursors: VecMap<GroupId, Cursor>,
    /// The changes from the unbroken sequence of log entries just before the last flush, used to recover lost
    /// parts of the index; `None` once the replay has reached the flush.
    overlap: Option<Overlap>,
    is_renumbered: bool,
    /// The keys of an unfinished large deletion, each with the raft index of its part.
    parts: Vec<(u64, Bytes)>,
}

impl Replay {
    /// Replays the log on top of `rows`, which were read from `index`.
    pub(super) fn run(
        entries: Entries,
        index: ScavengedIndex,
        home: HomeState,
        rows: Rows,
    ) -> Result<Replay> {
        let mut replay = Replay {
            entries,
            index,
            home,
            rows,
            holes: Vec::new(),
            report: Salvaged::default(),
            revision: 1,
            cursors: [(HOME, Cursor::default())].into(),
            overlap: Some(Overlap { revision: 1, ..Overlap::default() }),
            is_renumbered: false,
            parts: Vec::new(),
        };
        let flushed = replay.index.applied.groups.get(&HOME).copied().unwrap_or(0);
        replay.advance(HOME, flushed, None)?;
        replay.end_overlap();
        if flushed == replay.home.index {
            replay.cursors.insert(HOME, Cursor { index: flushed, order: Some(replay.home.order) });
        }
        replay.start_groups(flushed);
        replay.advance(HOME, replay.entries.last(HOME), None)?;
        replay.apply_uncut(u64::MAX)?;
        if !replay.entries.is_end_known {
            replay.report.is_log_end_unknown = true;
            replay.lose_state();
            replay.lose_changes(KeyRange::all());
        }
        Ok(replay)
    }

    /// Applies a group's entries up to index `last`, and reports those that are missing. `slice` is the slice
    /// moved by the home entry whose cut covers them, if any.
    pub(super) fn advance(&mut self, group: GroupId, last: u64, slice: Option<&Slice>) -> Result<()> {
        loop {
            let next = self.cursors[&group].index + 1;
            if next > last {
                return Ok(());
            }
            let Some(entry) = self.entries.seek(group, next)?.filter(|entry| entry.index <= last) else {
                return self.gap(group, next..=last);
            };
            if entry.index > next {
                self.gap(group, next..=entry.index - 1)?;
            }
            match self.admit(group, &entry)? {
                Some(batch) if group == HOME => self.apply_home(entry.index, batch)?,
                Some(batch) => self.apply_group((group, entry.index), batch, slice)?,
                None => {}
            }
        }
    }

    /// Skips and reports lost entries.
    pub(super) fn gap(&mut self, group: GroupId, lost: RangeInclusive<u64>) -> Result<()> {
        let last = *lost.end();
        self.cursors.insert(group, Cursor { index: last, order: None });
        if group == HOME && last > self.home.index {
            self.lose_state();
        }
        if self.restart_overlap() {
            return Ok(());
        }
        match self.report.lost_entries.iter_mut().rfind(|(of, _)| *of == group) {
            Some((_, known)) if (*known.start()..=known.end() + 1).contains(lost.start()) => {
                *known = *known.start()..=last.max(*known.end());
            }
            _ => self.report.lost_entries.push((group, lost)),
        }
        if group == HOME {
            self.apply_uncut(last)?;
        }
        if group == HOME || self.report.is_state_incomplete {
            self.lose_changes(KeyRange::all());
        } else {
            let owned: Vec<_> = self.home.ranges.all().filter(|(_, owner)| *owner == group).collect();
            owned.into_iter().for_each(|(keys, _)| self.lose_changes(keys));
        }
        self.renumber();
        Ok(())
    }

    pub(super) fn renumber(&mut self) {
        if !std::mem::replace(&mut self.is_renumbered, true) {
            self.revision += RENUMBERING_BUMP;
        }
    }

    /// Applies a transaction at `self.revision`. After a gap, it first raises that above the keys' create revisions.
    pub(super) fn apply_txn(&mut self, entry: (GroupId, u64), ops: &[StoredOp]) {
        for stored in ops.iter().filter(|_| self.is_renumbered) {
            if let Change::Put { create: Some(create), .. } = stored.op.change {
                self.revision = self.revision.max(create + 1);
            }
        }
        for (stored, sub) in ops.iter().zip(0..) {
            let key = &stored.op.key;
            // The home log has the transactions of all sets. After a gap, any key may have moved here.
            if entry.0 != HOME || self.report.is_state_incomplete || self.is_own(self.home.ranges.owner(key))
            {
                self.insert(key, Row::logged(stored, Revision { main: self.revision, sub }, entry));
            }
        }
    }

    /// Whether a group's keys are in this member's set.
    pub(super) fn is_own(&self, group: GroupId) -> bool {
        self.home.sets.of_group(group) == self.home.own_set
    }

    pub(super) fn insert(&mut self, key: &[u8], row: Row) {
        let rows = match &mut self.overlap {
            Some(_) if self.index.holes.is_empty() => return,
            Some(overlap) => &mut overlap.rows,
            None => &mut self.rows,
        };
        rows.insert(Bytes::copy_from_slice(key), row);
    }

    /// Moves the cursor to `entry`, and returns its batch if that is valid.
    fn admit(&mut self, group: GroupId, entry: &Entry) -> Result<Option<Decoder>> {
        let mut order = self.cursors[&group].order;
        let mut batch =
            Decoder::new(entry.body.clone()).ok().filter(|it| it.header().fence_term == entry.term);
        if let Some(header) = batch.as_ref().map(Decoder::header) {
            if header.seq > 0 && order.is_some_and(|order| order.term < entry.term) {
                // This term's fence is lost, and the entries in its place had been truncated.
                self.gap(group, entry.index - 1..=entry.index - 1)?;
                order = None;
            }
            match &mut order {
                Some(order) => batch = batch.filter(|_| order.admit(&header, entry.term)),
                None => {
                    order = Some(Order { term: entry.term, generation: header.fence_gen, seq: header.seq })
                }
            }
        }
        self.cursors.insert(group, Cursor { index: entry.index, order });
        Ok(batch)
    }

    fn apply_home(&mut self, index: u64, mut batch: Decoder) -> Result<()> {
        let (mut ops, mut slice, failed) = (Vec::new(), None, malformed((HOME, index)));
        self.home.wall_time_ms = self.home.wall_time_ms.max(batch.header().wall_time_ms);
        while let Some(item) = batch.next_stored(&mut ops).map_err(failed)? {
            let Item::Note(bytes) = item else {
                self.revision += 1;
                self.apply_txn((HOME, index), &ops);
                continue;
            };
            match Note::decode(&bytes).map_err(failed)? {
                // Only an import writes no time. It loads keys and accounts past the log, and may bump the
                // revision.
                Note::Fence if batch.header().wall_time_ms == 0 => self.gap(HOME, index..=index)?,
                Note::Part => {
                    batch.next_stored(&mut ops).map_err(failed)?;
                    self.parts.extend(ops.iter().map(|it| (index, it.op.key.clone())));
                }
                Note::PartsEnd { first, .. } => self.end_parts(first),
                // Revisions cannot be counted back across it.
                Note::Bump(_) if self.restart_overlap() => {}
                Note::Bump(revision) => self.revision = self.revision.max(revision),
                Note::Cuts(cuts) => cuts.iter().try_for_each(|cut| self.apply_cut(cut, slice.as_deref()))?,
                Note::Set(SetNote::Slice(found)) => slice = Some(found),
                Note::Dictionary(note) => {
                    if let Some(added) = note.adds.and_then(|bytes| Dictionary::decode(&bytes).ok()) {
                        self.index.dictionaries.entry(added.id()).or_insert_with(|| Arc::new(added));
                    }
                }
                note if index > self.home.index => self.apply_note(note),
                _ => {}
            }
        }
        let Some(slice) = slice else { return Ok(()) };
        if index > self.home.index {
            self.home.ranges.assign(&slice.keys, slice.group);
        }
        if slice.from != slice.to && !self.restart_overlap() && slice.from == self.home.own_set {
            slice.live.iter().for_each(|(key, _)| _ = self.rows.remove(key));
        }
        Ok(())
    }

    fn apply_note(&mut self, note: Note) {
        let home = &mut self.home;
        match note {
            Note::LeaseGrant { id, ttl_seconds } => home.leases.start(id, ttl_seconds, 0),
            Note::LeaseRevoke { id } => _ = home.leases.end(id),
            Note::Auth(change) => self.report.is_state_incomplete |= home.auth.apply(&change).is_err(),
            Note::Policy(policy) => home.policy = Some(policy),
            Note::RangePolicy(policy) => home.ranges.automatic.set_policy(policy),
            Note::Assign { start, end, group } => home.ranges.assign(&KeyRange { start, end }, group),
            Note::Set(note @ (SetNote::Add(_) | SetNote::Remove(_) | SetNote::Group { .. })) => {
                home.sets.apply(&note, self.revision);
            }
            _ => {}
        }
    }

    fn end_parts(&mut self, first: u64) {
        self.revision += 1;
        for (_, key) in std::mem::take(&mut self.parts).into_iter().filter(|(index, _)| *index >= first) {
            self.insert(&key, Row::deleted(Revision { main: self.revision, sub: 0 }));
        }
        if self.overlap.as_ref().is_some_and(|overlap| first <= overlap.index) {
            self.restart_overlap();
        }
    }

    /// Discards the overlap collected so far. Returns `false` if the replay is already past the flush.
    pub(super) fn restart_overlap(&mut self) -> bool {
        let Some(overlap) = &mut self.overlap else { return false };
        *overlap = Overlap { revision: self.revision, index: self.cursors[&HOME].index, rows: Rows::new() };
        true
    }

    /// Merges the changes replayed from before the last flush into the rows. Reports the lost parts of the
    /// index that those changes do not restore.
    fn end_overlap(&mut self) {
        let overlap = self.overlap.take().expect("the flush is passed once");
        let shift = self.index.applied.revision.max(1) - self.revision;
        self.revision += shift;
        for (key, mut row) in overlap.rows {
            row.position.main += shift;
            self.rows.insert(key, row);
        }
        for hole in &self.index.holes {
            let revision = (overlap.revision + shift).min(*hole.revisions.end());
            // Revision 1 is the empty store.
            if revision > 1 && hole.revisions.contains(&revision) {
                self.holes.push(Hole { keys: hole.keys.clone(), revision, depth: hole.depth });
                self.report.lost_index.push((hole.table.clone(), hole.keys.clone()));
            }
        }
    }

    fn lose_state(&mut self) {
        (self.report.is_state_incomplete, self.report.is_state_lost) = (true, self.home.index == 0);
    }

    /// Marks all versions of `keys` so far as possibly stale.
    pub(super) fn lose_changes(&mut self, keys: KeyRange) {
        self.holes.retain(|hole| hole.keys != keys);
        self.holes.push(Hole { keys, revision: self.revision, depth: 0 });
    }
}

/// The error for an entry that passes its checksum, but does not decode.
pub(super) fn malformed((group, index): (GroupId, u64)) -> impl Fn(Malformed) -> Error + Copy {
    move |error| {
        Error::Storage(format!(
            "entry {index} of group {group}: {error}; salvage with the release that wrote it"
        ))
    }
}
