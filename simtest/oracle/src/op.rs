//! Requests and responses as plain data, shared by the workload, the client and the model.
//!
//! The names are those of etcd's API. Only the revision of a header is kept, since the history determines
//! none of its other fields. Enums are plain integers where a client may send invalid values.

use std::fmt;

use bytes::Bytes;

/// A version of a key, or its tombstone in a delete event.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct KeyValue {
    /// The key, which is never empty in a stored pair.
    pub key: Bytes,
    /// Revision that created it.
    pub create_revision: i64,
    /// Revision that wrote this version.
    pub mod_revision: i64,
    /// Versions since it was created; 1 for the first.
    pub version: i64,
    /// The value; empty in a tombstone or a `keys_only` response.
    pub value: Bytes,
    /// The id of the attached lease; 0 for none.
    pub lease: i64,
}

/// Like the derived implementation, but truncates long values.
impl fmt::Debug for KeyValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyValue")
            .field("key", &self.key)
            .field("create_revision", &self.create_revision)
            .field("mod_revision", &self.mod_revision)
            .field("version", &self.version)
            .field("value", &Short(&self.value))
            .field("lease", &self.lease)
            .finish()
    }
}

/// Formats only the first bytes of a long value.
struct Short<'a>(&'a Bytes);

impl fmt::Debug for Short<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MOST: usize = 24;
        if self.0.len() <= MOST {
            return self.0.fmt(f);
        }
        write!(f, "{:?} and {} bytes more", self.0.slice(..MOST), self.0.len() - MOST)
    }
}

/// Mirrors etcd's `RangeRequest`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the fields of RangeRequest")]
pub struct Range {
    pub key: Bytes,
    pub range_end: Bytes,
    pub limit: i64,
    pub revision: i64,
    pub sort_order: i32,
    pub sort_target: i32,
    pub serializable: bool,
    pub keys_only: bool,
    pub count_only: bool,
    pub min_mod_revision: i64,
    pub max_mod_revision: i64,
    pub min_create_revision: i64,
    pub max_create_revision: i64,
}

impl Range {
    /// A request for all keys.
    #[must_use]
    pub fn everything() -> Range {
        let all = Bytes::from_static(b"\0");
        Range { key: all.clone(), range_end: all, ..Range::default() }
    }
}

/// Mirrors etcd's `PutRequest`.
#[derive(Clone, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the fields of PutRequest")]
pub struct Put {
    pub key: Bytes,
    pub value: Bytes,
    pub lease: i64,
    pub prev_kv: bool,
    pub ignore_value: bool,
    pub ignore_lease: bool,
}

/// Like the derived implementation, but truncates long values.
impl fmt::Debug for Put {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Put")
            .field("key", &self.key)
            .field("value", &Short(&self.value))
            .field("lease", &self.lease)
            .field("prev_kv", &self.prev_kv)
            .field("ignore_value", &self.ignore_value)
            .field("ignore_lease", &self.ignore_lease)
            .finish()
    }
}

/// Mirrors etcd's `DeleteRangeRequest`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the fields of DeleteRangeRequest")]
pub struct Delete {
    pub key: Bytes,
    pub range_end: Bytes,
    pub prev_kv: bool,
}

/// The right side of a compare.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the arms of Compare.target_union")]
pub enum Operand {
    Version(i64),
    CreateRevision(i64),
    ModRevision(i64),
    Value(Bytes),
    Lease(i64),
}

/// One condition of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compare {
    /// The key, or the first of a range.
    pub key: Bytes,
    /// As in [`Range`]; empty for the key alone.
    pub range_end: Bytes,
    /// 0 equal, 1 greater, 2 less, 3 not equal; any other number holds always.
    pub result: i32,
    /// 0 version, 1 create revision, 2 mod revision, 3 value, 4 lease, or [`Compare::LAST_CHANGE`].
    pub target: i32,
    /// The value to compare with. `None`, or an operand that does not match `target`, counts as 0 or empty.
    pub operand: Option<Operand>,
}

impl Compare {
    /// Keelson's own target: the revision of the last put or deletion in the range. It is defined only with
    /// "less".
    pub const LAST_CHANGE: i32 = 1000;

    /// The revision since which the range must be unchanged, if that is the condition.
    pub(crate) fn since(&self) -> Option<i64> {
        let bound = if let Some(Operand::ModRevision(bound)) = self.operand { bound } else { 0 };
        (self.target == Compare::LAST_CHANGE && self.result == 2 && bound > 0).then(|| bound - 1)
    }
}

/// Mirrors etcd's `TxnRequest`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the fields of TxnRequest")]
pub struct Txn {
    pub compare: Vec<Compare>,
    pub success: Vec<TxnOp>,
    pub failure: Vec<TxnOp>,
}

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the arms of RequestOp")]
pub enum TxnOp {
    Range(Range),
    Put(Put),
    Delete(Delete),
    Txn(Txn),
    /// A `RequestOp` whose oneof is unset.
    Nothing,
}

/// A unary request, or a single request on a streaming RPC.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields of the API's requests")]
pub enum Request {
    Range(Range),
    /// The RangeStream RPC. The client merges its chunks into one response.
    RangeStream(Range),
    Put(Put),
    Delete(Delete),
    Txn(Txn),
    Compact {
        revision: i64,
        physical: bool,
    },
    Grant {
        id: i64,
        ttl: i64,
    },
    Revoke {
        id: i64,
    },
    KeepAlive {
        id: i64,
    },
    TimeToLive {
        id: i64,
        keys: bool,
    },
    Leases,
    /// The HashKV RPC.
    Hash {
        revision: i64,
    },
    Status,
    /// The Alarm RPC, listing alarms of all types.
    Alarms,
    /// The MemberList RPC.
    Members {
        linearizable: bool,
    },
}

/// The response to [`Range`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the fields of RangeResponse")]
pub struct RangeAnswer {
    pub revision: i64,
    pub kvs: Vec<KeyValue>,
    pub more: bool,
    pub count: i64,
    /// Set only by the model, and only if the sort has ties: all pairs before the limit is applied. Pairs of
    /// equal rank may come in any order, because etcd's sort is not stable.
    pub ties: Vec<Tie>,
}

/// A key-value pair and its rank in a sort with ties.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tie {
    /// The number of distinct sort values before this pair's.
    pub rank: usize,
    /// The pair as it would appear in the response.
    pub pair: KeyValue,
}

/// The response to [`Put`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the fields of PutResponse")]
pub struct PutAnswer {
    pub revision: i64,
    pub prev_kv: Option<KeyValue>,
}

/// The response to [`Delete`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the fields of DeleteRangeResponse")]
pub struct DeleteAnswer {
    pub revision: i64,
    pub deleted: i64,
    pub prev_kvs: Vec<KeyValue>,
}

/// The response to [`Txn`]. A nested transaction has an empty header, so its revision is 0.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the fields of TxnResponse")]
pub struct TxnAnswer {
    pub revision: i64,
    pub succeeded: bool,
    pub responses: Vec<OpAnswer>,
}

/// The response to a [`TxnOp`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the arms of ResponseOp")]
pub enum OpAnswer {
    Range(RangeAnswer),
    Put(PutAnswer),
    Delete(DeleteAnswer),
    Txn(TxnAnswer),
    /// A `ResponseOp` whose oneof is unset.
    Nothing,
}

/// The response to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields of the API's responses")]
pub enum Answer {
    /// The response to Range or RangeStream.
    Range(RangeAnswer),
    Put(PutAnswer),
    Delete(DeleteAnswer),
    Txn(TxnAnswer),
    Compact {
        revision: i64,
    },
    Grant {
        revision: i64,
        id: i64,
        ttl: i64,
    },
    Revoke {
        revision: i64,
    },
    KeepAlive {
        revision: i64,
        ttl: i64,
    },
    TimeToLive {
        revision: i64,
        ttl: i64,
        granted_ttl: i64,
        keys: Vec<Bytes>,
    },
    Leases {
        revision: i64,
        ids: Vec<i64>,
    },
    Hash(HashAnswer),
    Status(StatusAnswer),
    /// For each alarm, the member's id and whether its type is NOSPACE.
    Alarms {
        revision: i64,
        alarms: Vec<(u64, bool)>,
    },
    /// The members' ids. Its header has no revision.
    Members {
        ids: Vec<u64>,
    },
}

/// The response to [`Request::Hash`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HashAnswer {
    /// The store's revision.
    pub revision: i64,
    /// CRC-32C over the history.
    pub hash: u32,
    /// The highest revision that the hash covers.
    pub hash_revision: i64,
    /// The compaction revision when the hash was computed; -1 for none.
    pub compacted: i64,
}

/// The fields of the response to [`Request::Status`] that the tests use.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the fields of StatusResponse")]
pub struct StatusAnswer {
    pub revision: i64,
    pub db_size: i64,
    pub db_size_in_use: i64,
    pub leader: u64,
    pub raft_index: u64,
    pub raft_applied_index: u64,
    pub errors: Vec<String>,
}

impl Answer {
    /// The header's revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        match self {
            Answer::Range(answer) => answer.revision,
            Answer::Put(answer) => answer.revision,
            Answer::Delete(answer) => answer.revision,
            Answer::Txn(answer) => answer.revision,
            Answer::Compact { revision }
            | Answer::Grant { revision, .. }
            | Answer::Revoke { revision }
            | Answer::KeepAlive { revision, .. }
            | Answer::TimeToLive { revision, .. }
            | Answer::Leases { revision, .. }
            | Answer::Alarms { revision, .. } => *revision,
            Answer::Hash(answer) => answer.revision,
            Answer::Status(answer) => answer.revision,
            Answer::Members { .. } => 0,
        }
    }
}

/// A gRPC error, from the store or from the transport.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The gRPC status code.
    pub code: i32,
    /// The status's message.
    pub text: String,
}

impl Refusal {
    /// Whether the store definitely rejected the request, so that the error can be checked against the model.
    /// Any other error leaves the outcome unknown.
    #[must_use]
    pub fn is_answer(&self) -> bool {
        let answered = [3, 5, 8, 9, 11, 12];
        // A learner's rejection says nothing about the store's state.
        answered.contains(&self.code) && !self.text.contains("not supported for learner")
    }

    /// Whether it names a replica set that is unavailable. The request has failed, but surely had no effect.
    pub fn names_unavailable_set(&self) -> bool {
        self.text.starts_with("keelson: replica set ") && self.text.contains(" is unavailable")
    }
}

/// A change of one key: what a watch reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Whether the key was deleted; `kv` then has only its key and the revision.
    pub deleted: bool,
    /// The pair as written.
    pub kv: KeyValue,
    /// The previous version, if it was requested and is available.
    pub prev_kv: Option<KeyValue>,
}

/// Mirrors etcd's `WatchCreateRequest`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the fields of WatchCreateRequest")]
pub struct WatchCreate {
    pub key: Bytes,
    pub range_end: Bytes,
    pub start_revision: i64,
    pub progress_notify: bool,
    pub no_put: bool,
    pub no_delete: bool,
    pub prev_kv: bool,
    pub watch_id: i64,
    pub fragment: bool,
}

/// One message to a watch stream.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the arms of WatchRequest")]
pub enum WatchRequest {
    Create(WatchCreate),
    Cancel { watch_id: i64 },
    Progress,
}

/// One message from a watch stream.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the fields of WatchResponse")]
pub struct WatchMessage {
    pub revision: i64,
    pub watch_id: i64,
    pub created: bool,
    pub canceled: bool,
    pub compact_revision: i64,
    pub cancel_reason: String,
    pub fragment: bool,
    pub events: Vec<Event>,
}
