//! Holds the authentication state (users, roles and permissions), published to all shards of a member.
//!
//! INVARIANT: it is never older than the readable keys. So a request that reads keys first and checks
//! permissions afterwards never returns data under a permission that was already revoked.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{RwLock, RwLockReadGuard};

use crate::state::Auth;

/// The authentication state, shared by all shards.
#[derive(Debug)]
pub struct Published {
    /// Whether authentication is enabled. It is an atomic because every request reads it.
    enabled: AtomicBool,
    auth: RwLock<Auth>,
}

impl Published {
    pub fn new(auth: Auth) -> Self {
        Published { enabled: AtomicBool::new(auth.is_enabled()), auth: RwLock::new(auth) }
    }

    pub fn set(&self, auth: Auth) {
        let mut published = self.auth.write();
        self.enabled.store(auth.is_enabled(), Ordering::Release);
        *published = auth;
    }

    pub fn is_enabled(&self) -> bool {
        self.enabled.load(Ordering::Acquire)
    }

    /// Locks the auth state for reading. Hold the guard for one check only.
    pub fn read(&self) -> RwLockReadGuard<'_, Auth> {
        self.auth.read()
    }
}
