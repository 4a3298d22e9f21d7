//! Rebuilds the history of a new store: fetches log entries from other members and applies them with the
//! usual code, starting from a minimal state that holds only the log positions.
//!
//! The home group's log drives the replay. It contains cuts: records that assign revisions to another group's
//! entries. Those entries are fetched too, in chunks that each cover many cuts.

use std::collections::VecDeque;

use engine::batch::KIND_BATCH;
use engine::log::{Entry, GroupId};
use sorted::internal::VecMap;

use super::entries::EntryQueue;
use super::inventory::EntryId;
use super::requests::{IN_FLIGHT_MAX, Requests};
use super::target::Target;
use super::{Failure, malformed};
use crate::state::{Effects, HistoryPoint, HomeState, Numbering, Place};
use crate::transfer::loader::body_at;
use crate::types::HOME;

type Result<T> = std::result::Result<T, Failure>;

/// Replays the fetched logs into a new store.
pub(super) struct Replay<'a> {
    requests: &'a Requests<'a>,
    /// The member that has supplied `home`.
    base: u64,
    target: &'a mut Target,
    /// The state at which the replay ends.
    home: &'a HomeState,
    state: HomeState,
    /// Entries of groups other than home that were fetched and appended to the new log, and that no cut has
    /// covered yet.
    ahead: VecMap<GroupId, VecDeque<Entry>>,
    /// The entries of each group that are yet to be fetched.
    queues: VecMap<GroupId, EntryQueue>,
}

impl<'a> Replay<'a> {
    /// A replay from `start` that must lead to `home`.
    pub(super) fn new(
        (requests, base): (&'a Requests<'a>, u64),
        target: &'a mut Target,
        start: &HistoryPoint,
        home: &'a HomeState,
    ) -> Self {
        Replay {
            requests,
            base,
            target,
            home,
            state: HomeState::at(start).leading_to(home),
            ahead: VecMap::new(),
            queues: VecMap::new(),
        }
    }

    /// Fetches and applies all entries to the target.
    pub(super) async fn run(mut self) -> Result<()> {
        while self.state.index < self.home.index {
            for entry in self
                .fetch((HOME, (self.home.term, self.home.index)), self.state.index + 1, self.home.index)
                .await?
            {
                self.apply(entry).await?;
            }
        }
        if (self.state.revision, self.state.order) == (self.home.revision, self.home.order) {
            Ok(())
        } else {
            Err(malformed("replaying the log does not produce the snapshot's state"))
        }
    }

    /// Copies the next entries of `group` to the new log, from index `from` up to at most its last one, `to`.
    /// They must come from a
    /// log that contains the entry `last`. Returns them with their local positions.
    async fn fetch(&mut self, (group, last): (GroupId, EntryId), from: u64, to: u64) -> Result<Vec<Entry>> {
        let groups = 1 + self.home.groups.keys().filter(|group| self.home.is_local(**group)).count();
        let new = || EntryQueue::new(group, from..to + 1, IN_FLIGHT_MAX.div_ceil(groups));
        let entries =
            self.queues.entry(group).or_insert_with(new).next(self.requests, self.base, last).await?;
        self.target.continue_log(group, from, entries).await
    }

    async fn apply(&mut self, entry: Entry) -> Result<()> {
        let place = (entry.term, entry.index);
        if entry.body.first() != Some(&KIND_BATCH) {
            self.state.skip(place);
            return Ok(());
        }
        let mut effects = Effects::default();
        let applied = self.state.apply(place, entry.body.clone(), body_at(&entry), false, &mut effects);
        applied.map_err(|error| malformed(&format!("entry {}: {error}", entry.index)))?;
        if let Some(numbering) = effects.numbering.take() {
            self.number(numbering, &mut effects).await?;
        }
        self.target.apply(self.state.revision, effects).await
    }

    /// Applies the entries that the cuts assign revisions to.
    async fn number(&mut self, numbering: Numbering, effects: &mut Effects) -> Result<()> {
        let mut revision = numbering.after;
        for cut in numbering.cuts {
            if !self.home.is_local(cut.group) {
                revision += cut.revisions();
                continue;
            }
            let mut place = cut.from;
            while place.index < cut.to.index {
                let entry = self.next(cut.group, place.index + 1, cut.to).await?;
                let wrong =
                    |error| malformed(&format!("entry {} of group {}: {error}", entry.index, cut.group));
                let batch = place.pass((entry.term, entry.index), &entry.body).map_err(wrong)?;
                if let Some(batch) = batch {
                    let numbered =
                        self.state.number(cut.group, batch, revision, body_at(&entry), false, effects);
                    revision = numbered.map_err(wrong)?;
                }
            }
            if place != cut.to {
                return Err(malformed("cut does not match its group's log"));
            }
        }
        Ok(())
    }

    /// The entry of another group at `index`, within a cut that ends at `cut_end`. Entries are requested in
    /// order.
    async fn next(&mut self, group: GroupId, index: u64, cut_end: Place) -> Result<Entry> {
        if let Some(entry) = self.ahead.get_mut(&group).and_then(VecDeque::pop_front) {
            return Ok(entry);
        }
        let end = self.home.last_cut(group);
        if end < index {
            return Err(malformed("cut references entries beyond the end of its group's log"));
        }
        let last = self.home.groups.get(&group).map_or(cut_end, |state| state.numbered);
        let mut fetched = VecDeque::from(self.fetch((group, (last.term, last.index)), index, end).await?);
        let next = fetched.pop_front().ok_or_else(|| malformed("response has no log entries"))?;
        self.ahead.insert(group, fetched);
        Ok(next)
    }
}
