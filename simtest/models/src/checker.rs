//! The checker sees every log as it commits. It applies the home log at once, and compares each item with the
//! plain store.
//!
//! PROMISES
//! * A committed entry never changes. A cut names only committed entries, and starts where the last one
//!   ended.
//! * Revisions have no gaps, and each request has the effect that it has on the plain store at its revision.
//! * No key is attached to a lease that does not exist.
//! * A retired group has no keys, cuts or open leases.
//! * A read sees every revision that was visible when it started.

use std::rc::Rc;

use crate::entry::{Entry, GROUPS, Group, HOME, Index, Item, LEASES, Revision};
use crate::plain::Plain;
use crate::probe::Probe;
use crate::request::{Command, Request, attached};
use crate::state::State;
use crate::tally::Event;

pub(crate) struct Checker {
    /// The committed entries, by group and log index.
    pub(crate) committed: [Vec<Rc<Entry>>; GROUPS],
    /// The replicated state and the reference store after each entry of the home log.
    history: Vec<(State, Plain)>,
    /// For each group, the newest revision whose transaction is in its log.
    pub(crate) newest: [Revision; GROUPS],
}

impl Checker {
    pub(crate) fn new() -> Checker {
        Checker {
            committed: std::array::from_fn(|_| vec![Rc::default()]),
            history: vec![(State::new(), Plain::new())],
            newest: [0; GROUPS],
        }
    }

    /// The state after all that is committed.
    pub(crate) fn latest(&self) -> &State {
        &self.history[self.history.len() - 1].0
    }

    /// The state after a committed entry of the home log.
    pub(crate) fn at(&self, index: Index) -> &State {
        &self.history[index].0
    }

    /// Records and checks the entries of `log`, all of which a leader has committed.
    pub(crate) fn commit(&mut self, group: Group, log: &[Rc<Entry>], probe: &mut Probe) {
        let known = self.committed[group].len().min(log.len());
        let is_same = Rc::ptr_eq(&log[known - 1], &self.committed[group][known - 1]) || known == 1;
        probe.require(is_same, format_args!("raft: group {group} commits entry {} twice", known - 1));
        for entry in &log[known..] {
            probe.note(format_args!("group {group} commits {entry:?}"));
            self.committed[group].push(entry.clone());
            if group == HOME && self.has_valid_cuts(entry, probe) {
                self.apply(entry, probe);
            }
        }
    }

    /// Checks a member's state after it has applied an entry.
    pub(crate) fn compare(&self, state: &State, probe: &mut Probe) {
        let is_same = self.history.get(state.index()).is_some_and(|(wanted, _)| wanted == state);
        probe.require(is_same, format_args!("members: a member diverges at home entry {}", state.index()));
    }

    /// Checks a read, or a write without effect, that a member served from `state`.
    pub(crate) fn read(&self, request: &Request, state: &State, probe: &mut Probe) {
        let (revision, Request { id, seen, .. }) = (state.revision, request);
        probe.require(
            revision >= *seen,
            format_args!("reads: request {id} reads at {revision}, after {seen}"),
        );
        let mut plain = self.history[state.index()].1;
        probe
            .require(!plain.execute(request), format_args!("reads: request {id} should write at {revision}"));
    }

    fn has_valid_cuts(&self, entry: &Entry, probe: &mut Probe) -> bool {
        for item in &entry.items {
            let Item::Cut { group, from, to } = *item else { continue };
            let is_committed = self.committed[group].get(to.index).is_some_and(|entry| entry.place == to);
            probe.require(is_committed, format_args!("cuts: {to:?} of group {group} is not committed"));
            let follows = from == self.latest().applied[group] && from.index < to.index;
            probe.require(follows, format_args!("cuts: {item:?} does not follow the last cut"));
        }
        probe.broken.is_none()
    }

    fn apply(&mut self, entry: &Entry, probe: &mut Probe) {
        let (mut state, mut plain) = self.history[self.history.len() - 1].clone();
        let (mut violation, mut in_groups) = (None, 0);
        let observe = |group, item: &Item, state: &State| {
            if let Item::Txn { .. } = item {
                self.newest[group] = state.revision;
                in_groups += u64::from(group != HOME);
            }
            if let Err(promise) = check(item, state, &mut plain) {
                violation.get_or_insert(format!("{promise}: {item:?} at revision {}", state.revision));
            }
        };
        state.apply(entry, |group| &self.committed[group], probe, observe);
        if let Some(violation) = violation {
            probe.require(false, format_args!("{violation}"));
        }
        probe.tally.add_to(Event::GroupWrite, in_groups);
        self.history.push((state, plain));
    }
}

/// Applies an item to the reference store and checks the promises. `state` is the state after the item.
fn check(item: &Item, state: &State, plain: &mut Plain) -> Result<(), &'static str> {
    let require = |holds: bool, violation| if holds { Ok(()) } else { Err(violation) };
    match *item {
        Item::Txn { ref request, revision, .. } => {
            require(plain.execute(request) && plain.rows == state.rows, "order: evaluated on a wrong state")?;
            require(
                revision.is_none_or(|sent| sent == plain.revision),
                "order: responded with a wrong revision",
            )?;
        }
        Item::Unchanged(ref request) => {
            let exists = matches!(request.command, Command::Revoke(lease) if plain.leases.has(lease));
            require(!exists && !plain.execute(request), "order: should have had an effect")?;
        }
        Item::Grant(lease) => plain.leases.add(lease),
        Item::Revoke(lease) => {
            plain.leases = plain.leases.iter().filter(|other| *other != lease).collect();
            require(attached(&plain.rows, lease).is_empty(), "leases: a key outlives its lease")?;
        }
        Item::Permit(keys) => plain.permitted = keys,
        Item::Cut { group, .. } => require(!state.retired.has(group), "retiring: cut of a retired group")?,
        _ => {}
    }
    require(state.owners.iter().all(|group| state.groups().has(*group)), "retiring: keys have no group")?;
    let is_open = (0..LEASES).any(|lease| state.open(lease).meets(state.retired));
    require(!is_open, "retiring: a lease is open for a retired group")
}
