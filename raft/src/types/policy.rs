//! The admission policy: the classes of requests, their weights, rate limits, and quotas by prefix. It is one
//! replicated setting.
//!
//! Its JSON form is what operators write and what the log holds. Every field is optional; one that is left
//! out has its default.

pub use raft_base::types::policy::{
    CONDITIONS_MAX, Class, Client, Keys, Kubernetes, Method, POLICY_BYTES_MAX, Policy, QUOTAS_MAX, Quota,
    QuotaUsage, RULES_MAX, RateLimit, Rule, WEIGHT_MAX, Weights,
};

/// Upper bounds of [`ClassStats::waits`], microseconds.
pub const WAIT_BUCKETS_US: [u64; 8] = [1_000, 4_000, 16_000, 64_000, 256_000, 1_000_000, 4_000_000, u64::MAX];

/// One member's admission statistics for a class, since it started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClassStats {
    /// The class that these statistics describe.
    pub class: Class,
    /// Number of requests that were admitted.
    pub served: u64,
    /// Number of requests that were shed because their queue was full, or they had waited too long.
    pub shed: u64,
    /// Number of requests that a rate limit rejected.
    pub rate_limited: u64,
    /// Number of requests that did not fit into the memory budget. A request that was too large to be
    /// received counts under [`Class::Default`].
    pub memory_limited: u64,
    /// Number of writes, and of steps of long reads, that are waiting now.
    pub waiting: u64,
    /// Histogram of wait times: each delayed request counts in the first of [`WAIT_BUCKETS_US`] that its wait
    /// did not exceed.
    pub waits: [u64; WAIT_BUCKETS_US.len()],
    /// The total wait time of all delayed requests, in microseconds.
    pub waited_us: u64,
}
