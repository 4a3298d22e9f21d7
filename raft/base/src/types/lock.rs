//! Defines the ID of a cross-group transaction, and the lock that a raft group holds on keys for it.

use engine::KeyRange;
use serde::{Deserialize, Serialize};

/// Identifies a cross-group transaction by its home leader's fence and a sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct TxnId {
    pub term: u64,
    pub generation: u32,
    pub number: u64,
}

/// The key ranges that a group locks for a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    pub txn: TxnId,
    #[serde(with = "super::interval::list")]
    pub keys: Vec<KeyRange>,
}
