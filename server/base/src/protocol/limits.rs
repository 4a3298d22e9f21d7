//! Limits on client requests that etcd does not have. `docs/reference/limits.md` lists them.
//!
//! INVARIANT: limits on stored state are checked where a request is admitted, never when an entry is applied
//! or data is imported. Data that exceeds them still opens, and can be used and deleted.

use raft::space::ROWS_MAX;
use raft::{Store, WatchQuota};
use tonic::{Code, Status};

/// Maximum nesting depth of transactions: as deep as etcd accepts with its default `--max-txn-ops`.
pub const TXN_DEPTH_MAX: usize = 128;
/// Maximum length of the name of a new user or role.
const NAME_BYTES_MAX: usize = 4096;
/// Maximum number of leases in a cluster.
const LEASES_MAX: usize = 1_000_000;
/// Maximum number of watches on one gRPC stream.
const STREAM_WATCHES_MAX: usize = 500_000;
/// Maximum number of watches on all streams of one connection.
const CONNECTION_WATCHES_MAX: usize = 1_000_000;
/// Maximum bytes of a prefix whose space is measured: every row of the response repeats it.
const USAGE_PREFIX_BYTES_MAX: usize = 1024;

/// A limit that a request exceeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Exceeded {
    #[error("keelson: txn request is nested more than {TXN_DEPTH_MAX} levels deep; flatten it")]
    TxnDepth,
    #[error("keelson: {kind} name is too long: {bytes} bytes, the limit is {NAME_BYTES_MAX}")]
    Name { kind: &'static str, bytes: usize },
    #[error("keelson: too many leases: the limit is {LEASES_MAX}; revoke some, or share leases among keys")]
    Leases,
    #[error("keelson: too many rows requested: {0}, the limit is {ROWS_MAX}")]
    Rows(u32),
    #[error("keelson: prefix is too long: {0} bytes, the limit is {USAGE_PREFIX_BYTES_MAX}")]
    UsagePrefix(usize),
}

impl From<Exceeded> for Status {
    fn from(exceeded: Exceeded) -> Status {
        let code = match exceeded {
            Exceeded::TxnDepth | Exceeded::Name { .. } | Exceeded::Rows(_) | Exceeded::UsagePrefix(_) => {
                Code::InvalidArgument
            }
            Exceeded::Leases => Code::ResourceExhausted,
        };
        Status::new(code, exceeded.to_string())
    }
}

/// Checks the name of a new user or role; `kind` says which.
///
/// # Errors
/// [`Exceeded::Name`].
pub fn check_name(kind: &'static str, name: &str) -> Result<(), Exceeded> {
    if name.len() > NAME_BYTES_MAX { Err(Exceeded::Name { kind, bytes: name.len() }) } else { Ok(()) }
}

/// Checks that another lease may be granted. Grants that this member has not applied yet are not counted.
///
/// # Errors
/// [`Exceeded::Leases`].
pub fn check_lease_grant(store: &Store) -> Result<(), Exceeded> {
    if store.lease_count() >= LEASES_MAX { Err(Exceeded::Leases) } else { Ok(()) }
}

/// Checks the number of rows that a `keelsonpb.Space` request specifies.
///
/// # Errors
/// [`Exceeded::Rows`].
pub fn check_rows(rows: u32) -> Result<(), Exceeded> {
    if rows as usize > ROWS_MAX { Err(Exceeded::Rows(rows)) } else { Ok(()) }
}

/// Checks a prefix whose space is to be measured.
///
/// # Errors
/// [`Exceeded::UsagePrefix`].
pub fn check_usage_prefix(prefix: &[u8]) -> Result<(), Exceeded> {
    if prefix.len() > USAGE_PREFIX_BYTES_MAX { Err(Exceeded::UsagePrefix(prefix.len())) } else { Ok(()) }
}

/// The watch quota of a new connection.
pub fn watch_quota() -> WatchQuota {
    WatchQuota::new(STREAM_WATCHES_MAX, CONNECTION_WATCHES_MAX)
}
