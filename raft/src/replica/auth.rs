//! The state as all shards of a member read it.
//!
//! INVARIANT: it is never older than the keys that can be read. So who looks at keys first and asks here then, is not shown
//! what it may see no longer.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{RwLock, RwLockReadGuard};

use crate::state::Auth;

/// See the module's text.
#[derive(Debug)]
pub(crate) struct Published {
    /// Looked at by every call.
    enabled: AtomicBool,
    auth: RwLock<Auth>,
}

impl Published {
    pub(crate) fn new(auth: Auth) -> Self {
        Published { enabled: AtomicBool::new(auth.is_enabled()), auth: RwLock::new(auth) }
    }

    pub(crate) fn set(&self, auth: Auth) {
        let mut published = self.auth.write();
        self.enabled.store(auth.is_enabled(), Ordering::Release);
        *published = auth;
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.enabled.load(Ordering::Acquire)
    }

    /// To be held for a decision, not longer.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Auth> {
        self.auth.read()
    }
}
