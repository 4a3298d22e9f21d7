//! Exports the time of this member's last backup as a metric, and keeps it in the file `LAST-BACKUP` for the next
//! start. A lost file only makes the backup look older, so it is neither verified nor repaired.

use std::sync::Arc;

use engine::disk::Disk;
use prometheus::{IntGauge, Registry};
use raft::sealed_json;
use tokio::sync::{Notify, oneshot};

use super::gauges;
use crate::util::clock;

/// Has the times of the last incremental backup and of the last snapshot.
const FILE: &str = "LAST-BACKUP";

/// The time of this member's last backup of each kind.
#[derive(Debug, Clone)]
pub(crate) struct LastBackup {
    /// When `keelson backup` last reported a stored backup.
    pub(crate) incremental: Timestamp,
    /// When a snapshot was last sent completely.
    pub(crate) snapshot: Timestamp,
}

/// A gauge of seconds since 1970, and the signal that it has changed.
#[derive(Debug, Clone)]
pub(crate) struct Timestamp(IntGauge, Arc<Notify>);

impl LastBackup {
    pub(super) fn new(registry: &Registry) -> LastBackup {
        let family = gauges(
            registry,
            "keelson_last_backup_timestamp_seconds",
            "When the last backup of this member ended, by keelson backup (incremental) or the Snapshot call (snapshot). 0 if there was none.",
            &["kind"],
        );
        let changed = Arc::default();
        let [incremental, snapshot] = ["incremental", "snapshot"]
            .map(|kind| Timestamp(family.with_label_values(&[kind]), Arc::clone(&changed)));
        LastBackup { incremental, snapshot }
    }

    /// Loads the times from the data directory `disk`. Returns the task that stores each change until the sender
    /// of `ended` is dropped. It blocks on the disk.
    pub(crate) fn keep_in(
        &self,
        disk: Arc<dyn Disk>,
        mut ended: oneshot::Receiver<()>,
    ) -> impl Future<Output = ()> + Send + use<> {
        let (gauges, changed) =
            ([self.incremental.0.clone(), self.snapshot.0.clone()], Arc::clone(&self.snapshot.1));
        let stored: [i64; 2] = sealed_json::load(&*disk, FILE).ok().flatten().unwrap_or_default();
        gauges.iter().zip(stored).for_each(|(gauge, seconds)| gauge.set(seconds.max(gauge.get())));
        async move {
            loop {
                tokio::select! {
                    biased;
                    () = changed.notified() => {}
                    _ = &mut ended => return,
                }
                if let Err(error) = sealed_json::store(&*disk, FILE, &gauges.each_ref().map(IntGauge::get)) {
                    tracing::warn!(%error, "failed to record the time of a backup");
                }
            }
        }
    }

    /// The time of the last backup of either kind, if there was one.
    pub(super) fn newest(&self) -> Option<i64> {
        Some(self.incremental.0.get().max(self.snapshot.0.get())).filter(|seconds| *seconds != 0)
    }
}

impl Timestamp {
    pub(crate) fn set_to_now(&self) {
        self.0.set(clock::since_epoch().as_secs().cast_signed());
        self.1.notify_one();
    }
}
