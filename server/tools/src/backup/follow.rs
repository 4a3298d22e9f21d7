//! `keelson backup --follow`: keeps a location seconds behind the cluster.
//!
//! A *follower* does two things side by side. One thread takes ordinary backups. The other, the `copier`, stores
//! the new entries of the cluster's log every two seconds as one *increment*. A restore replays the increments
//! on the backup before them, so it gets the cluster's own keys, times, leases, users and policies. After each
//! backup the increments are folded: deleted if it has their revisions, or else merged into one file.
//!
//! A checkpoint every two seconds would need no new format. But each one flushes a table and ends a segment on
//! the member, and a compaction between two of them would still leave a gap.
//!
//! * `reader` gets the log from the members, and `metrics` reports.
//! * `catalogue::increment` is the format, and `catalogue::tails` attaches increments to backups.
//!
//! INVARIANTS
//! * **After a kill at any point**, every file in the location is complete or ends in `.part`, and an increment
//!   needs no entry: it counts once it has its name. A merged increment is durable before its parts are removed,
//!   and a backup before the increments that it replaces. What is left over overlaps, which a replay allows. So the
//!   location has all that it had at the last increment, and the next follower resumes there.
//! * **One writer.** A follower holds the lock that every backup takes: `flock` on a directory, which ends with
//!   the process, or a `LOCK-` object in S3, which ends four minutes after its last refresh. A second follower
//!   waits for it, and reads the location only then. An increment that a deposed follower still completes is
//!   committed log under its true name, so it does no harm; entries and removals check the lock first.
//! * **No gap.** An increment names the raft index that it follows and the one that it ends with, and a replay
//!   takes only consecutive entries. The log is copied, not watched, so a compaction does not touch it, and the
//!   members retain it for the follower, within limits. If none has it any more, the follower takes a new backup.
//!   The revisions between the two are then a gap that anybody can compute from the location.
//! * **Nothing lost unnoticed.** Between backups, the follower checks that the files on which it builds are still
//!   there. If not, it opens the location again, and takes a backup. It does not read them: `keelson check` does.
//! * **One history.** The log is copied only up to a position that a quorum has confirmed, from a cluster whose
//!   ID, store IDs and forks are those of the location's newest backup, and from a member that has the very entry
//!   at which the location ends. Anything else needs a new backup first, which is admitted or rejected as any
//!   other. A backup that does not continue the location's log starts a new *chain*, and takes no increment of
//!   another.

mod copier;
mod metrics;
mod reader;

use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use tokio::time::Instant;

use super::BackupError;
use super::catalogue::Catalogue;
use super::entry::Backup;
use super::keys::Recipients;
use crate::client::{ClientError, ClientOptions};
use copier::Copier;
use metrics::Metrics;

/// How often the log is copied. It leaves time to find another member within five seconds.
const INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a backup. It doubles with each urgent one in a row, so that a follower
/// which cannot keep up makes no more checkpoints than one that can.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The pause after a backup that failed because the cluster was unavailable.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// How a cluster is followed.
pub(crate) struct FollowOptions<'a> {
    pub(crate) location: &'a Path,
    pub(crate) cluster: &'a ClientOptions,
    /// The public keys to encrypt the increments to.
    pub(crate) recipients: Option<Recipients>,
    /// The rate limit for copying the log, in bytes per second.
    pub(crate) rate: Option<u64>,
    /// The time between two backups, while the cluster changes.
    pub(crate) backup_interval: Duration,
    /// Where `/metrics` is served, without TLS.
    pub(crate) metrics_listener: Option<std::net::TcpListener>,
    /// Receives each warning.
    pub(crate) warn: &'a (dyn Fn(&str) + Sync),
}

/// Why a backup has failed.
#[derive(Debug)]
pub(crate) struct NotSaved {
    pub(crate) reason: String,
    /// Whether the cluster was unavailable or busy, and the location is unaffected.
    pub(crate) is_transient: bool,
}

impl From<BackupError> for NotSaved {
    fn from(error: BackupError) -> NotSaved {
        // A member serves another backup, or the checkpoints of the replica sets did not fit together.
        let is_transient = matches!(&error, BackupError::Store(ClientError::Refused(status))
            if matches!(status.code(), tonic::Code::FailedPrecondition | tonic::Code::Aborted));
        NotSaved { reason: error.to_string(), is_transient }
    }
}

/// Takes one backup with [`SaveOptions::follows`](super::SaveOptions::follows), and prunes.
type Save<'a> = dyn FnMut(&mut Catalogue) -> Result<(), NotSaved> + Send + 'a;

/// Follows a cluster until the process ends. Returns only if its first backup fails for another reason than an
/// unavailable cluster, such as wrong flags, or a cluster that does not belong in the location.
pub(crate) fn follow(mut options: FollowOptions<'_>, save: &mut Save<'_>) -> String {
    let metrics = match Metrics::start(options.metrics_listener.take()) {
        Ok(metrics) => metrics,
        Err(error) => return format!("cannot serve metrics: {error}"),
    };
    let mut schedule = Schedule::new(options.backup_interval);
    let (mut last_warning, mut has_waited) = (String::new(), false);
    loop {
        let opened = Instant::now();
        let (reason, is_fatal) = match Catalogue::open(options.location) {
            Ok(catalogue) => (run(catalogue, &options, &metrics, &mut schedule, save), !schedule.has_saved),
            Err(error) if error.is_locked() => {
                if !std::mem::replace(&mut has_waited, true) {
                    (options.warn)(&format!("{error}; waiting to take over"));
                }
                std::thread::sleep(INTERVAL);
                continue;
            }
            // A location that was found locked is the right one, and has an outage.
            Err(error) => (error.to_string(), !schedule.has_saved && !has_waited),
        };
        if is_fatal {
            return reason;
        }
        metrics.errors.with_label_values(&["backup"]).inc();
        if reason != last_warning {
            (options.warn)(&format!(
                "{reason}. Retrying; stop this follower before you run another backup there"
            ));
        }
        last_warning = reason;
        // Meanwhile the location is neither locked nor followed.
        std::thread::sleep(INTERVAL.saturating_sub(opened.elapsed()));
    }
}

/// Follows while `catalogue` is known to match the location. Returns why it may not any more.
fn run(
    mut catalogue: Catalogue,
    options: &FollowOptions<'_>,
    metrics: &Metrics,
    schedule: &mut Schedule,
    save: &mut Save<'_>,
) -> String {
    let prepared = catalogue.check_kind(options.recipients.is_some());
    if let Err(error) = prepared.and_then(|()| catalogue.remove_leftovers()) {
        return error.to_string();
    }
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return error.to_string(),
    };
    let mut copier = runtime.block_on(async { Copier::new(&catalogue, options, metrics) });
    let (order, orders) = mpsc::channel::<()>();
    let (report, mut reports) = tokio::sync::mpsc::unbounded_channel();
    let take_backups = move || {
        for () in orders {
            _ = report.send(save_and_fold(&mut catalogue, save, metrics));
        }
    };
    // Owns `order`, so that the other thread ends with it.
    let copy = async move {
        let (mut is_saving, mut next_copy) = (false, Instant::now());
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(next_copy) => next_copy = Instant::now() + copier.step().await,
                saved = reports.recv() => {
                    is_saving = false;
                    schedule.finish(saved.as_ref().and_then(|it| it.as_ref().err()));
                    match saved {
                        Some(Ok(backup)) => next_copy = copier.rebase(backup).unwrap_or(next_copy),
                        Some(Err(NotSaved { reason, is_transient: true })) => {
                            metrics.errors.with_label_values(&["backup"]).inc();
                            (options.warn)(&format!("{reason}; retrying"));
                        }
                        Some(Err(NotSaved { reason, .. })) => return reason,
                        None => return "the thread that takes backups has ended".to_owned(),
                    }
                }
            }
            if !is_saving
                && !schedule.is_owed
                && let Err(error) = copier.check_location()
            {
                schedule.is_owed = true;
                return error.to_string();
            }
            if !is_saving && schedule.begin(copier.need()) {
                copier.begin_backup();
                is_saving = order.send(()).is_ok();
            }
        }
    };
    std::thread::scope(|scope| {
        match std::thread::Builder::new().name("keelson-backup".to_owned()).spawn_scoped(scope, take_backups)
        {
            Ok(_) => runtime.block_on(copy),
            Err(error) => error.to_string(),
        }
    })
}

/// Takes a backup, and folds the increments. Returns the newest backup.
fn save_and_fold(
    catalogue: &mut Catalogue,
    save: &mut Save<'_>,
    metrics: &Metrics,
) -> Result<Backup, NotSaved> {
    catalogue.refresh()?;
    save(catalogue)?;
    catalogue.fold()?;
    metrics.gaps.set(catalogue.gaps().len() as i64);
    Ok(catalogue.newest()?.clone())
}

/// How soon the copier wants a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    /// It would have nothing new.
    None,
    /// When the interval has passed.
    InTurn,
    /// Now, since the increments would slow a restore down.
    Early,
    /// Now, since the copy may not go on without one.
    Urgent,
}

/// Decides when the next backup begins.
struct Schedule {
    interval: Duration,
    /// When the last one began.
    begun: Instant,
    /// No backup begins before this.
    paused_until: Instant,
    pause: Duration,
    /// Whether this process has stored a backup.
    has_saved: bool,
    /// Whether one is due in any case: the first, or the retry of one that failed.
    is_owed: bool,
}

impl Schedule {
    fn new(interval: Duration) -> Schedule {
        let now = Instant::now();
        Schedule {
            interval,
            begun: now,
            paused_until: now,
            pause: PAUSE_MIN,
            has_saved: false,
            is_owed: true,
        }
    }

    /// Whether a backup begins now.
    fn begin(&mut self, need: Need) -> bool {
        let (elapsed, need) = (self.begun.elapsed(), if self.is_owed { Need::Urgent } else { need });
        if Instant::now() < self.paused_until
            || need == Need::None
            || need == Need::InTurn && elapsed < self.interval
        {
            return false;
        }
        if need != Need::Urgent || elapsed >= self.interval.saturating_mul(2) {
            self.pause = PAUSE_MIN;
        }
        self.begun = Instant::now();
        true
    }

    fn finish(&mut self, failure: Option<&NotSaved>) {
        self.is_owed = failure.is_some();
        self.has_saved |= failure.is_none();
        let pause = match failure {
            Some(NotSaved { is_transient: true, .. }) => RETRY_PAUSE,
            _ => {
                let doubled = self.pause.saturating_mul(2).min(self.interval);
                std::mem::replace(&mut self.pause, doubled)
            }
        };
        self.paused_until = Instant::now() + pause;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn backups_out_of_turn_slow_down_and_an_idle_cluster_gets_none() {
        for (need, want, why) in [
            (Need::None, 1, "an idle cluster has only the first"),
            (Need::InTurn, 15, "one every four minutes"),
            (Need::Urgent, 22, "a follower that never keeps up takes few more"),
        ] {
            let (mut schedule, mut count) = (Schedule::new(Duration::from_secs(240)), 0);
            for _ in 0..3600 {
                if schedule.begin(need) {
                    count += 1;
                    schedule.finish(None);
                }
                tokio::time::advance(Duration::from_secs(1)).await;
            }
            assert_eq!(count, want, "{why}");
        }
    }
}
