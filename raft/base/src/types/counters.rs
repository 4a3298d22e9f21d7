//! Defines the counters behind the store's metrics.

use std::sync::atomic::{AtomicU64, Ordering};

/// The counters that are reported as `raft::Metrics`.
#[derive(Debug, Default)]
pub struct Counters {
    pub proposals_applied: AtomicU64,
    pub proposals_pending: AtomicU64,
    pub proposals_failed: AtomicU64,
    pub leader_changes: AtomicU64,
    pub puts: AtomicU64,
    pub deletes: AtomicU64,
    pub ranges: AtomicU64,
    pub txns: AtomicU64,
    pub events: AtomicU64,
    pub watchers: AtomicU64,
    pub watch_streams: AtomicU64,
    pub slow_watchers: AtomicU64,
    pub leases_granted: AtomicU64,
    pub leases_revoked: AtomicU64,
    pub leases_renewed: AtomicU64,
    pub leases_expired: AtomicU64,
    pub peer_refusals: AtomicU64,
    pub mended: AtomicU64,
    pub members_differ: AtomicU64,
    pub across_decided: AtomicU64,
    pub across_lost: AtomicU64,
    pub superseded: parking_lot::Mutex<super::superseded::Superseded>,
    pub monitor: std::sync::OnceLock<Box<dyn super::Monitor>>,
}

impl Counters {
    pub fn add(counter: &AtomicU64, n: u64) {
        counter.fetch_add(n, Ordering::Relaxed);
    }
}
