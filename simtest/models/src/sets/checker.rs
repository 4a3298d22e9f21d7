//! The single store that the cluster must behave as. It executes each request in the order of the committed
//! home log.
//!
//! PROMISES
//! * Every request has the effects that it has on the single store, so no key outlives its lease.
//! * A key outside set 0 has a lease only if that is open for its group.
//! * A removed set has no key at any revision that can be read or watched.

use super::entry::{Batch, Entry, Item, Logs, Rows, SET_OF};
use super::state::State;
use super::{Event, Probe};
use crate::entry::{KEYS, Key, Revision};
use crate::plain::Plain;
use crate::request::{Op, Request, Row};
use crate::set::Set;

pub(super) struct Checker {
    /// The state after the last committed batch.
    pub(super) state: State,
    pub(super) plain: Plain,
    pub(super) removed: Set,
    /// The single store's rows by revision.
    history: Vec<[Option<Row>; KEYS]>,
}

impl Checker {
    pub(super) fn new(state: State) -> Checker {
        Checker { state, plain: Plain::new(), removed: Set::EMPTY, history: vec![[None; KEYS]; 2] }
    }

    pub(super) fn commit(&mut self, batch: &Batch, logs: &Logs, probe: &mut Probe) {
        self.state.index += 1;
        for item in &batch.items {
            match *item {
                Item::Txn(ref request, ref ops) => self.execute(request, ops, probe),
                Item::Unchanged(ref request) => self.execute(request, &[], probe),
                Item::Cut { group, from, to, .. } => {
                    for entry in &logs.groups[group][from.entries..to.entries] {
                        if let Entry::Txn(request, ops) = entry {
                            self.execute(request, ops, probe);
                        }
                    }
                }
                Item::Grant(lease) => self.plain.leases.add(lease),
                Item::Revoke(lease) => self.plain.leases = self.plain.leases - Set::of(lease),
                Item::Permit(keys) => self.plain.permitted = keys,
                Item::Assign { transfer: Some((moved, _)), .. } => {
                    probe.count(Event::Slice);
                    let mut earlier =
                        self.state.moves.iter().filter(|other| other.revision == moved.revision);
                    if earlier.any(|other| other.from == moved.to && other.keys.meets(moved.keys)) {
                        probe.count(Event::MoveBackAtOneRevision);
                    }
                }
                Item::Compact { revision, .. } => {
                    let is_at_move = self.state.moves.iter().any(|moved| moved.revision == revision);
                    probe.count(if is_at_move { Event::CompactionAtMove } else { Event::Compaction });
                }
                Item::AddSet(_) => probe.count(Event::SetAdded),
                Item::RemoveSet(set) => {
                    probe.count(Event::SetRemoved);
                    self.removed.add(set);
                    let state = &self.state;
                    let mut readable = state.compacted.saturating_sub(1)..=state.revision;
                    let holds =
                        readable.any(|revision| state.holders((0..KEYS).collect(), revision).has(set));
                    probe.require(!holds, format_args!("sets: set {set} is removed while it holds keys"));
                }
                _ => {}
            }
            self.state.take(item, probe);
        }
        for (key, row) in self.rows((0..KEYS).collect(), self.plain.revision) {
            let group = self.state.owners[key];
            let is_open =
                SET_OF[group] == 0 || row.lease.is_none_or(|lease| self.state.open(lease).has(group));
            probe.require(is_open, format_args!("leases: that of key {key} is not open for group {group}"));
        }
    }

    pub(super) fn rows(&self, keys: Set, revision: Revision) -> Rows {
        keys.iter().filter_map(|key| Some((key, self.history[revision as usize][key]?))).collect()
    }

    /// Requires that `rows`, in any order, are those of `keys` at `revision`.
    pub(super) fn check_rows(
        &self,
        what: &str,
        mut rows: Rows,
        keys: Set,
        revision: Revision,
        probe: &mut Probe,
    ) {
        rows.sort_by_key(|(key, _)| *key);
        let expected = self.rows(keys, revision);
        probe.require(rows == expected, format_args!("{what}: {rows:?} at {revision}, not {expected:?}"));
    }

    /// The keys that a revision changed, with their rows before and after.
    pub(super) fn events(&self, keys: Set, revision: Revision) -> Vec<(Key, Option<Row>, Option<Row>)> {
        let (before, after) = (&self.history[revision as usize - 1], &self.history[revision as usize]);
        keys.iter()
            .filter(|key| before[*key] != after[*key])
            .map(|key| (key, before[key], after[key]))
            .collect()
    }

    fn execute(&mut self, request: &Request, ops: &[Op], probe: &mut Probe) {
        let (mut rows, modified) = (self.plain.rows, self.plain.revision + 1);
        ops.iter().for_each(|(key, row)| rows[*key] = row.map(|row| row.at(modified)));
        let is_change = self.plain.execute(request);
        let agrees = rows == self.plain.rows && is_change != ops.is_empty();
        probe.require(agrees, format_args!("writes: {request:?} has the effects {ops:?}"));
        if is_change || !ops.is_empty() {
            probe.count(Event::Revision);
            self.history.push(rows);
        }
    }
}
