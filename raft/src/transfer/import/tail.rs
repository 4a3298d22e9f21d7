//! Replays the end of the source's log during an import: the requests that it had committed but not yet
//! applied.
//!
//! They are evaluated in order, with the functions that a leader uses for client requests. A request that
//! would have failed in the source fails here too, and has no effect: for example on a missing lease, a
//! failed compare or a missing permission.
//!
//! Authorization follows etcd's rule, which is stricter than Keelson's: any change of users or roles
//! invalidates earlier credentials, except in checks for the root role.

use std::collections::BTreeSet;

use bytes::Bytes;
use engine::KeyRange;
use engine::batch::{Change, Op};

use super::Import;
use crate::eval::{Changed, Context, EngineView, Layered, Overlay, Permit, View, attached_keys, evaluate};
use crate::read::{GrantedLease, PastChange, next_rows, past_change};
use crate::state::{Auth, Leases, Note, TTL_SECONDS_MAX};
use crate::transfer::loader::LOAD_BYTES;
use crate::types::auth::{Access, AuthChange, Caller};
use crate::types::request::{DeleteRange, LeaseGrant, Put, Txn};
use crate::types::{Error, Result, Write};

/// A request from the source store's log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it")]
pub enum LoggedRequest {
    Put(Put),
    DeleteRange(DeleteRange),
    /// A transaction. It must not contain an operation of unknown kind.
    Txn(Txn),
    Compact(i64),
    /// A lease grant. It must have a lease ID.
    LeaseGrant(LeaseGrant),
    LeaseRevoke(i64),
    /// A checkpoint of a lease's remaining TTL.
    LeaseLeft {
        id: i64,
        left_seconds: i64,
    },
    Auth(AuthChange),
}

/// The user that sent a logged request; ignored while authentication is off.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Asker {
    /// The user's name, empty if it has none.
    pub name: String,
    /// The auth revision at which the user authenticated; 0 if it did not.
    pub revision: u64,
}

/// An import whose keys are loaded, and which now replays the requests that the source had committed but not
/// applied.
///
/// INVARIANT: `revision`, `compacted`, `leases` and `auth` are what the home state will hold once the batch
/// that is being made is applied; `overlay` has the changes of that batch.
pub struct ImportTail {
    import: Import,
    overlay: Overlay,
    revision: i64,
    compacted: i64,
    leases: BTreeSet<i64>,
    auth: Auth,
    /// Whether the batch attaches keys to leases, or detaches them.
    attaches: bool,
}

impl Import {
    /// Ends the import of keys, and starts the replay of logged requests.
    ///
    /// # Errors
    /// [`Error::Storage`]; [`Error::SetChange`] for a founder of several replica sets, which lacks the keys
    /// to evaluate them.
    pub fn into_tail(mut self) -> Result<ImportTail> {
        if self.is_divided() {
            return Err(Error::SetChange(
                "logged requests cannot be imported into several replica sets".to_owned(),
            ));
        }
        self.end_changes()?;
        let home = &self.stored.home;
        Ok(ImportTail {
            overlay: Overlay::default(),
            revision: home.revision,
            compacted: home.compacted,
            leases: home.leases.iter().map(|(id, _)| id).collect(),
            auth: home.auth.clone(),
            attaches: false,
            import: self,
        })
    }
}

impl ImportTail {
    /// Applies the next request as the source store would have. Returns `false` if the source would have
    /// rejected it.
    ///
    /// # Errors
    /// [`Error::Storage`], [`Error::NoSpace`].
    pub fn apply(&mut self, asker: &Asker, request: LoggedRequest) -> Result<bool> {
        let done = match request {
            LoggedRequest::Put(put) => self.write(asker, &Write::Put(put)),
            LoggedRequest::DeleteRange(delete) => self.write(asker, &Write::DeleteRange(delete)),
            LoggedRequest::Txn(txn) => self.write(asker, &Write::Txn(txn)),
            LoggedRequest::Compact(revision) => self.compact(revision),
            LoggedRequest::LeaseGrant(grant) => self.grant(grant),
            LoggedRequest::LeaseRevoke(id) => self.revoke(asker, id),
            LoggedRequest::LeaseLeft { id, left_seconds } => self.keep(id, left_seconds),
            LoggedRequest::Auth(change) => self.change_auth(asker, &change),
        };
        match done {
            Ok(()) if self.import.batch.original_len() >= LOAD_BYTES => self.settle().map(|()| true),
            Ok(()) => Ok(true),
            // Here `NoSpace` can only come from the disk, not from a quota.
            Err(error @ (Error::Storage(_) | Error::Malformed(_) | Error::NoSpace)) => Err(error),
            Err(_) => Ok(false),
        }
    }

    /// The number of leases.
    #[must_use]
    pub fn leases(&self) -> usize {
        self.leases.len()
    }

    /// Replaces all leases with `leases`.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn set_leases(&mut self, leases: &[GrantedLease]) -> Result<()> {
        self.settle()?;
        self.import.stored.home.leases = Leases::default();
        for lease in leases {
            self.import.stored.home.leases.start_with(lease.id, lease.ttl_seconds, lease.left_seconds);
        }
        self.leases = leases.iter().map(|lease| lease.id).collect();
        Ok(())
    }

    /// Reads the whole history, oldest change first, as [`crate::HistoryRead`] returns it. `begin` receives
    /// the compaction revision (-1 if there was none) and whether any key exists, and returns the callback
    /// for each change.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn history<F: FnMut(PastChange)>(&mut self, begin: impl FnOnce(i64, bool) -> F) -> Result<()> {
        self.settle()?;
        let view = EngineView::latest(&self.import.engine);
        let all = KeyRange { start: Bytes::new(), end: None };
        let mut each = begin(self.compacted, view.count(&all, self.revision)? > 0);
        let mut pages = self.import.engine.history_pages(self.revision)?;
        while let Some(rows) = next_rows(&self.import.engine, &mut pages)? {
            for row in rows {
                each(past_change(&self.import.engine, row)?);
            }
        }
        Ok(())
    }

    /// Ends the replay of requests, and returns an import that accepts changes from the next revision on.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn into_import(mut self) -> Result<Import> {
        self.settle()?;
        self.import.revision = self.revision;
        Ok(self.import)
    }

    /// Applies the pending batch, and completes the store; see [`Import::finish`].
    ///
    /// # Errors
    /// As [`Import::finish`].
    pub fn finish(mut self, options: super::FinishOptions) -> Result<i64> {
        self.settle()?;
        self.import.finish(options)
    }

    fn write(&mut self, asker: &Asker, write: &Write) -> Result<()> {
        if self.auth.is_enabled() {
            let caller = self.caller(asker);
            self.permit(&caller)?.write(write)?;
        }
        let below = EngineView::latest(&self.import.engine);
        let view = Layered::new(&below, &self.overlay, self.revision);
        let lease_exists = |id| self.leases.contains(&id);
        let context = Context {
            compacted: self.compacted,
            lease_exists: &lease_exists,
            holds_up: false,
            response_bytes_max: usize::MAX,
        };
        let outcome = evaluate(&view, write, &context)?;
        drop(below);
        if outcome.ops.is_empty() {
            return Ok(());
        }
        self.revision += 1;
        self.import.encode(&outcome.ops);
        for (op, Changed { row, .. }) in outcome.ops.into_iter().zip(outcome.rows) {
            self.attaches |= row.as_ref().map_or(0, |row| row.lease) != op.old_lease;
            self.overlay.put(&op.key, self.revision, row);
        }
        Ok(())
    }

    fn compact(&mut self, revision: i64) -> Result<()> {
        if revision <= self.compacted {
            return Err(Error::Compacted);
        }
        if revision > self.revision {
            return Err(Error::FutureRevision);
        }
        self.compacted = revision;
        self.import.batch.note(&Note::Compact(revision).encode());
        Ok(())
    }

    fn grant(&mut self, grant: LeaseGrant) -> Result<()> {
        let LeaseGrant { id, ttl_seconds } = grant;
        if id == 0 {
            return Err(Error::LeaseNotFound);
        }
        if ttl_seconds > TTL_SECONDS_MAX {
            return Err(Error::LeaseTtlTooLarge);
        }
        if !self.leases.insert(id) {
            return Err(Error::LeaseExists);
        }
        self.import.batch.note(&Note::LeaseGrant { id, ttl_seconds }.encode());
        Ok(())
    }

    /// Ends a lease and deletes its keys in one revision.
    fn revoke(&mut self, asker: &Asker, id: i64) -> Result<()> {
        if self.auth.check_root(&self.as_root(asker)).is_err() {
            let caller = self.caller(asker);
            self.permit(&caller)?.lease(Access::Write, id)?;
        }
        if !self.leases.remove(&id) {
            return Err(Error::LeaseNotFound);
        }
        if self.attaches {
            self.settle()?;
        }
        let keys = attached_keys(&self.import.engine, id)?;
        self.import.batch.note(&Note::LeaseRevoke { id }.encode());
        if keys.is_empty() {
            return Ok(());
        }
        self.revision += 1;
        let ops: Vec<Op> =
            keys.into_iter().map(|key| Op { key, old_lease: id, change: Change::Delete }).collect();
        self.import.batch.txn(&ops);
        ops.iter().for_each(|op| self.overlay.put(&op.key, self.revision, None));
        self.attaches = true;
        Ok(())
    }

    fn keep(&mut self, id: i64, left_seconds: i64) -> Result<()> {
        // The lease may have been granted in this batch.
        self.settle()?;
        let leases = &mut self.import.stored.home.leases;
        if let Some(ttl_seconds) = leases.get(id).map(|lease| lease.ttl_seconds)
            && left_seconds > 0
        {
            leases.start_with(id, ttl_seconds, left_seconds);
        }
        Ok(())
    }

    fn change_auth(&mut self, asker: &Asker, change: &AuthChange) -> Result<()> {
        self.auth.check_root(&self.as_root(asker))?;
        if self.auth.apply(change)? {
            self.import.batch.note(&Note::Auth(change.clone()).encode());
        }
        Ok(())
    }

    /// The caller whose permissions apply to a logged key request. An outdated auth revision makes the
    /// credentials invalid.
    fn caller(&self, asker: &Asker) -> Caller {
        match asker.revision {
            0 => Caller::Nobody,
            revision if revision < self.auth.status().revision => Caller::Impostor,
            _ => self.auth.caller(asker.name.clone()),
        }
    }

    /// The caller whose permissions apply to a logged root-only request. For these etcd checks only the user
    /// name, not the auth revision.
    fn as_root(&self, asker: &Asker) -> Caller {
        if asker.name.is_empty() { Caller::Nobody } else { self.auth.caller(asker.name.clone()) }
    }

    /// The permission checker for `caller`. Attached keys are read from the engine, so pending attachments
    /// are applied first.
    fn permit<'a>(&'a mut self, caller: &'a Caller) -> Result<Permit<'a>> {
        if self.attaches {
            self.settle()?;
        }
        Ok(Permit { auth: &self.auth, caller, engine: &self.import.engine })
    }

    /// Writes and applies the batch.
    fn settle(&mut self) -> Result<()> {
        self.import.end_batch()?;
        self.overlay.clear();
        self.attaches = false;
        let revision = self.import.stored.home.revision;
        assert_eq!(revision, self.revision, "the batch took other revisions than it was made for");
        Ok(())
    }
}
