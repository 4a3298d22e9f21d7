//! Fetches key-value pairs (rows) from other replica sets in the background, while the home evaluator
//! continues with other requests.
//!
//! A transaction that has all its locks gets a dry run on the rows fetched so far. Missing rows are fetched
//! and the dry run is repeated, so the real evaluation has all its data. The locks keep the rows current
//! until the transaction is decided. Each set's usage of prefix quotas is fetched with its rows.
//!
//! INVARIANT: fetched rows are never used after a new fence (the batch with which an evaluator starts or
//! restarts), because a fence releases the locks that protected them.

use std::sync::Arc;

use bytes::Bytes;
use engine::KeyRange;
use futures_util::future::{try_join, try_join_all};
use tokio::task::JoinSet;

use super::HomeEvaluator;
use super::machines::{Misfit, Rows, Supply};
use crate::eval::{Fetched, attached_keys};
use crate::leader::quotas::shares_needed;
use crate::types::sets::SetCommand;
use crate::types::{Command, Result};

/// The result of a fetch.
pub(super) enum Arrival {
    /// The fetched data for the transaction with this number.
    Supply(u64, Supply),
    /// The rows for the next part of the large deletion.
    Part(Result<Rows>),
    /// The keys of the next slice, before it is locked.
    SliceBounds(KeyRange, Result<Rows>),
    /// The next slice does not fit into its target.
    Misfit(Misfit),
    /// The rows of a locked slice, with the number of the transaction that holds the lock.
    SliceRows(u64, Result<Rows>),
    /// The result of sending a slice's rows to the target group, with the number of the slice's transaction.
    SliceSent(u64, Result<()>),
}

/// The running fetches, and the fetched data of the transaction that is being evaluated.
#[derive(Default)]
pub(super) struct Fetches {
    pub(super) running: JoinSet<Arrival>,
    pub(super) current: Supply,
}

impl HomeEvaluator {
    /// Prepares the data from other sets on which a fully locked transaction is evaluated. Returns `false` if
    /// the transaction must wait for a fetch.
    pub(super) fn supply(&mut self, number: u64) -> bool {
        let (supply, remote) = (self.across.take_supply(number), Arc::clone(&self.io.remote));
        let command = self.across.get(number).expect("it runs").command.clone();
        match (&command, supply) {
            (Command::Write(write), supply @ (Supply::Nothing | Supply::View(_)))
                // A view stays in use if the last other set is removed meanwhile.
                if self.layout.sets.is_divided() || matches!(supply, Supply::View(_)) =>
            {
                let new = || Supply::View(Box::new(Fetched::new(self.io.engine.revision(), remote.response_bytes_max)));
                self.fetches.current = if matches!(supply, Supply::Nothing) { new() } else { supply };
                let is_large = self.large_deletion_of(&command).is_some();
                let needs = |fetches: &Fetches| fetches.view().and_then(Fetched::take_needs);
                // Until the count is known, the keys may be far too many to fetch.
                let needs = needs(&self.fetches).or_else(|| {
                    drop((!is_large).then(|| self.outcome(write)));
                    needs(&self.fetches)
                });
                let Some(needs) = needs else { return true };
                let Supply::View(mut view) = std::mem::take(&mut self.fetches.current) else {
                    unreachable!("set above")
                };
                let shares = shares_needed(&self.io.usage, write, |key| self.layout.sets.of_group(self.layout.ranges.owner(key)));
                self.fetches.running.spawn(async move {
                    let shares = shares.into_iter().map(|(set, prefixes)| remote.fetch_shares(set, Vec::from_iter(prefixes)));
                    let fetched = try_join(remote.fetch_locked(&mut view, &needs), try_join_all(shares)).await.map(drop);
                    Arrival::Supply(number, fetched.map_or_else(Supply::Failed, |()| Supply::View(view)))
                });
            }
            (&Command::LeaseRevoke(id), Supply::Nothing) if self.layout.sets.is_divided() => {
                self.fetches.running.spawn(async move {
                    let fetched = remote.attached(id).await;
                    Arrival::Supply(
                        number,
                        fetched.map_or_else(Supply::Failed, |(_, keys)| Supply::Attached(keys)),
                    )
                });
            }
            (Command::Set(SetCommand::Slice), Supply::Nothing) if self.fetch_slice(number) => {}
            (_, supply) => {
                self.fetches.current = supply;
                return true;
            }
        }
        self.across.set_supply(number, Supply::Awaited);
        false
    }

    pub(super) fn take_arrival(&mut self, arrival: Arrival) {
        match arrival {
            Arrival::Supply(number, supply) => self.across.set_supply(number, supply),
            Arrival::Part(rows) => self.large.as_mut().expect("it waits for its part").supply(rows),
            Arrival::SliceBounds(keys, rows) => self.lock_slice(keys, rows),
            Arrival::Misfit(misfit) => self.mover.give_up(misfit),
            Arrival::SliceRows(number, rows) => self.send_slice(number, rows),
            Arrival::SliceSent(_, Ok(())) => {}
            Arrival::SliceSent(number, Err(error)) => self.across.set_supply(number, Supply::Failed(error)),
        }
    }

    /// The keys of a lease, in order. With several replica sets, returns only the first set's keys unless the
    /// lease's keys have been fetched.
    pub(super) fn attached_keys(&self, lease: i64) -> Result<Vec<Bytes>> {
        match &self.fetches.current {
            Supply::Attached(keys) => Ok(keys.clone()),
            _ => attached_keys(&self.io.engine, lease),
        }
    }
}

impl Fetches {
    /// The view on which the current transaction is evaluated, if it is not this member's own index.
    pub(super) fn view(&self) -> Option<&Fetched> {
        if let Supply::View(view) = &self.current { Some(view) } else { None }
    }
}
