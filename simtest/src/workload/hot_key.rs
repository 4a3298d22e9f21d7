//! One key that all clients write at once, while its range moves.
//!
//! A move without a proper handover shows only if the old and the new owner each evaluate a write of the same key, within a few
//! milliseconds of it. Clients that pause between requests and spread them over many keys hardly ever cause that.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;

use crate::op::{Put, Request};
use crate::workload::chance::value;
use crate::workload::knowledge::Knowledge;

/// How many more puts of [`HotKey::KEY`] the clients are to send, without a pause. Clones share the count.
#[derive(Debug, Clone, Default)]
pub struct HotKey(Arc<AtomicU32>);

impl HotKey {
    /// The most frequent key of the mixed profile, so other requests meet it too.
    pub(crate) const KEY: Bytes = Bytes::from_static(b"a/00");

    pub(crate) fn set_puts(&self, puts: u32) {
        self.0.store(puts, Ordering::Relaxed);
    }

    pub(super) fn has_puts(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    /// The next put, if one is due. It has no lease, so that the key's owner evaluates it.
    pub(super) fn take_put(&self, known: &mut Knowledge) -> Option<Request> {
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |puts| puts.checked_sub(1)).ok()?;
        let value = value(known.number(), 0);
        Some(Request::Put(Put { key: HotKey::KEY, value, prev_kv: true, ..Put::default() }))
    }
}
