//! The requests that wait for a silent group (see `remote::outages`). They hold no lock and claim no key, so nothing waits behind them.
//!
//! A request stays until its group responds or its deadline passes. The gateways bound how many there are.

use std::collections::BTreeSet;

use engine::log::GroupId;
use tokio::time::Instant;

use crate::types::{Command, Reply};

/// The silent groups, and the requests that wait for them.
#[derive(Default)]
pub(super) struct Stalls {
    silent: BTreeSet<GroupId>,
    /// In order of arrival.
    parked: Vec<Parked>,
    /// Whether transactions may have to be withdrawn, or parked requests released.
    pub(super) is_due: bool,
}

/// A request that has had no effect.
pub(super) struct Parked {
    pub(super) command: Command,
    pub(super) reply: Reply,
    pub(super) group: GroupId,
    pub(super) deadline: Instant,
}

/// What to do with a request that waits no longer.
pub(super) enum Release {
    Retry(Parked),
    Reject(Parked),
}

impl Stalls {
    pub(super) fn set_silent(&mut self, silent: BTreeSet<GroupId>) {
        self.is_due |= silent != self.silent;
        self.silent = silent;
    }

    /// Time has passed.
    pub(super) fn tick(&mut self) {
        self.is_due |= !self.silent.is_empty();
    }

    /// The first of `needed` that is silent. Usually none is, and `needed` is not read.
    pub(super) fn first_silent(&self, needed: impl IntoIterator<Item = GroupId>) -> Option<GroupId> {
        if self.silent.is_empty() {
            return None;
        }
        needed.into_iter().find(|group| self.silent.contains(group))
    }

    pub(super) fn park(&mut self, request: Parked) {
        self.parked.push(request);
    }

    pub(super) fn release(&mut self, now: Instant) -> Vec<Release> {
        self.is_due = false;
        let is_silent = |parked: &Parked| self.silent.contains(&parked.group);
        self.parked
            .extract_if(.., |parked| {
                !is_silent(parked) || parked.deadline <= now || parked.reply.is_abandoned()
            })
            .map(|parked| if is_silent(&parked) { Release::Reject(parked) } else { Release::Retry(parked) })
            .collect()
    }
}
