//! The limits beyond which a rule reports a finding. A test holds the chart's alerts to those that they share.

use std::time::Duration;

/// A member lags if it lacks a revision that another member had this long ago. It exceeds the 2 s within
/// which the reports of one view are made.
pub const LAG: Duration = Duration::from_secs(3);
/// How long a log write may take before the member is stalled. A stalled disk blocks writes, but not reads.
pub const DISK_WAIT: Duration = Duration::from_secs(5);
/// How long a learner that has caught up may run without being promoted.
pub(super) const LEARNER: Duration = Duration::from_secs(60);
/// This many elections within [`ELECTION_WINDOW`] are frequent.
pub(super) const ELECTIONS: usize = 6;
pub const ELECTION_WINDOW: Duration = Duration::from_secs(15 * 60);

/// The window in which syncs and rejections are counted.
pub const RECENT: Duration = Duration::from_secs(60);
/// Syncs are slow if this quantile of them exceeds [`SLOW_SYNC`], and at least [`SLOW_SYNCS_MIN`] do.
pub(super) const SYNC_QUANTILE: f64 = 0.99;
pub const SLOW_SYNC: Duration = Duration::from_millis(500);
pub(super) const SLOW_SYNCS_MIN: u64 = 3;
/// How long corruption is reported after it was found.
pub const CORRUPTION_WINDOW: Duration = Duration::from_secs(3600);

/// The share of a quota or a disk beyond which it is nearly full.
pub(super) const FULL: f64 = 0.9;
/// History is excessive if it is most of a database that takes this share of the quota, and nothing has
/// compacted for [`COMPACTION_AGE`].
pub(super) const HISTORY: f64 = 0.25;
pub(super) const COMPACTION_AGE: Duration = Duration::from_secs(3600);
/// The scale for a member without a quota: the default quota.
pub(super) const NO_QUOTA_BYTES: f64 = (2u64 << 30) as f64;

/// A watcher lags if it is this many revisions behind, and more than those of the last [`LAG`].
pub(super) const WATCHER_REVISIONS: u64 = 1000;

/// The remaining validity of a certificate that is a warning, and the one that is critical.
pub(super) const EXPIRY_WARNING: Duration = Duration::from_secs(14 * 86_400);
pub(super) const EXPIRY_CRITICAL: Duration = Duration::from_secs(2 * 86_400);
/// How far a member's clock may be from the median, as in etcd.
pub(super) const CLOCK_OFFSET: Duration = Duration::from_secs(1);
pub(super) const BACKUP_AGE: Duration = Duration::from_secs(26 * 3600);
pub(super) const STANDBY_LAG: Duration = Duration::from_secs(30);
/// How long a move between replica sets may take for one slice.
pub(super) const MOVE_IDLE: Duration = Duration::from_secs(5 * 60);
