//! The history of a new store: entries of the logs, fetched from another member and applied as ever, by a state that knows no more than
//! its place in them.
//!
//! The home group's log leads. Where a cut in it names entries of another group, they are fetched too; a piece of that log is
//! good for many cuts.

use std::collections::{BTreeMap, VecDeque};

use engine::batch::KIND_BATCH;
use engine::log::{Entry, GroupId};

use super::copy::{Failure, Source, malformed};
use super::target::Target;
use super::{Piece, Want};
use crate::state::{Effects, HistoryPoint, HomeState, Numbering};
use crate::transfer::loader::body_at;
use crate::types::HOME;

type Result<T> = std::result::Result<T, Failure>;

/// See the module's text.
pub(super) struct Replay<'a> {
    source: &'a Source,
    target: &'a mut Target,
    /// Where it ends.
    home: &'a HomeState,
    state: HomeState,
    /// What was fetched of other groups' logs, and written here, and no cut has named yet.
    ahead: BTreeMap<GroupId, VecDeque<Entry>>,
}

impl<'a> Replay<'a> {
    /// Begins at `start`, and is to lead to `home`.
    pub(super) fn new(
        source: &'a Source,
        target: &'a mut Target,
        start: &HistoryPoint,
        home: &'a HomeState,
    ) -> Self {
        Replay { source, target, home, state: HomeState::at(start).leading_to(home), ahead: BTreeMap::new() }
    }

    /// Gives the target all that happened.
    pub(super) async fn run(mut self) -> Result<()> {
        while self.state.index < self.home.index {
            for entry in self.fetch(HOME, self.state.index + 1, self.home.index).await? {
                self.apply(entry).await?;
            }
        }
        if (self.state.revision, self.state.order) == (self.home.revision, self.home.order) {
            Ok(())
        } else {
            Err(malformed("replaying the log does not produce the snapshot's state"))
        }
    }

    /// The next entries of a group's log from `from` up to `to` at most, as they lie here now.
    async fn fetch(&mut self, group: GroupId, from: u64, to: u64) -> Result<Vec<Entry>> {
        let want = Want::Entries { group, from, to: to + 1 };
        let Piece::Entries(entries) = self.source.ask(want).await? else {
            return Err(malformed("response has no log entries"));
        };
        self.target.continue_log(group, from, entries)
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

    /// Takes in what cuts give revisions to.
    async fn number(&mut self, numbering: Numbering, effects: &mut Effects) -> Result<()> {
        let mut revision = numbering.after;
        for cut in numbering.cuts {
            if !self.home.is_local(cut.group) {
                revision += cut.revisions();
                continue;
            }
            let mut place = cut.from;
            while place.index < cut.to.index {
                let entry = self.next(cut.group, place.index + 1).await?;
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

    /// The entry of another group at `index`; they are asked for in order.
    async fn next(&mut self, group: GroupId, index: u64) -> Result<Entry> {
        if let Some(entry) = self.ahead.get_mut(&group).and_then(VecDeque::pop_front) {
            return Ok(entry);
        }
        let end = self.home.last_cut(group);
        if end < index {
            return Err(malformed("cut references entries beyond the end of its group's log"));
        }
        let mut fetched = VecDeque::from(self.fetch(group, index, end).await?);
        let next = fetched.pop_front().ok_or_else(|| malformed("response has no log entries"))?;
        self.ahead.insert(group, fetched);
        Ok(next)
    }
}
