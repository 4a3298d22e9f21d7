//! What the store is told when it opens. It reads no flag, file or variable itself.

use std::sync::Arc;

use super::identity::Identity;
use crate::types::request::Member;
use crate::types::{Budget, Dialer};

/// Which changes of members are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberRules {
    /// Refuse what could lose the majority: etcd's `--strict-reconfig-check`.
    pub strict: bool,
    /// Learners that there may be.
    pub learners_max: usize,
}

impl Default for MemberRules {
    /// etcd's.
    fn default() -> Self {
        MemberRules { strict: true, learners_max: 1 }
    }
}

/// Settings of one member's store.
#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// Who this member is, and in which cluster.
    pub identity: Identity,
    /// This member, as it publishes itself.
    pub member: Member,
    /// How it reaches the others.
    pub dialer: Dialer,
    /// What keeps people from losing the cluster when members come and go.
    pub member_rules: MemberRules,
    /// Go on as the only member, whoever else there was: they are lost, or never come back. What this member has is all that
    /// is left, also what was not acknowledged. Not for a store that has only just begun.
    pub forces_new_cluster: bool,
    /// Interval of the leader's heartbeats, milliseconds.
    pub heartbeat_ms: u64,
    /// etcd's election timeout, milliseconds.
    pub election_ms: u64,
    /// Most operations in a list of a transaction.
    pub max_txn_ops: usize,
    /// Largest request, bytes of keys and values.
    pub max_request_bytes: usize,
    /// Keys that one entry of the log deletes at most, if they are named by a range or a lease: a larger deletion goes in
    /// parts, and writes of other keys between them.
    pub part_keys: usize,
    /// Space that keys may use before the NOSPACE alarm, bytes; 0 and below: no quota.
    pub quota_bytes: i64,
    /// Bytes of the log kept only for members that are away; one that lacks more gets a copy of another's store when it comes
    /// back. With several raft groups it takes effect from cluster version 3.
    pub kept_log_bytes: u64,
    /// Whether the NOSPACE alarm ends by itself once there is space again; etcd's stays until it is disarmed.
    pub clears_alarms: bool,
    /// Interval of the progress notes that a watch asked for at its creation, milliseconds.
    pub progress_interval_ms: u64,
    /// Interval of the leader's comparisons of what members have, milliseconds; 0: never.
    pub compare_ms: u64,
    /// The calendar, milliseconds since 1970. Nothing is decided by it but when a login ends.
    pub wall_clock: fn() -> u64,
    /// Memory for answers that clients are slow to read.
    pub answers: Arc<Budget>,
    /// Seed of every choice by chance: election timeouts, lease ids, jitter.
    pub seed: u64,
}

impl StoreConfig {
    /// How long a request may take in a cluster, milliseconds: etcd's 5 s and two election timeouts.
    pub(crate) fn request_ms(&self) -> u64 {
        self.election_ms.saturating_mul(2).saturating_add(5000)
    }

    /// Original bytes of the rows in a response that is built in memory: what etcd could store under the same quota and send in one gRPC
    /// message, but at least what a transaction that writes may read.
    pub(crate) fn response_bytes_max(&self) -> usize {
        let quota = usize::try_from(self.quota_bytes).ok().filter(|quota| *quota > 0);
        quota.unwrap_or(usize::MAX).clamp(64 << 20, 2 << 30)
    }

    /// The shortest time to live that a lease gets, seconds: one and a half election timeouts, as in etcd.
    #[must_use]
    pub fn min_lease_ttl_seconds(&self) -> i64 {
        let ms = self.election_ms.saturating_mul(3) / 2;
        i64::try_from(ms.div_ceil(1000)).unwrap_or(i64::MAX)
    }
}
