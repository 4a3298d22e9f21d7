//! Connects the store to the metrics that its owner keeps.

use serde::{Deserialize, Serialize};

/// The owner's side of a store's monitoring. Its methods run on the home shard, and must return quickly.
pub trait Monitor: std::fmt::Debug + Send + Sync {
    /// This member has applied the grant of a lease.
    fn lease_granted(&self, ttl_seconds: i64);

    /// This member has applied a compaction, which the leader proposed at the Unix time `time_ms`.
    fn compacted(&self, time_ms: u64);

    /// This member's dates, for `raft::Store::member_states` on any member.
    fn dates(&self) -> MemberDates;

    /// A raft group has replaced its leader in `term`, without a leadership transfer.
    fn elected(&self, group: u32, term: u64);

    /// This member's report for `raft::Store::member_health` on any member; `None` while it shuts down.
    fn health(&self, detail: HealthDetail) -> Option<String>;
}

/// How much a member reports about its health.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthDetail {
    /// What the findings need.
    Findings,
    /// Also what a bug report needs.
    Bundle,
}

/// When a member was backed up, and when its certificates expire, in Unix seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MemberDates {
    /// The end of the last backup or snapshot; `None` if there was none since the member started.
    pub last_backup_seconds: Option<i64>,
    /// The earliest expiry of the member's certificates and trusted CAs; `None` without TLS.
    pub certificate_expiry_seconds: Option<i64>,
}
