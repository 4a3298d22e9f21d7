//! Holds the authentication state (users, roles and permissions), published to all shards of a member.
//!
//! INVARIANT: it is never older than the readable keys. So a request that reads keys first and checks
//! permissions afterwards never returns data under a permission that was already revoked.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;

use crate::state::Auth;

/// The authentication state, shared by all shards.
#[derive(Debug)]
pub struct Published {
    /// Whether authentication is enabled. It is an atomic because every request reads it.
    enabled: AtomicBool,
    auth: RwLock<Auth>,
    /// Counts the changes that may have ended a permission, from 1. Logins do not count.
    generation: AtomicU64,
    changed: Notify,
}

impl Published {
    pub fn new(auth: Auth) -> Self {
        let enabled = auth.is_enabled().into();
        Published { enabled, auth: RwLock::new(auth), generation: 1.into(), changed: Notify::new() }
    }

    pub fn set(&self, auth: Auth) {
        let mut published = self.auth.write();
        self.enabled.store(auth.is_enabled(), Ordering::Release);
        if published.status() != auth.status() {
            self.generation.fetch_add(1, Ordering::AcqRel);
            self.changed.notify_one();
        }
        *published = auth;
    }

    /// Rises whenever a permission may have ended. A later [`Published::read`] is at least as new.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Waits until the generation rises. Only one task may wait.
    pub async fn until_changed(&self) {
        self.changed.notified().await;
    }

    pub fn is_enabled(&self) -> bool {
        self.enabled.load(Ordering::Acquire)
    }

    /// Locks the auth state for reading. Hold the guard for one check only.
    pub fn read(&self) -> RwLockReadGuard<'_, Auth> {
        self.auth.read()
    }
}
