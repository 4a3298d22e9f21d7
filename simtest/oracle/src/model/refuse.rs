//! The errors that the model returns, with etcd's gRPC codes and messages.

use crate::op::Refusal;

const UNKNOWN: i32 = 2;
const INVALID_ARGUMENT: i32 = 3;
const NOT_FOUND: i32 = 5;
const RESOURCE_EXHAUSTED: i32 = 8;
const FAILED_PRECONDITION: i32 = 9;
const OUT_OF_RANGE: i32 = 11;
const UNIMPLEMENTED: i32 = 12;

fn refusal(code: i32, text: &str) -> Refusal {
    Refusal { code, text: text.to_owned() }
}

/// The request has an empty key.
#[must_use]
pub fn empty_key() -> Refusal {
    refusal(INVALID_ARGUMENT, "etcdserver: key is not provided")
}

/// A put has `ignore_value` or `ignore_lease` but its key does not exist, or a transaction has an empty
/// operation.
#[must_use]
pub fn key_not_found() -> Refusal {
    refusal(INVALID_ARGUMENT, "etcdserver: key not found")
}

/// A put has both `ignore_value` and a value.
#[must_use]
pub fn value_provided() -> Refusal {
    refusal(INVALID_ARGUMENT, "etcdserver: value is provided")
}

/// A put has both `ignore_lease` and a lease.
#[must_use]
pub fn lease_provided() -> Refusal {
    refusal(INVALID_ARGUMENT, "etcdserver: lease is provided")
}

/// A transaction has more than 128 operations.
#[must_use]
pub fn too_many_operations() -> Refusal {
    refusal(INVALID_ARGUMENT, "etcdserver: too many operations in txn request")
}

/// A transaction writes a key twice.
#[must_use]
pub fn duplicate_key() -> Refusal {
    refusal(INVALID_ARGUMENT, "etcdserver: duplicate key given in txn request")
}

/// The sort order or sort target is unknown.
#[must_use]
pub fn invalid_sort_option() -> Refusal {
    refusal(INVALID_ARGUMENT, "etcdserver: invalid sort option")
}

/// The requested revision has been compacted.
#[must_use]
pub fn compacted() -> Refusal {
    refusal(OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted")
}

/// The requested revision is above the current one.
#[must_use]
pub fn future_revision() -> Refusal {
    refusal(OUT_OF_RANGE, "etcdserver: mvcc: required revision is a future revision")
}

/// The requested TTL exceeds the maximum.
#[must_use]
pub fn lease_ttl_too_large() -> Refusal {
    refusal(OUT_OF_RANGE, "etcdserver: too large lease TTL")
}

/// The lease does not exist.
#[must_use]
pub fn lease_not_found() -> Refusal {
    refusal(NOT_FOUND, "etcdserver: requested lease not found")
}

/// A grant specifies an id that is in use.
#[must_use]
pub fn lease_exists() -> Refusal {
    refusal(FAILED_PRECONDITION, "etcdserver: lease already exists")
}

/// A RangeStream request has a custom sort order.
#[must_use]
pub fn stream_sort_order() -> Refusal {
    refusal(UNIMPLEMENTED, "RangeStream does not support custom sort orders")
}

/// A RangeStream request has revision filters.
#[must_use]
pub fn stream_revision_filters() -> Refusal {
    refusal(UNIMPLEMENTED, "RangeStream does not support revision filters")
}

/// The request exceeds the server's size limit.
#[must_use]
pub fn too_large() -> Refusal {
    refusal(INVALID_ARGUMENT, "etcdserver: request is too large")
}

/// The request was shed, or exceeds a rate limit.
#[must_use]
pub fn too_many_requests() -> Refusal {
    refusal(UNKNOWN, "etcdserver: too many requests")
}

/// The request needs space, but the disk is full or the quota is exhausted.
#[must_use]
pub fn no_space() -> Refusal {
    refusal(RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded")
}
