//! Does the home evaluator's reads of the index for one command, before any of the command's effects.
//!
//! INVARIANT: a read runs in an attempt (see `replica::disk_reads`) that changes nothing. So after a miss, the
//! command can be parked and started again.

use bytes::Bytes;
use engine::{KeyRange, Preloaded};

use super::HomeEvaluator;
use super::machines::Keys;
use crate::eval::Outcome;
use crate::leader::cold::ColdRead;
use crate::replica::ReadKind;
use crate::types::auth::Caller;
use crate::types::{Command, Error, Result};

/// The way in which a command is executed.
pub(super) enum Route {
    Reject(Error),
    /// A cross-group write whose comparison fails already. The router repeats it as a read.
    Outdated,
    /// A transaction over several groups. A command other than a write must lock these keys.
    Across(Vec<KeyRange>),
    /// A deletion in parts.
    Large(Keys),
    /// The command fits into the current batch.
    Batch,
}

/// The results of the reads for a command that fits into one batch.
pub(super) enum Prepared {
    Write(Outcome),
    /// The keys of the lease to revoke.
    Revocation(Vec<Bytes>),
    /// The command reads no keys.
    Nothing,
}

impl Prepared {
    /// # Panics
    /// If the command is not a write.
    pub(super) fn into_outcome(self) -> Outcome {
        let Prepared::Write(outcome) = self else { unreachable!("a write has an outcome") };
        outcome
    }
}

impl HomeEvaluator {
    /// Authorizes a command, and chooses its route. `is_across` if its keys belong to several groups.
    ///
    /// # Errors
    /// The read that needs the disk.
    pub(super) fn route(
        &self,
        caller: &Caller,
        command: &Command,
        is_across: bool,
        preloaded: &mut Option<Preloaded>,
    ) -> std::result::Result<Route, ColdRead> {
        let needs_locks = is_across && !self.across.has_locks_for(command, &self.layout);
        let mut is_authorized = false;
        let choose = || {
            let authorized = self.authorize(caller, command);
            is_authorized = authorized.is_ok();
            match authorized.and_then(|()| self.keys_to_lock(command)) {
                Ok(_) if needs_locks && self.is_outdated(command) => Route::Outdated,
                Ok(keys) if needs_locks || keys.is_some() => Route::Across(keys.unwrap_or_default()),
                Ok(_) => self.large_deletion_of(command).map_or(Route::Batch, Route::Large),
                Err(error) => Route::Reject(error),
            }
        };
        let kind = if matches!(command, Command::LeaseRenew(_)) { ReadKind::Lease } else { ReadKind::Write };
        let route = self.io.remote.disk.attempt(kind, preloaded.as_mut(), choose);
        route.map_err(|miss| ColdRead { miss, dry_run: is_authorized.then(|| command.clone()) })
    }

    /// Attempts [`HomeEvaluator::prepare`] for an authorized command.
    ///
    /// # Errors
    /// The read that needs the disk.
    pub(super) fn try_prepare(
        &self,
        command: &Command,
        preloaded: &mut Option<Preloaded>,
    ) -> std::result::Result<Result<Prepared>, ColdRead> {
        let prepared =
            self.io.remote.disk.attempt(ReadKind::Write, preloaded.as_mut(), || self.prepare(command));
        prepared.map_err(|miss| ColdRead { miss, dry_run: Some(command.clone()) })
    }

    /// Reads the keys that a command depends on.
    ///
    /// # Errors
    /// The reason for its rejection.
    pub(super) fn prepare(&self, command: &Command) -> Result<Prepared> {
        match command {
            Command::Write(write) => self.outcome(write).map(Prepared::Write),
            Command::LeaseRevoke(id) if !self.lessor.exists(*id) => Err(Error::LeaseNotFound),
            Command::LeaseRevoke(id) => self.attached_keys(*id).map(Prepared::Revocation),
            _ => Ok(Prepared::Nothing),
        }
    }
}
