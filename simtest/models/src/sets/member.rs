//! One member: it receives the home log, applies it, flushes and crashes.
//!
//! Requests read the index while a batch is applied, so applying has three steps: the batch's moves are announced, its versions are
//! indexed, and its state is published.
//!
//! PROMISES: a cut has the count and the locks of its entries, and a member's index has exactly the keys that its set holds.

use super::entry::{Entry, Item, REPLICAS, SET_OF, groups_of};
use super::index::{Position, Versions};
use super::state::State;
use super::world::World;
use super::{Bug, Event};
use crate::entry::{Index, MemberId};

#[derive(Clone, Debug)]
pub(super) struct Store {
    pub(super) state: State,
    pub(super) versions: Versions,
    /// The first batch that it has ever had: a new set starts without history.
    pub(super) first: Index,
}

impl Store {
    pub(super) fn history(&self) -> Index {
        self.state.history.max(self.first)
    }
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) store: Store,
    pub(super) flushed: Store,
    /// The state after the batch that is being applied, and its versions until they are indexed.
    pub(super) applying: Option<(State, Option<Versions>)>,
    /// The end of its home log.
    pub(super) received: Index,
    /// It has not joined yet, or was replaced. The other fields mean nothing.
    pub(super) is_empty: bool,
    pub(super) is_unavailable: bool,
    /// It runs a binary that does not know sets.
    pub(super) is_old: bool,
}

impl Member {
    pub(super) fn new(store: Store) -> Member {
        let (flushed, received) = (store.clone(), store.state.index);
        Member {
            store,
            flushed,
            applying: None,
            received,
            is_empty: false,
            is_unavailable: false,
            is_old: false,
        }
    }

    /// The state with every move that the index may show.
    pub(super) fn announced(&self) -> &State {
        self.applying.as_ref().map_or(&self.store.state, |(state, _)| state)
    }
}

impl World {
    /// One step of applying.
    pub(super) fn apply(&mut self, id: MemberId) {
        let member = &mut self.members[id];
        match member.applying.take() {
            None if member.store.state.index < member.received => self.announce(id),
            None => {}
            Some((state, Some(versions))) => {
                member.store.versions = versions;
                member.applying = Some((state, None));
            }
            Some((state, None)) => {
                member.store.state = state;
                self.check_index(id);
            }
        }
    }

    pub(super) fn check_index(&mut self, id: MemberId) {
        let Store { state, versions, .. } = &self.members[id].store;
        let expected = self.checker.rows(state.keys_of(groups_of(id / REPLICAS)), state.revision);
        let rows = versions.rows(Self::all_keys(), Position::NEWEST);
        self.probe
            .require(rows == expected, format_args!("index: member {id} has {rows:?}, not {expected:?}"));
    }

    /// Drops compacted versions, and stores what a crash returns to.
    pub(super) fn flush(&mut self, id: MemberId) {
        let member = &mut self.members[id];
        if member.applying.is_none() {
            let at = Position::of(member.store.state.compacted, self.probe.has(Bug::TransfersCompacted));
            member.store.versions.compact(at);
            member.flushed = member.store.clone();
        }
    }

    pub(super) fn crash(&mut self, id: MemberId) {
        self.probe.count(Event::Crash);
        self.probe.note(format_args!("member {id} crashes"));
        let member = &mut self.members[id];
        (member.store, member.applying) = (member.flushed.clone(), None);
        self.forget(id);
    }

    /// Restarts a member with a binary that does not know sets. It refuses a state with several.
    pub(super) fn downgrade(&mut self, id: MemberId) {
        self.crash(id);
        let member = &mut self.members[id];
        member.is_old = member.store.state.sets.len() == 1 || self.probe.has(Bug::OldBinaryServes);
        if !member.is_old {
            self.probe.count(Event::OldBinaryRefuses);
        }
    }

    fn announce(&mut self, id: MemberId) {
        let World { members, logs, probe, .. } = self;
        let (member, set) = (&mut members[id], id / REPLICAS);
        let Store { mut state, mut versions, .. } = member.store.clone();
        state.index += 1;
        let items = &logs.home[state.index].items;
        let adds_set = items.iter().any(|item| matches!(item, Item::AddSet(_)));
        if member.is_old && adds_set && !probe.has(Bug::OldBinaryServes) {
            return;
        }
        let freed = logs.home[member.flushed.history().min(state.index)].cuts;
        let takes_all = probe.has(Bug::AllEffectsIndexed);
        for item in items {
            if let Item::Cut { group, from, to, locks } = item
                && SET_OF[*group] == set
            {
                let entries = logs.groups[*group][from.entries..to.entries].iter();
                let logged = entries
                    .clone()
                    .filter_map(|entry| if let Entry::Lock(lock) = entry { Some(lock) } else { None });
                let txns = entries.filter(|entry| matches!(entry, Entry::Txn(..))).count();
                let agrees = logged.eq(locks) && txns == item.revisions() as usize;
                probe.require(agrees, format_args!("cuts: {item:?} differs from its entries"));
            }
            for change in logs.changes(item, state.revision, set) {
                let holds = |key, _| SET_OF[state.owners[key]] == set || takes_all;
                versions.take(&change, (set, logs, &freed), holds, probe);
            }
            state.take(item, probe);
        }
        member.applying = Some((state, Some(versions)));
    }
}
