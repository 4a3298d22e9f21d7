//! Section Features: checks, watch progress, and what etcd tries out.

use crate::config::gates::FeatureGates;
use crate::values::{GoDuration, Signed, Whole};

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Features")]
pub(crate) struct FeatureFlags {
    /// Feature gates, as comma-separated NAME=true|false pairs: AllAlpha, AllBeta, CompactHashCheck, FastLeaseKeepAlive,
    /// InitialCorruptCheck, LeaseCheckpoint, LeaseCheckpointPersist, PriorityRequest, SetMemberLocalAddr,
    /// StopGRPCServiceOnDefrag, TxnModeWriteWithSharedBuffer.
    #[arg(long, default_value = "")]
    pub(crate) feature_gates: FeatureGates,
    /// Interval between consistency checks across members. 0 uses --compare-interval.
    #[arg(long, default_value = "0s")]
    pub(crate) corrupt_check_time: GoDuration,
    /// Interval between the leader's checks of compaction hashes. Must be greater than 0.
    #[arg(long, default_value = "1m")]
    pub(crate) compact_hash_check_time: GoDuration,
    /// Maximum number of revisions that etcd deletes in one compaction batch.
    #[arg(long, default_value = "1000")]
    pub(crate) compaction_batch_limit: Signed,
    /// Pause between etcd's compaction batches.
    #[arg(long, default_value = "10ms")]
    pub(crate) compaction_sleep_interval: GoDuration,
    /// Interval between progress notifications to idle watches that request them. At least 100ms; 0 means 10m.
    #[arg(long, default_value = "10m")]
    pub(crate) watch_progress_notify_interval: GoDuration,
    /// Interval between downgrade status checks.
    #[arg(long, default_value = "5s")]
    pub(crate) downgrade_check_time: GoDuration,
    /// Minimum reclaimable space, in megabytes, for etcd to defragment at startup.
    #[arg(long, default_value = "0")]
    pub(crate) bootstrap_defrag_threshold_megabytes: Whole,
    /// Number of raft entries that etcd keeps in memory for slow followers.
    #[arg(long, default_value = "5000")]
    pub(crate) snapshot_catchup_entries: Whole,
}
