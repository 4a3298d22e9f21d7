//! A member's index: the versions of each key. A move between sets adds versions called transfers: a
//! tombstone in the source set, and a copy of the key's row in the target set.
//!
//! PROMISES: a key that moves into a set is not already live there, and the log entry with the moved rows has
//! not been freed when the member indexes them.

use super::entry::{Change, Entry, GROUPS, Logs, Move, Prefix, Rows, SetId};
use super::{Bug, Probe};
use crate::entry::{KEYS, Key, Revision};
use crate::request::Row;
use crate::set::Set;

/// The sort key of a version. Within a revision, the write sorts before the transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position(Revision, u32);

impl Position {
    pub(super) const NEWEST: Position = Position(Revision::MAX, 0);

    pub(super) fn before_transfers(revision: Revision) -> Position {
        Position(revision, 0)
    }

    pub(super) fn after_transfers(revision: Revision) -> Position {
        Position(revision, u32::MAX)
    }

    /// The position before the transfers of `revision`, or after them if `is_after` is set.
    pub(super) fn of(revision: Revision, is_after: bool) -> Position {
        if is_after { Position::after_transfers(revision) } else { Position::before_transfers(revision) }
    }

    fn of_transfer(moved: Move, set: SetId, probe: &Probe) -> Position {
        let order =
            if probe.has(Bug::TransfersUnordered) { u32::from(moved.from == set) } else { moved.number };
        Position(moved.revision, 1 + order)
    }
}

/// The versions of each key, oldest first. `None` is a tombstone.
#[derive(Clone, Debug, Default)]
pub(super) struct Versions([Vec<(Position, Option<Row>)>; KEYS]);

impl Versions {
    pub(super) fn get(&self, key: Key, at: Position) -> Option<Row> {
        self.0[key].iter().rev().find(|(position, _)| *position <= at)?.1
    }

    pub(super) fn rows(&self, keys: Set, at: Position) -> Rows {
        keys.iter().filter_map(|key| Some((key, self.get(key, at)?))).collect()
    }

    /// The keys that have any stored version, including tombstones.
    pub(super) fn stored(&self) -> Set {
        (0..KEYS).filter(|key| !self.0[*key].is_empty()).collect()
    }

    pub(super) fn insert(&mut self, key: Key, position: Position, row: Option<Row>) {
        let at = self.0[key].partition_point(|(other, _)| *other <= position);
        self.0[key].insert(at, (position, row));
    }

    /// Drops the versions that no read at or after `at` needs.
    pub(super) fn compact(&mut self, at: Position) {
        for versions in &mut self.0 {
            let earlier = versions.partition_point(|(position, _)| *position <= at);
            let is_live = versions[..earlier].last().is_some_and(|(_, row)| row.is_some());
            versions.drain(..earlier - usize::from(is_live));
        }
    }

    /// Indexes a change for a member of `set`. `holds` says if the set gets the effect on a key at a
    /// revision.
    pub(super) fn take(
        &mut self,
        change: &Change<'_>,
        (set, logs, freed): (SetId, &Logs, &[Prefix; GROUPS]),
        holds: impl Fn(Key, Revision) -> bool,
        probe: &mut Probe,
    ) {
        match *change {
            Change::Txn(modified, ops) => {
                for (key, row) in ops.iter().filter(|(key, _)| holds(*key, modified)) {
                    let row = row.map(|row| row.at(modified));
                    self.insert(*key, Position::before_transfers(modified), row);
                }
            }
            Change::Move(moved, ..) if moved.from == set && !probe.has(Bug::ReleasedWithoutTombstone) => {
                for key in moved.live.iter() {
                    self.insert(key, Position::of_transfer(moved, set, probe), None);
                }
            }
            Change::Move(moved, group, at) if moved.to == set => {
                probe.require(
                    at >= freed[group].entries,
                    format_args!("moves: the rows of {moved:?} are freed"),
                );
                let Entry::Rows(_, rows) = &logs.groups[group][at] else {
                    unreachable!("{moved:?} names no rows")
                };
                for (key, mut row) in rows.iter().copied() {
                    let is_new = self.get(key, Position::NEWEST).is_none();
                    probe.require(is_new, format_args!("moves: set {set} indexes key {key} twice"));
                    let position = match probe.has(Bug::AdoptedInThePast) {
                        true => Position::before_transfers(row.modified),
                        false => Position::of_transfer(moved, set, probe),
                    };
                    if probe.has(Bug::AdoptedAsModified) {
                        row.modified = moved.revision;
                    }
                    self.insert(key, position, Some(row));
                }
            }
            Change::Move(..) => {}
        }
    }
}
