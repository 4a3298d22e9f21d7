//! The settings that a store is opened with. The store itself reads no flag, configuration file or environment
//! variable.

use std::sync::Arc;
use std::time::Duration;

use super::identity::{Identity, Origin};
use crate::types::request::Member;
use crate::types::{Budget, Dialer};

/// The rules by which membership changes are rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberRules {
    /// Reject changes that could lose the quorum: etcd's `--strict-reconfig-check`.
    pub strict: bool,
    /// Maximum number of learners.
    pub learners_max: usize,
}

impl Default for MemberRules {
    /// etcd's defaults.
    fn default() -> Self {
        MemberRules { strict: true, learners_max: 1 }
    }
}

/// Settings of one member's store.
#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// The IDs of this member, its store and its cluster.
    pub identity: Identity,
    /// This member, as it publishes itself.
    pub member: Member,
    /// Opens connections to peers.
    pub dialer: Dialer,
    /// How the member compresses the values that it replicates, once the cluster version allows.
    pub compression: engine::CompressionOptions,
    /// The checks that keep membership changes from losing the quorum.
    pub member_rules: MemberRules,
    /// Continue as the only member, because the others are permanently lost. This member's data, including
    /// unacknowledged writes, becomes the cluster's. Not for a newly created store.
    pub forces_new_cluster: bool,
    /// Interval of the leader's heartbeats, milliseconds.
    pub heartbeat_ms: u64,
    /// etcd's election timeout, milliseconds.
    pub election_ms: u64,
    /// Maximum number of operations in each list of a transaction.
    pub max_txn_ops: usize,
    /// Largest request, bytes of keys and values.
    pub max_request_bytes: usize,
    /// Maximum number of keys that one log entry deletes for a range or a lease. A larger deletion is split into parts,
    /// with writes of other keys between them.
    pub part_keys: usize,
    /// Maximum number of changes that one step of a lagging watcher reads from the index. With 0, all read the log.
    pub narrow_changes_max: usize,
    /// Space that keys may use before the NOSPACE alarm, bytes; 0 and below: no quota.
    pub quota_bytes: i64,
    /// Bytes of log retained only for unavailable members. A member that lacks more installs a snapshot when it
    /// returns.
    pub kept_log_bytes: u64,
    /// Whether the NOSPACE alarm clears automatically once there is space again; etcd's stays until it is disarmed.
    pub clears_alarms: bool,
    /// Interval of the periodic progress notifications for watches that request them, in milliseconds.
    pub progress_interval_ms: u64,
    /// Interval at which the leader compares the members' data hashes, in milliseconds; 0 disables it.
    pub compare_ms: u64,
    /// The wall clock, in Unix milliseconds. It decides only when a session expires, and for how long a
    /// recovered member polls its former peers.
    pub wall_clock: fn() -> u64,
    /// The memory budget for responses that clients are slow to read.
    pub answers: Arc<Budget>,
    /// The seed for all randomness: election timeouts, lease IDs, jitter.
    pub seed: u64,
}

impl StoreConfig {
    /// Settings for tests and benchmarks: `member` founds a cluster alone, with etcd's timeouts and request
    /// limits, no quota, a stopped wall clock and a fixed seed.
    pub fn alone(cluster_id: u64, member: Member) -> StoreConfig {
        StoreConfig {
            identity: Identity::new(Origin::alone(cluster_id, member.clone()), 1),
            member,
            dialer: Dialer::nobody(),
            compression: Default::default(),
            member_rules: MemberRules::default(),
            forces_new_cluster: false,
            heartbeat_ms: 100,
            election_ms: 1000,
            max_txn_ops: 128,
            max_request_bytes: 1_572_864,
            part_keys: 4,
            narrow_changes_max: 4,
            quota_bytes: 0,
            kept_log_bytes: 1 << 30,
            clears_alarms: true,
            wall_clock: || 0,
            progress_interval_ms: 600_000,
            compare_ms: 0,
            answers: Budget::new(1 << 20),
            seed: 1,
        }
    }

    /// The shortest time to live that a lease gets, seconds: one and a half election timeouts, as in etcd.
    #[must_use]
    pub fn min_lease_ttl_seconds(&self) -> i64 {
        let ms = self.election_ms.saturating_mul(3) / 2;
        i64::try_from(ms.div_ceil(1000)).unwrap_or(i64::MAX)
    }

    /// The request timeout: 5 s plus two election timeouts, as in etcd.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_millis(self.request_ms())
    }

    /// The request timeout in milliseconds.
    pub fn request_ms(&self) -> u64 {
        self.election_ms.saturating_mul(2).saturating_add(5000)
    }

    /// Maximum uncompressed bytes of the rows in a response that is built in memory: as much as etcd could store under
    /// the same quota and send in one gRPC message, but at least as much as a write transaction may read.
    pub fn response_bytes_max(&self) -> usize {
        let quota = usize::try_from(self.quota_bytes).ok().filter(|quota| *quota > 0);
        quota.unwrap_or(usize::MAX).clamp(64 << 20, 2 << 30)
    }
}
