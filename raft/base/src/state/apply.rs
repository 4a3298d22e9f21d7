//! Applies one entry of the home log to the [`HomeState`].
//!
//! [`HomeState::apply`] is a pure function of the state and the entry: it uses no clock, no randomness and no
//! read of the index. Every replica that applies the same log has the same state.
//!
//! A LARGE DELETION arrives in parts, each in a batch of its own, with other batches between them. Parts are
//! invisible until a final batch makes them one transaction at one revision. A new fence (a leader's first
//! batch, see `order`) voids the parts of an unfinished deletion.

use bytes::Bytes;
use engine::Revision;
use engine::batch::{Change, Decoder, Header, Item, KIND_BATCH, Malformed, StoredOp};

use super::change::LargeChange;
use super::effects::{BodyAt, Effects, PartsEffect};
use super::history::{FirstTransfer, HistoryPoint, HistoryStart};
use super::home::{HomeState, Parts};
use super::note::Note;

/// Bytes of log between two points of the sparse index from revisions to the log.
pub(super) const HISTORY_STEP_BYTES: u64 = 256 * 1024;
/// Maximum number of writes for which space is reserved before a batch is decoded.
const RESERVED_WRITES_MAX: usize = 1024;

impl HomeState {
    /// Applies the batch at `index`. Returns its header if it is valid under the fence rule. Appends to `effects`, and
    /// never clears it.
    ///
    /// # Errors
    /// [`Malformed`] if the batch does not decode; the state is then unusable.
    pub fn apply(
        &mut self,
        (term, index): (u64, u64),
        body: Bytes,
        at: BodyAt,
        want_events: bool,
        effects: &mut Effects,
    ) -> Result<Option<Header>, Malformed> {
        assert!(index > self.index, "entry {index} applied after {}", self.index);
        assert!(effects.parts.is_none() && effects.numbering.is_none(), "an effect was left behind");
        self.advance_to((term, index));
        let bytes = body.len() as u64;
        let mut decoder = Decoder::new(body)?;
        let header = decoder.header();
        let before = self.start_at(index);
        if !self.order.admit(&header, term) {
            return Ok(None);
        }
        // A new fence aborts any unfinished multi-part transaction.
        let void = header.seq == 0 && self.parts.take().is_some();
        if header.seq == 0 {
            self.locks.end_all();
            effects.frees = true;
        }
        if self.parts.is_none() && (self.history.is_empty() || self.history_bytes >= HISTORY_STEP_BYTES) {
            self.history.push_back(before.clone());
            self.history_bytes = 0;
        }
        self.history_bytes += bytes;
        self.lease_time_ms = self.lease_time_ms.max(header.lease_time_ms);
        self.wall_time_ms = self.wall_time_ms.max(header.wall_time_ms);
        // Most items are single writes.
        effects.writes.reserve((decoder.items_left() as usize).min(RESERVED_WRITES_MAX));
        let (mut ops, mut slice, mut renewed) = (Vec::new(), None, Vec::new());
        while let Some(item) = decoder.next_stored(&mut ops)? {
            if effects.parts.is_some() || effects.numbering.is_some() {
                return Err(Malformed("unexpected item after the final item of a batch"));
            }
            match item {
                Item::Txn => {
                    self.revision += 1;
                    for (sub, op) in ops.iter().enumerate() {
                        let sub = u32::try_from(sub)
                            .map_err(|_| Malformed("too many operations in a transaction"))?;
                        if self.indexes(&op.op.key, self.revision - 1) {
                            effects.write(Revision { main: self.revision, sub }, op, at, want_events);
                        }
                    }
                }
                Item::Note(bytes) => match Note::decode(&bytes)? {
                    note if self.follows_keys_alone && !note.is_about_keys() => {}
                    Note::Part => {
                        if decoder.next_stored(&mut ops)? != Some(Item::Txn) {
                            return Err(Malformed("transaction part has no changes"));
                        }
                        self.part(&ops, &before, at, effects)?;
                    }
                    Note::PartsEnd { first, keys } => {
                        let parts = self.parts.take().filter(|parts| parts.before.point.index == first);
                        let Parts { ops, .. } =
                            parts.ok_or(Malformed("end marker does not match the transaction parts"))?;
                        self.revision += 1;
                        let fence = (header.fence_term, header.fence_gen);
                        let change =
                            LargeChange { revision: self.revision, entries: first..index, fence, keys };
                        effects.parts = Some(PartsEffect::End { ops, change });
                    }
                    Note::Auth(change) => {
                        if self.auth.apply(&change) != Ok(true) {
                            return Err(Malformed("auth change does not apply to the current state"));
                        }
                        effects.auth = true;
                    }
                    Note::LeaseRenew { id } => renewed.push(id),
                    Note::Cuts(cuts) => effects.numbering = Some(self.cut(cuts)?),
                    Note::Set(note) => slice = self.set_note(note, effects)?.or(slice),
                    Note::Dictionary(note) => self.change_dictionaries(&note, effects)?,
                    Note::Lock(_) | Note::LeaseLock { .. } => {
                        return Err(Malformed("lock in the home group's log"));
                    }
                    Note::Split(key) => {
                        self.ranges
                            .split(&key)
                            .map_err(|_| Malformed("split at an existing range boundary"))?;
                        effects.ranges = true;
                    }
                    Note::Merge(key) => {
                        self.ranges
                            .merge(&key)
                            .map_err(|_| Malformed("merge at a key that is not a range boundary"))?;
                        effects.ranges = true;
                    }
                    note => self.note(note, effects),
                },
            }
        }
        // Renewals run in a separate loop so that their cache misses overlap. A batch has one lease time, so their
        // order among its notes does not matter.
        renewed.into_iter().for_each(|id| self.leases.renew(id, self.lease_time_ms));
        self.transfers.take_if(|first| first.revision < self.revision);
        if let Some(slice) = slice {
            self.slice(&slice, effects)?;
            if slice.has_transfers() && self.transfers.is_none() {
                let before = self.parts.as_ref().map_or(before, |parts| parts.before.clone());
                self.transfers = Some(FirstTransfer { revision: self.revision, before });
            }
        }
        self.shorten_history(effects.compacted == Some(self.revision));
        if !self.retired.is_empty() {
            self.drop_retired(effects);
        }
        if void {
            effects.parts = Some(PartsEffect::Void);
        }
        Ok(Some(header))
    }

    /// Applies an entry of any kind, for a reader that needs no events.
    ///
    /// # Errors
    /// As [`HomeState::apply`].
    pub fn replay(&mut self, id: (u64, u64), body: Bytes, at: BodyAt) -> Result<Effects, Malformed> {
        let mut effects = Effects::default();
        if body.first() == Some(&KIND_BATCH) {
            self.apply(id, body, at, false, &mut effects)?;
        } else {
            self.skip(id);
        }
        Ok(effects)
    }

    /// Skips a raft-internal entry, which does not change the state.
    pub fn skip(&mut self, (term, index): (u64, u64)) {
        assert!(index > self.index, "entry {index} applied after {}", self.index);
        self.advance_to((term, index));
    }

    /// The history point before the entry at `index`, which is the next to be applied.
    pub(super) fn start_at(&self, index: u64) -> HistoryStart {
        HistoryStart {
            point: HistoryPoint { revision: self.revision, index, order: self.order },
            groups: self.groups.iter().map(|(group, state)| (*group, state.numbered.index)).collect(),
        }
    }

    /// Drops the history points that no watch or state transfer needs, at the end of a batch. `is_compacted` means that the batch compacted
    /// at the newest revision; the points must then be dropped now, since under a NOSPACE alarm a later revision may never come.
    fn shorten_history(&mut self, is_compacted: bool) {
        if let Some(FirstTransfer { before, .. }) = &self.transfers {
            if is_compacted {
                self.history.retain(|start| start.point.index > before.point.index);
                self.history.push_front(before.clone());
            }
            return;
        }
        // No watch needs entries that change no key, so the log may be purged past them as if they were compacted.
        let is_quiet = self.parts.is_none()
            && self.history.len() == 1
            && self.history.front().is_some_and(|start| start.point.revision == self.revision);
        if is_compacted || is_quiet {
            // Earlier entries are no longer needed, except for the parts of an unfinished transaction.
            let next = self.start_at(self.index + 1);
            self.history.clear();
            self.history.push_back(self.parts.as_ref().map_or(next, |parts| parts.before.clone()));
            self.history_bytes = 0;
        }
    }

    /// Applies one part of a large deletion; `before` is the history point before its batch.
    fn part(
        &mut self,
        ops: &[StoredOp],
        before: &HistoryStart,
        at: BodyAt,
        effects: &mut Effects,
    ) -> Result<(), Malformed> {
        let mut parts = self.parts.take().unwrap_or_else(|| Parts { before: before.clone(), ops: 0 });
        let mut own = Effects::default();
        for op in ops {
            if op.op.change != Change::Delete {
                return Err(Malformed("transaction part contains a put"));
            }
            // The key is locked until the end, so it does not move.
            if self.indexes(&op.op.key, self.revision) {
                own.write(Revision { main: 0, sub: parts.ops }, op, at, false);
            }
            parts.ops = parts.ops.checked_add(1).ok_or(Malformed("too many operations in a transaction"))?;
        }
        self.parts = Some(parts);
        effects.parts = Some(PartsEffect::Part(own.writes));
        Ok(())
    }
}
