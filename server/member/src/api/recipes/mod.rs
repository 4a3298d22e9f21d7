//! The `v3lockpb.Lock` and `v3electionpb.Election` services, built on keys, leases and watches as a client
//! could build them.
//!
//! Each contender puts the key `NAME/LEASE`, attached to its lease. The owner of the oldest key holds the
//! lock or is the leader. The others wait until all older keys are deleted. If a client dies, its lease
//! expires and deletes its key.
//!
//! READING ORDER: `queue` manages the contenders' keys and waits on them. `lock` and `election` implement the
//! two services. `observe` streams the leaders of an election.
//!
//! There are no permission checks here: each step is a store request with the caller's identity, and is
//! authorized as such.
//!
//! INVARIANT: a cancelled wait leaves no key behind, and no task except the one that deletes the key.

pub(super) mod election;
pub(super) mod lock;
mod observe;
mod queue;

use raft::request::LeaseGrant;
use raft::{Error, Store};
use tonic::Status;

use crate::protocol::error::answer;
use crate::protocol::limits::check_lease_grant;

/// TTL of the lease that the server grants if the client supplies none. It is never renewed.
const OWN_LEASE_SECONDS: i64 = 60;

/// The lease ID for a session: `lease`, or a newly granted lease if that is 0.
async fn session(store: &Store, lease: i64) -> Result<i64, Status> {
    if lease != 0 {
        return Ok(lease);
    }
    check_lease_grant(store)?;
    let grant = LeaseGrant { id: 0, ttl_seconds: OWN_LEASE_SECONDS };
    let granted = store.lease_grant(grant).await.map_err(|error| failed(&error))?;
    Ok(granted.answer.id)
}

/// The status of a failed step. etcd's lock and election services are clients of its other services, and pass
/// on only the error text.
fn failed(error: &Error) -> Status {
    let (_, text) = answer(error);
    Status::unknown(text)
}
