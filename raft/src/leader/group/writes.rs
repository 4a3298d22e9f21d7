//! Evaluates one write in a group other than home.
//!
//! The group handles only writes that change keys. A write that would change nothing, or fails, goes back to
//! the member that received it, to be served as a read. A write goes to the home group if it deletes many
//! keys, or names a lease that this group may not use yet (see `state::groups::openings`).

use std::time::Duration;

use engine::Preloaded;
use tokio::time::Instant;

use super::GroupEvaluator;
use crate::admission::{Profile, is_first_class};
use crate::eval::{
    Context, EngineView, Outcome, Permit, Row, Touched, View as _, deletes_many, evaluate, first_attached,
};
use crate::leader::admission::{Demand, Fill};
use crate::leader::cold::ColdRead;
use crate::replica::{Miss, ReadKind};
use crate::state::{BEFORE, is_single};
use crate::types::auth::Caller;
use crate::types::policy::Policy;
use crate::types::{Command, Error, Response, Result, Write};

/// Bytes of batches that may wait for their revisions. Beyond that, writes are rejected without effect.
const BACKLOG_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The outcome of a write that is not rejected.
pub(super) enum Verdict {
    /// These changes go into the log; the response follows once they have a revision.
    Propose(Outcome),
    /// The router must serve the write as a read ([`Response::Nothing`]), or send it to the home leader
    /// ([`Response::Home`]).
    Redirect(Response),
    /// The write reads or changes a key of a lease that is being revoked, and must wait.
    Frozen,
    /// The write needs the disk, and is parked.
    Cold(ColdRead),
}

impl GroupEvaluator {
    /// Checks and evaluates a write, and decides what to do with it.
    ///
    /// # Errors
    /// Those of admission; [`Error::NoLeader`] if the router is to retry.
    pub(super) fn evaluate(
        &mut self,
        caller: &Caller,
        write: &Write,
        touched: &Touched,
        fill: Fill,
        preloaded: &mut Option<Preloaded>,
    ) -> Result<Verdict> {
        let (as_read, at_home) =
            (Ok(Verdict::Redirect(Response::Nothing)), Ok(Verdict::Redirect(Response::Home)));
        if !self.owns(touched) {
            // The sender's ranges are older or newer than this member's.
            return Err(Error::NoLeader);
        }
        // A deposed leader may not know of a new permission. The sender confirms leadership before it rejects
        // the write.
        match self.attempt(preloaded, || self.is_authorized(caller, write)) {
            Ok(true) => {}
            Ok(false) => return as_read,
            Err(miss) => return Ok(Verdict::Cold(ColdRead { miss, dry_run: None })),
        }
        let cold = |miss| Ok(Verdict::Cold(ColdRead { miss, dry_run: Some(Command::Write(write.clone())) }));
        if touched.needs_home || !self.has_history(touched) || !self.may_attach(caller, &touched.leases) {
            return at_home;
        }
        match self.attempt(preloaded, || self.is_frozen(touched)) {
            Ok(Ok(false)) => {}
            Ok(Ok(true)) => return Ok(Verdict::Frozen),
            Ok(Err(Error::Compacted)) => return Err(Error::NoLeader),
            Ok(Err(error)) => return Err(error),
            Err(miss) => return cold(miss),
        }
        // Only the home leader knows whether a revision that this member lacks is in the future.
        if touched.required_revision > self.io.engine.revision() {
            return at_home;
        }
        self.admit(caller, write, fill)?;
        let outcome = match self.attempt(preloaded, || self.outcome(write)) {
            Ok(Some(Ok(outcome))) => outcome,
            // The read reports the error.
            Ok(Some(Err(_))) => return as_read,
            Ok(None) => return at_home,
            Err(miss) => return cold(miss),
        };
        if outcome.ops.is_empty() {
            as_read
        } else {
            if self.io.usage.is_active() {
                let applied_seq = self.io.progress.numbered.borrow().0.order.seq;
                self.quotas.admit(&self.io.usage, |_| None, &outcome, applied_seq, self.order.seq + 1)?;
            }
            Ok(Verdict::Propose(outcome))
        }
    }

    fn attempt<T>(
        &self,
        preloaded: &mut Option<Preloaded>,
        read: impl FnOnce() -> T,
    ) -> std::result::Result<T, Miss> {
        self.io.disk.attempt(ReadKind::Write, preloaded.as_mut(), read)
    }

    /// Evaluates a write on the newest state, without any effect. `None` if it is a large deletion.
    fn outcome(&self, write: &Write) -> Option<Result<Outcome>> {
        let applied = EngineView::latest(&self.io.engine);
        let view = self.pending.over(&applied);
        // A lease that is open and not locked exists.
        let context = Context {
            compacted: self.visible.compacted,
            lease_exists: &|_| true,
            holds_up: true,
            response_bytes_max: self.io.config.response_bytes_max(),
        };
        (!deletes_many(&view, write, self.io.config.part_keys)).then(|| evaluate(&view, write, &context))
    }

    /// Whether a touched key is attached to one of `frozen_leases`. Ownership must be checked first, since keys
    /// that are moving here may not be in the index yet.
    fn is_frozen(&self, touched: &Touched) -> Result<bool> {
        if self.frozen_leases.is_empty() {
            return Ok(false);
        }
        let applied = EngineView::latest(&self.io.engine);
        let is_frozen = |row: &Row| self.frozen_leases.contains(&row.lease);
        for keys in &touched.keys {
            if is_single(keys) {
                if self.pending.over(&applied).get(&keys.start, BEFORE)?.as_ref().is_some_and(is_frozen) {
                    return Ok(true);
                }
                continue;
            }
            if self.pending.rows(keys).flatten().any(is_frozen) {
                return Ok(true);
            }
            for lease in &self.frozen_leases {
                if !first_attached(&self.io.engine, *lease, keys, applied.revision(), 1)?.is_empty() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn owns(&self, touched: &Touched) -> bool {
        let ranges = self.io.applied.ranges();
        touched.keys.iter().all(|keys| ranges.owner_of(keys) == Some(self.group.id()))
    }

    /// Whether this replica set has held the touched keys ever since revision `touched.since`. A move between
    /// sets does not copy history.
    fn has_history(&self, touched: &Touched) -> bool {
        let Some(since) = touched.since else { return true };
        // It is published after the ranges, so it may lack the move that brought the keys here.
        let placement = self.io.applied.placement();
        touched.keys.iter().all(|keys| {
            placement.ranges.owner_of(keys) == Some(self.group.id())
                && placement.holders_since(keys, since).iter().all(|set| *set == placement.own_set)
        })
    }

    /// Whether this group may attach the caller's keys to `leases` without the home leader. A user other than
    /// root needs permission for all keys of the lease, and this member may not have applied those of other
    /// groups.
    fn may_attach(&self, caller: &Caller, leases: &[i64]) -> bool {
        let (applied, auth) = (&self.io.applied, self.io.applied.auth());
        leases.is_empty()
            || applied.are_open(leases, self.group.id())
                && (!auth.is_enabled() || auth.read().check_root(caller).is_ok())
    }

    fn is_authorized(&self, caller: &Caller, write: &Write) -> bool {
        let auth = self.io.applied.auth();
        !auth.is_enabled()
            || (Permit { auth: &auth.read(), caller, engine: &self.io.engine }).write(write).is_ok()
    }

    fn admit(&mut self, caller: &Caller, write: &Write, fill: Fill) -> Result<()> {
        let (alarms, decides_alone) = (&self.visible.alarms, self.group.standing().decides_alone);
        let is_first = |policy: &Policy| is_first_class(policy, &Profile::of_write(write), caller);
        let decision =
            self.io.admission.check(Demand::of_write(write), is_first, alarms, fill, decides_alone);
        if let Some(shortage) = decision.shortage {
            let interval = Duration::from_millis(self.io.config.election_ms);
            if self.reported_shortage.is_none_or(|at| at.elapsed() >= interval) {
                self.reported_shortage = Some(Instant::now());
                shortage.log();
                self.io.to_home.send(Command::Short(self.group.member()));
            }
            // Only the home leader can raise the alarm. The retry then finds it raised, so no client sees the
            // error before the alarm.
            if decision.result.is_err() {
                return Err(Error::NoLeader);
            }
        }
        decision.result?;
        if self.backlog_bytes > BACKLOG_BYTES_MAX { Err(Error::TooManyRequests) } else { Ok(()) }
    }
}
