//! Exports the time of this member's last backup as a metric. The value resets to 0 when the process
//! restarts, so alerts take the maximum over time and over all members.

use prometheus::{IntGauge, Registry};

use super::gauges;
use crate::util::clock;

/// The time of this member's last backup of each kind.
#[derive(Debug, Clone)]
pub(crate) struct LastBackup {
    /// When `keelson backup` last reported a stored backup.
    pub(crate) incremental: Timestamp,
    /// When a snapshot was last sent completely.
    pub(crate) snapshot: Timestamp,
}

/// A gauge of seconds since 1970.
#[derive(Debug, Clone)]
pub(crate) struct Timestamp(IntGauge);

impl LastBackup {
    pub(super) fn new(registry: &Registry) -> LastBackup {
        let family = gauges(
            registry,
            "keelson_last_backup_timestamp_seconds",
            "When the last backup of this member ended, by keelson backup (incremental) or the Snapshot call (snapshot). 0 if there was none since the process started.",
            &["kind"],
        );
        let [incremental, snapshot] =
            ["incremental", "snapshot"].map(|kind| Timestamp(family.with_label_values(&[kind])));
        LastBackup { incremental, snapshot }
    }

    /// The time of the last backup of either kind, if there was one.
    pub(super) fn newest(&self) -> Option<i64> {
        Some(self.incremental.0.get().max(self.snapshot.0.get())).filter(|seconds| *seconds != 0)
    }
}

impl Timestamp {
    pub(crate) fn set_to_now(&self) {
        self.0.set(clock::since_epoch().as_secs().cast_signed());
    }
}
