//! Evaluates lease grants, renewals, revocations and expiries on the home leader, and adds them to batches.
//! The lease table itself is in `machines::lessor`.

use std::time::Duration;

use bytes::Bytes;
use engine::KeyRange;
use engine::batch::{Change, Op};
use tokio::time::Instant;

use super::HomeEvaluator;
use super::batch::Building;
use super::fetches::{Arrival, ExpiryReads};
use super::machines::{Keys, LargeDeletion, LeaseWork};
use crate::leader::cold::ColdRead;
use crate::leader::terms::BATCH_BYTES;
use crate::replica::ReadKind;
use crate::state::Note;
use crate::types::auth::Caller;
use crate::types::request::LeaseGrant;
use crate::types::{Command, Counters, Internal, Response, Result};

/// Maximum number of leases that expire in one batch.
const EXPIRED_MAX: usize = 1000;

/// The way in which an expired lease is revoked.
enum Revocation {
    /// In a transaction that locks these keys in other groups.
    Across(Vec<KeyRange>),
    Large(Keys),
    /// In the current batch, with these keys.
    Batch(Vec<Bytes>),
}

impl HomeEvaluator {
    pub(super) fn lease_time_ms(&self) -> u64 {
        self.io.leadership.lease_time_ms(&self.io.applied)
    }

    /// Updates the lease clock after a batch whose commit latency was `commit`, and delays expiries if that ends an outage.
    pub(super) fn note_commit(&mut self, commit: Duration, now: Instant) {
        if self.io.leadership.note_applied(commit, now) == Some(true) {
            // Clients and followers reconnect and retry meanwhile.
            self.lessor.hold_expiries(now + Duration::from_millis(self.io.config.election_ms));
        }
    }

    pub(super) fn grant_lease(
        &mut self,
        grant: LeaseGrant,
        batch: &Building,
        notes: &mut Vec<Note>,
    ) -> Result<Response> {
        let LeaseGrant { id, ttl_seconds } = self.lessor.grant(grant, batch.lease_time_ms)?;
        notes.push(Note::LeaseGrant { id, ttl_seconds });
        Ok(Response::Lease { id, ttl_seconds })
    }

    /// Renews a lease. Responds with a time to live of 0 if there is no such lease, or its session has ended.
    pub(super) fn renew_lease(&mut self, id: i64, batch: &Building, notes: &mut Vec<Note>) -> Response {
        let Some(ttl_seconds) = self.lessor.renew(id, batch.lease_time_ms) else {
            return Response::Lease { id, ttl_seconds: 0 };
        };
        notes.push(Note::LeaseRenew { id });
        Counters::add(&self.io.counters.leases_renewed, 1);
        Response::Lease { id, ttl_seconds }
    }

    /// Ends a lease and deletes its `keys` in one revision. No change of its attachments may be in flight.
    pub(super) fn revoke_lease(&mut self, id: i64, keys: Vec<Bytes>, batch: &mut Building) {
        let delete = |key| Op { key, old_lease: id, change: Change::Delete };
        let ops: Vec<Op> = keys.into_iter().map(delete).collect();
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
    }

    /// Ends a lease; the caller deletes its keys in the same batch.
    pub(super) fn end_lease(&mut self, id: i64, batch: &mut Building) {
        self.lessor.end(id);
        self.layout.open_leases.close(id);
        batch.encoder.note(&Note::LeaseRevoke { id }.encode());
    }

    /// Whether a command concerns a lease whose revocation is waiting for locks.
    pub(super) fn waits_for_lease_end(&self, command: &Command) -> bool {
        matches!(command, Command::LeaseRevoke(id) | Command::LeaseRenew(id) if self.across.is_revoking(*id))
    }

    pub(super) fn next_lease_work(&mut self) -> LeaseWork {
        if matches!(self.fetches.expiry, ExpiryReads::Preloaded(_))
            && (self.is_expiry_paused() || self.lessor.expired().is_none())
        {
            // They would keep files from being removed.
            self.fetches.expiry = ExpiryReads::None;
        }
        let (io, is_paused) = (&self.io, self.is_expiry_paused());
        let now = || (io.leadership.lease_time_ms(&io.applied), Instant::now());
        let work = self.lessor.next_work(self.batcher.last_proposal(), is_paused, now);
        if let Some(upto_ms) = work.barrier_ms {
            self.inbox.push(Internal::Expire { upto_ms });
        }
        work
    }

    /// Revokes the leases that have expired; if there are none, records lease time.
    pub(super) async fn lease_work(&mut self) -> Result<()> {
        if self.is_expiry_paused() || self.lessor.expired().is_none() {
            return self.propose_even_if_empty(self.new_batch(0)).await;
        }
        let (mut batch, mut preloaded) = (self.new_batch(0), self.fetches.expiry.take_preloaded());
        for _ in 0..EXPIRED_MAX {
            let Some(id) = self.lessor.expired() else { break };
            self.settle_attachments(id, &mut batch).await?;
            if self.across.is_revoking(id) {
                self.lessor.suspend(id);
                continue;
            }
            let revocation = match self
                .io
                .remote
                .disk
                .attempt(ReadKind::Lease, preloaded.as_mut(), || self.revocation_of(id))
            {
                Ok(revocation) => revocation?,
                Err(miss) => {
                    let read = ColdRead { miss, dry_run: Some(Command::LeaseRevoke(id)) };
                    let load = read.load(&self.io.engine, &self.io.config, preloaded);
                    self.fetches.spawn(async { Arrival::Expiry(load.await) });
                    self.fetches.expiry = ExpiryReads::Awaited;
                    break;
                }
            };
            // The next lease starts afresh, so that the preloaded reads do not grow without limit.
            preloaded = None;
            match revocation {
                Revocation::Across(keys) => self.expire_across(id, keys),
                Revocation::Large(keys) => {
                    Counters::add(&self.io.counters.leases_expired, 1);
                    self.propose_and_drain(&mut batch).await?;
                    self.large = Some(LargeDeletion::new(keys, None, None, 0));
                    return Ok(());
                }
                Revocation::Batch(keys) => {
                    Counters::add(&self.io.counters.leases_expired, 1);
                    self.revoke_lease(id, keys, &mut batch);
                }
            }
            if batch.encoder.original_len() >= BATCH_BYTES || batch.keys >= self.io.config.part_keys {
                // However many leases expire together, other requests get a turn in between.
                break;
            }
        }
        self.lessor.resume();
        self.propose(batch).await
    }

    /// Reads the keys of an expired lease, as far as its revocation needs them now.
    fn revocation_of(&self, id: i64) -> Result<Revocation> {
        if let Some(keys) = self.keys_of_revocation(id)? {
            return Ok(Revocation::Across(keys));
        }
        match self.large_deletion_of(&Command::LeaseRevoke(id)) {
            Some(keys) => Ok(Revocation::Large(keys)),
            None => self.attached_keys(id).map(Revocation::Batch),
        }
    }

    /// Starts or queues the revocation of an expired lease that must lock `keys` in other groups.
    fn expire_across(&mut self, id: i64, keys: Vec<KeyRange>) {
        let needed = self.layout.groups_of_revocation(id, &keys);
        if self.lessor.admit(id, needed) {
            Counters::add(&self.io.counters.leases_expired, 1);
            self.start_across(Caller::Member, Command::LeaseRevoke(id), keys, None);
        }
        self.lessor.suspend(id);
    }

    /// Whether lease expiry waits for the disk, for a CORRUPT alarm to be cleared, or for a large deletion. An
    /// expired lease may hold keys that are being deleted.
    fn is_expiry_paused(&self) -> bool {
        self.large.is_some() || self.is_corrupt() || matches!(self.fetches.expiry, ExpiryReads::Awaited)
    }
}
