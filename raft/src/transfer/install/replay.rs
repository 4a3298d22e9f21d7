//! Rebuilds the history of a new store: fetches log entries from other members and applies them with the
//! usual code, starting from a minimal state that holds only the log positions.
//!
//! The home group's log drives the replay. It contains cuts: records that assign revisions to another group's
//! entries. Those entries are fetched too, in chunks that each cover many cuts.
//!
//! The base's history may start well before its compaction revision. The entries before the one that has this
//! revision hold compacted values, so the new store skips them.

use std::collections::VecDeque;

use bytes::Bytes;
use engine::batch::Malformed;
use engine::log::{Entry, GroupId};
use sorted::VecMap;

use super::entries::EntryQueue;
use super::inventory::EntryId;
use super::requests::{IN_FLIGHT_MAX, Requests};
use super::target::Target;
use super::{Failure, malformed};
use crate::state::{BodyAt, Cut, Effects, HistoryPoint, HistoryStart, HomeState, Numbering, Place};
use crate::types::HOME;

type Result<T> = std::result::Result<T, Failure>;

/// Replays the fetched logs into a new store.
struct Replay<'a> {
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

/// Replays the logs from `start` into `target`, which must lead to `home`, the state of member `base`. Moves `start`
/// to the first entry that `target` gets.
pub(super) async fn replay(
    (requests, base): (&Requests<'_>, u64),
    target: &mut Target,
    start: &mut HistoryStart,
    home: &HomeState,
) -> Result<()> {
    let state = HomeState::at(&start.point).leading_to(home);
    Replay { requests, base, target, home, state, ahead: VecMap::new(), queues: VecMap::new() }
        .run(start)
        .await
}

impl Replay<'_> {
    async fn run(mut self, start: &mut HistoryStart) -> Result<()> {
        let (mut fetched, last) = (self.skip_compacted(start).await?, (self.home.term, self.home.index));
        self.state = HomeState::at(&start.point).leading_to(self.home);
        while self.state.index < self.home.index {
            let from = self.state.index + 1;
            if fetched.is_empty() {
                fetched = self.fetch((HOME, last), from, last.1).await?;
            }
            for entry in self.target.continue_log(HOME, from, std::mem::take(&mut fetched)).await? {
                let mut effects =
                    self.apply((entry.term, entry.index), entry.body.clone(), BodyAt::of(&entry))?;
                if let Some(numbering) = effects.numbering.take() {
                    self.number(numbering, &mut effects).await?;
                }
                self.target.apply(self.state.revision, effects).await?;
            }
        }
        if (self.state.revision, self.state.order) == (self.home.revision, self.home.order) {
            Ok(())
        } else {
            Err(malformed("replaying the log does not produce the snapshot's state"))
        }
    }

    /// Moves `start` to the last point before the compaction revision. Returns the entries from there on that it
    /// has fetched.
    async fn skip_compacted(&mut self, start: &mut HistoryStart) -> Result<Vec<(u64, Bytes)>> {
        let (home, mut groups, mut fetched) = (self.home, start.groups.clone(), VecDeque::new());
        // Other members forget a retired group only when their own history passes it.
        let end = home.retired.values().map(|it| it.at.saturating_sub(1)).fold(home.index, u64::min);
        while self.state.revision < home.compacted && self.state.index < end {
            let index = self.state.index + 1;
            let at = (index - start.point.index) as usize;
            if at == fetched.len() {
                fetched.extend(self.fetch((HOME, (home.term, home.index)), index, home.index).await?);
            }
            let (term, body) =
                fetched.get(at).cloned().ok_or_else(|| malformed("response has no log entries"))?;
            let effects = self.apply((term, index), body, BodyAt { segment: 0, offset: 0 })?;
            groups.extend(
                effects.numbering.iter().flat_map(|it| &it.cuts).map(|cut| (cut.group, cut.to.index)),
            );
            let HomeState { revision, order, .. } = self.state;
            if revision < home.compacted && self.state.parts.is_none() {
                let point = HistoryPoint { revision, index: index + 1, order };
                *start = HistoryStart { point, groups: groups.clone() };
                fetched.drain(..=at);
            }
        }
        Ok(fetched.into())
    }

    /// The term and body of the next entries of `group`, from index `from` up to at most its last one, `to`.
    /// They must come from a log that contains the entry `last`.
    async fn fetch(
        &mut self,
        (group, last): (GroupId, EntryId),
        from: u64,
        to: u64,
    ) -> Result<Vec<(u64, Bytes)>> {
        let groups = 1 + self.home.groups.keys().filter(|group| self.home.is_local(**group)).count();
        let new = || EntryQueue::new(group, from..to + 1, IN_FLIGHT_MAX.div_ceil(groups));
        self.queues.entry(group).or_insert_with(new).next(self.requests, self.base, last).await
    }

    /// Applies an entry of the home log to the state.
    fn apply(&mut self, place: EntryId, body: Bytes, at: BodyAt) -> Result<Effects> {
        self.state.replay(place, body, at).map_err(|error| malformed(&format!("entry {}: {error}", place.1)))
    }

    /// Applies the entries that the cuts assign revisions to.
    async fn number(&mut self, numbering: Numbering, effects: &mut Effects) -> Result<()> {
        for mut cursor in numbering.cursors() {
            let Cut { group, to, .. } = cursor.cut;
            if !self.home.is_local(group) {
                continue;
            }
            let wrong =
                |index: u64, error: Malformed| malformed(&format!("entry {index} of group {group}: {error}"));
            while let Some(index) = cursor.next_index().map_err(|error| wrong(to.index, error))? {
                let entry = self.next(group, index, to).await?;
                self.state
                    .number(&mut cursor, &entry, false, effects)
                    .map_err(|error| wrong(index, error))?;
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
        let fetched = self.fetch((group, (last.term, last.index)), index, end).await?;
        let mut fetched = VecDeque::from(self.target.continue_log(group, index, fetched).await?);
        let next = fetched.pop_front().ok_or_else(|| malformed("response has no log entries"))?;
        self.ahead.insert(group, fetched);
        Ok(next)
    }
}
