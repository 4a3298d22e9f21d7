//! Updates the metrics of applied work that the store does not count itself, and gives the store this
//! member's dates and health, which any member can request.

use std::sync::{Arc, Weak};

use prometheus::{Histogram, IntGauge};
use raft::{HealthDetail, MemberDates, Monitor};

use super::backups::LastBackup;
use super::health::Reporter;
use crate::tls::Tls;

/// The store owns this, so it must not hold the registry, whose collectors hold the store.
#[derive(Debug)]
pub(super) struct StoreMonitor {
    pub(super) lease_ttls: Histogram,
    pub(super) compaction_last: IntGauge,
    pub(super) last_backup: LastBackup,
    pub(super) tls: Vec<Arc<Tls>>,
    pub(super) reporter: Weak<Reporter>,
}

impl Monitor for StoreMonitor {
    fn lease_granted(&self, ttl_seconds: i64) {
        self.lease_ttls.observe(ttl_seconds as f64);
    }

    fn compacted(&self, time_ms: u64) {
        self.compaction_last.set((time_ms / 1000).cast_signed());
    }

    fn elected(&self, group: u32, term: u64) {
        if let Some(reporter) = self.reporter.upgrade() {
            reporter.note_election(group, term);
        }
    }

    fn health(&self, detail: HealthDetail) -> Option<String> {
        Some(serde_json::to_string(&self.reporter.upgrade()?.report(detail)).expect("plain data"))
    }

    fn dates(&self) -> MemberDates {
        let expiries = self.tls.iter().flat_map(|tls| tls.expiries());
        MemberDates {
            last_backup_seconds: self.last_backup.newest(),
            certificate_expiry_seconds: expiries.map(|(_, seconds)| seconds).min(),
        }
    }
}
