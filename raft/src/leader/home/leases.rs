//! Leases: grant, renewal, revocation and expiry.

use std::time::Duration;

use engine::batch::{Change, Op};
use rand::Rng as _;
use tokio::time::Instant;

use super::HomeEvaluator;
use super::batch::Building;
use super::large::LargeDeletion;
use crate::leader::terms::BATCH_BYTES;
use crate::state::{Leases, Note, TTL_SECONDS_MAX};
use crate::types::auth::Caller;
use crate::types::request::LeaseGrant;
use crate::types::{Command, Counters, Error, Response, Result};

/// Leases that expire in one batch at most.
const EXPIRED_MAX: usize = 1000;
/// While there are leases, lease time is recorded at least this often: a crash loses at most so much of it.
const LEASE_TIME_EVERY: Duration = Duration::from_secs(1);

impl HomeEvaluator {
    pub(super) fn lease_time_ms(&self) -> u64 {
        self.io.leadership.lease_time_ms(&self.io.applied)
    }

    pub(super) fn grant_lease(
        &mut self,
        grant: LeaseGrant,
        batch: &Building,
        notes: &mut Vec<Note>,
    ) -> Result<Response> {
        if grant.ttl_seconds > TTL_SECONDS_MAX {
            return Err(Error::LeaseTtlTooLarge);
        }
        let mut id = grant.id;
        while id == 0 || (grant.id == 0 && self.leases.get(id).is_some()) {
            id = self.random.random_range(1..=i64::MAX);
        }
        if self.leases.get(id).is_some() {
            return Err(Error::LeaseExists);
        }
        let ttl_seconds = grant.ttl_seconds.max(self.io.config.min_lease_ttl_seconds());
        self.leases.start(id, ttl_seconds, batch.lease_time_ms);
        notes.push(Note::LeaseGrant { id, ttl_seconds });
        Counters::add(&self.io.counters.leases_granted, 1);
        Ok(Response::Lease { id, ttl_seconds })
    }

    /// Responds with a time to live of 0 if there is no such lease.
    pub(super) fn renew_lease(&mut self, id: i64, batch: &Building, notes: &mut Vec<Note>) -> Response {
        let Some(ttl_seconds) = self.leases.get(id).map(|lease| lease.ttl_seconds) else {
            return Response::Lease { id, ttl_seconds: 0 };
        };
        self.leases.renew(id, batch.lease_time_ms);
        notes.push(Note::LeaseRenew { id });
        Counters::add(&self.io.counters.leases_renewed, 1);
        Response::Lease { id, ttl_seconds }
    }

    /// Ends a lease and deletes its keys in one revision. No change of its attachments may be in flight.
    pub(super) fn revoke_lease(&mut self, id: i64, batch: &mut Building) -> Result<()> {
        if self.leases.get(id).is_none() {
            return Err(Error::LeaseNotFound);
        }
        let delete = |key| Op { key, old_lease: id, change: Change::Delete };
        let ops: Vec<Op> = self.attached_keys(id)?.into_iter().map(delete).collect();
        self.end_lease(id, batch);
        if !ops.is_empty() {
            self.revision += 1;
            batch.encoder.txn(&ops);
            batch.attaches.insert(id);
            for op in ops {
                self.overlay.put(&op.key, self.revision, None);
                batch.keys += 1;
            }
        }
        Ok(())
    }

    /// Ends a lease; the caller deletes its keys in the same batch.
    pub(super) fn end_lease(&mut self, id: i64, batch: &mut Building) {
        self.leases.end(id);
        self.open_leases.close(id);
        batch.encoder.note(&Note::LeaseRevoke { id }.encode());
        Counters::add(&self.io.counters.leases_revoked, 1);
    }

    /// Whether a command concerns a lease whose revocation is waiting for locks.
    pub(super) fn waits_for_lease_end(&self, command: &Command) -> bool {
        matches!(command, Command::LeaseRevoke(id) | Command::LeaseRenew(id) if self.across.is_revoking(*id))
    }

    /// When the first lease expires, or lease time must be recorded.
    pub(super) fn next_lease_work(&self) -> Option<Instant> {
        let (deadline_ms, _) = self.leases.next_deadline()?;
        let left = Duration::from_millis(deadline_ms.saturating_sub(self.lease_time_ms()));
        let record = self.last_proposal + LEASE_TIME_EVERY;
        if self.is_expiry_paused() {
            return Some(record);
        }
        // A lease may outlive the range of `Instant`.
        Some(Instant::now().checked_add(left).map_or(record, |expires| record.min(expires)))
    }

    /// Revokes the leases that have expired; if there are none, records lease time.
    pub(super) async fn lease_work(&mut self) -> Result<()> {
        let now = self.lease_time_ms();
        let expired = |leases: &Leases| {
            leases.next_deadline().filter(|(deadline_ms, _)| *deadline_ms <= now).map(|(_, id)| id)
        };
        if self.is_expiry_paused() || expired(&self.leases).is_none() {
            return self.propose_even_if_empty(self.new_batch(0)).await;
        }
        // A leader that was cut off or paused must not revoke a lease that its successor keeps alive.
        if !self.io.leadership.leads_alone() {
            // Batches in flight may still commit.
            self.group.confirm().await.map_err(|_| Error::LeaderChanged)?;
        }
        let mut batch = self.new_batch(0);
        for _ in 0..EXPIRED_MAX {
            let Some(id) = expired(&self.leases) else { break };
            self.settle_attachments(id, &mut batch).await?;
            if self.expire_across(id)? {
                continue;
            }
            Counters::add(&self.io.counters.leases_expired, 1);
            if let Some(keys) = self.large_deletion_of(&Command::LeaseRevoke(id)) {
                self.propose_and_drain(&mut batch).await?;
                self.large = Some(LargeDeletion::new(keys, None, None, 0));
                return Ok(());
            }
            self.revoke_lease(id, &mut batch)?;
            if batch.encoder.original_len() >= BATCH_BYTES || batch.keys >= self.io.config.part_keys {
                // However many leases expire together, other requests get a turn in between.
                break;
            }
        }
        self.expiry.resume(&mut self.leases);
        self.propose(batch).await
    }

    /// Starts or queues the revocation of an expired lease that concerns other groups. Returns `false` if it concerns none.
    fn expire_across(&mut self, id: i64) -> Result<bool> {
        if !self.across.is_revoking(id) {
            let Some(keys) = self.keys_of_revocation(id)? else { return Ok(false) };
            let needed = self.groups_of_revocation(id, &keys);
            if self.expiry.admit(id, needed) {
                Counters::add(&self.io.counters.leases_expired, 1);
                self.start_across(Caller::Member, Command::LeaseRevoke(id), keys, None);
            }
        }
        self.leases.suspend(id);
        Ok(true)
    }

    /// An expired lease may hold keys that are being deleted, so it waits.
    fn is_expiry_paused(&self) -> bool {
        self.large.is_some()
    }
}
