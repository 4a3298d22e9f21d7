//! Fetches key-value pairs (rows) from other replica sets in the background, while the home evaluator
//! continues with other requests. Its own reads that need the disk arrive in the same way.
//!
//! A transaction that has all its locks gets a dry run on the rows fetched so far. Missing rows are fetched
//! and the dry run is repeated, so the real evaluation has all its data. Each set's usage of prefix quotas is
//! fetched with its rows.
//!
//! The locks keep the groups from changing the rows, but not the home leader. So the rows that overlapping
//! transactions have written since replace the fetched ones, and after a large revocation all are fetched again.
//!
//! INVARIANT: fetched rows are never used after a new fence (the batch with which an evaluator starts or
//! restarts), because a fence releases the locks that protected them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use engine::{KeyRange, Preloaded, Space};
use futures_util::FutureExt as _;
use futures_util::future::{try_join, try_join_all};
use tokio::task::JoinSet;

use super::HomeEvaluator;
use super::machines::{Misfit, Rows, Supply};
use crate::eval::{Fetched, Row, View as _, attached_keys};
use crate::leader::quotas::shares_needed;
use crate::state::attachments;
use crate::types::sets::SetCommand;
use crate::types::{Command, Result};

/// The result of a fetch.
pub(super) enum Arrival {
    /// The fetched data for the transaction with this number.
    Supply(u64, Supply),
    /// The local reads of the transaction with this number, and the data that it had fetched before.
    Preloaded(u64, Result<Preloaded>, Supply),
    /// The local reads for the next expired lease.
    Expiry(Result<Preloaded>),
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
    /// The newest write of each key by this leader, with its revision, while a fetched view may lack it.
    pub(super) written: BTreeMap<Bytes, (i64, Option<Row>)>,
    /// The revision of the last large revocation. Older views are outdated.
    pub(super) revoked_at: i64,
    pub(super) expiry: ExpiryReads,
}

impl Fetches {
    /// Starts a fetch. It is boxed, so that tokio generates one type of task for all fetches.
    pub(super) fn spawn(&mut self, fetch: impl Future<Output = Arrival> + Send + 'static) {
        self.running.spawn(fetch.boxed());
    }
}

/// The state of the disk reads for the next expired lease.
#[derive(Default)]
pub(super) enum ExpiryReads {
    #[default]
    None,
    Awaited,
    Preloaded(Preloaded),
}

impl ExpiryReads {
    /// Removes the preloaded reads. No load may be running.
    pub(super) fn take_preloaded(&mut self) -> Option<Preloaded> {
        if let ExpiryReads::Preloaded(preloaded) = std::mem::take(self) { Some(preloaded) } else { None }
    }
}

impl HomeEvaluator {
    /// Prepares the data from other sets on which a fully locked transaction is evaluated. Returns `false` if
    /// the transaction must wait for a fetch.
    pub(super) fn supply(&mut self, number: u64) -> bool {
        let (supply, remote) = (self.across.take_supply(number), Arc::clone(&self.io.remote));
        let running = self.across.get(number).expect("it runs");
        let must_fetch =
            self.layout.sets.is_divided() && !running.is_local() && !running.is_large_revocation();
        if !must_fetch && matches!(supply, Supply::Nothing | Supply::View(_)) && !running.is_slice() {
            return true;
        }
        let command = running.command.clone();
        match (&command, supply) {
            (Command::Write(write), supply @ (Supply::Nothing | Supply::View(_))) => {
                let mut view = match supply {
                    Supply::View(view) if view.revision() >= self.fetches.revoked_at => view,
                    _ => Box::new(Fetched::new(self.io.engine.revision(), remote.response_bytes_max)),
                };
                self.fetches.patch(&mut view, &running.keys);
                self.across.set_read_at(number, view.revision());
                self.fetches.current = Supply::View(view);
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
                let shares = shares_needed(&self.io.usage, write, |key| {
                    self.layout.sets.of_group(self.layout.ranges.owner(key))
                });
                self.fetches.spawn(async move {
                    let shares = shares
                        .into_iter()
                        .map(|(set, prefixes)| remote.fetch_shares(set, Vec::from_iter(prefixes)));
                    let fetched = try_join(remote.fetch_locked(&mut view, &needs), try_join_all(shares))
                        .await
                        .map(drop);
                    Arrival::Supply(number, fetched.map_or_else(Supply::Failed, |()| Supply::View(view)))
                });
            }
            (&Command::LeaseRevoke(id), Supply::Nothing) => {
                let most = self.io.config.part_keys;
                self.fetches.spawn(async move {
                    let fetched = remote.attached_up_to(id, most).await;
                    Arrival::Supply(number, fetched.map_or_else(Supply::Failed, Supply::Attached))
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

    /// # Errors
    /// [`crate::Error::Stopped`] if the disk reader threads have ended.
    pub(super) fn take_arrival(&mut self, arrival: Arrival) -> Result<()> {
        match arrival {
            Arrival::Preloaded(number, Ok(preloaded), supply) => {
                self.across.set_supply(number, supply);
                self.across.set_preloaded(number, preloaded);
            }
            Arrival::Expiry(preloaded) => self.fetches.expiry = ExpiryReads::Preloaded(preloaded?),
            Arrival::Supply(number, supply) => self.across.set_supply(number, supply),
            Arrival::Part(rows) => self.large.as_mut().expect("it waits for its part").supply(rows),
            Arrival::SliceBounds(keys, rows) => self.lock_slice(keys, rows),
            Arrival::Misfit(misfit) => self.mover.give_up(misfit),
            Arrival::SliceRows(number, rows) => self.send_slice(number, rows),
            Arrival::SliceSent(_, Ok(())) => {}
            Arrival::SliceSent(number, Err(error)) | Arrival::Preloaded(number, Err(error), _) => {
                self.across.set_supply(number, Supply::Failed(error));
            }
        }
        Ok(())
    }

    /// Forgets the writes that all present and future views have.
    pub(super) fn forget_written(&mut self) {
        let oldest = self.across.oldest_read().unwrap_or_else(|| self.io.engine.revision());
        self.fetches.written.retain(|_, (revision, _)| *revision > oldest);
    }

    /// The number of [`HomeEvaluator::attached_keys`], without reading them.
    pub(super) fn attached_count(&self, lease: i64) -> Result<u64> {
        match &self.fetches.current {
            Supply::Attached(keys) => Ok(keys.len() as u64),
            _ => Ok(self.io.engine.count(Space::Lease, &attachments(lease), self.io.engine.revision())?),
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

    /// Adds to `view` this leader's later writes of `keys`. Only single keys can have any (see `claims`).
    fn patch(&self, view: &mut Fetched, keys: &[KeyRange]) {
        for (key, (revision, row)) in keys.iter().filter_map(|keys| self.written.get_key_value(&keys.start)) {
            if *revision > view.revision() {
                view.patch(key.clone(), row.clone());
            }
        }
    }
}
