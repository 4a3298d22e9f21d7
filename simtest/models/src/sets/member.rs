//! One member: it receives the home log, applies it, flushes and crashes.
//!
//! Requests read the index while a batch is applied, so applying has three steps: the batch's moves are
//! announced, its versions are indexed, and its state is published.
//!
//! PROMISES: a cut has the count and the locks of its entries, and a member's index has exactly the keys that
//! its set holds.

use super::cluster::Cluster;
use super::entry::{Entry, Item, Logs, REPLICAS, SET_OF, SetId, groups_of};
use super::index::{Position, Versions};
use super::state::State;
use super::{Bug, Probe};
use crate::entry::{Index, MemberId};

#[derive(Clone, Debug)]
pub(super) struct Store {
    pub(super) state: State,
    pub(super) versions: Versions,
    /// The first batch that this store has ever had: a new set starts without history.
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
    /// The last index of the home log that the member has received.
    pub(super) received: Index,
    /// Whether the member has not joined yet, or was replaced. The other fields are then meaningless.
    pub(super) is_empty: bool,
    pub(super) is_unavailable: bool,
    /// Whether the member runs a binary without support for sets.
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

    /// Drops compacted versions, and stores what a crash returns to.
    pub(super) fn flush(&mut self, probe: &Probe) {
        if self.applying.is_none() {
            let at = Position::of(self.store.state.compacted, probe.has(Bug::TransfersCompacted));
            self.store.versions.compact(at);
            self.flushed = self.store.clone();
        }
    }

    fn announce(&mut self, set: SetId, logs: &Logs, probe: &mut Probe) {
        let Store { mut state, mut versions, .. } = self.store.clone();
        state.index += 1;
        let items = &logs.home[state.index].items;
        let adds_set = items.iter().any(|item| matches!(item, Item::AddSet(_)));
        if self.is_old && adds_set && !probe.has(Bug::OldBinaryServes) {
            return;
        }
        let freed = logs.home[self.flushed.history().min(state.index)].cuts;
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
        self.applying = Some((state, Some(versions)));
    }
}

impl Cluster {
    /// Performs the next of the three steps of applying a batch: announce, index, publish.
    pub(super) fn apply(&mut self, id: MemberId) {
        let member = &mut self.members[id];
        match member.applying.take() {
            None if member.store.state.index < member.received => {
                member.announce(id / REPLICAS, &self.logs, &mut self.probe)
            }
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
        let rows = versions.rows(Cluster::all_keys(), Position::NEWEST);
        self.probe
            .require(rows == expected, format_args!("index: member {id} has {rows:?}, not {expected:?}"));
    }
}
