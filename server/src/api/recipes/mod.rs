//! `v3lockpb.Lock` and `v3electionpb.Election`: recipes on keys, leases and watches, which a client could follow by itself.
//!
//! Whoever wants what a name stands for puts a key `NAME/LEASE` on its lease. The oldest key has it: it holds the lock, or
//! leads. The others wait until every key that is older is gone. A lease that runs out takes its key along, so whoever dies
//! makes room.
//!
//! READING ORDER: `queue`: the keys under a name, and waiting for one's turn; `lock`, `election`: the services; `observe`:
//! who leads, from now on.
//!
//! WHAT IT DOES NOT KNOW: who may do it. Each step is a call of the caller's, and is checked as such.
//!
//! INVARIANT: who gives up waiting leaves no key behind, and no task but the one that deletes it.

mod election;
mod lock;
mod observe;
mod queue;

use raft::request::LeaseGrant;
use raft::{Error, Store};
use tonic::Status;

use crate::protocol::error::answer;
use crate::protocol::limits::check_lease_grant;

pub(crate) use election::ElectionApi;
pub(crate) use lock::LockApi;

/// Seconds that a lease has which the server makes for who brings none. Nobody renews it.
const OWN_LEASE_SECONDS: i64 = 60;

/// The lease of a session: the caller's, or a new one for 0.
async fn session(store: &Store, lease: i64) -> Result<i64, Status> {
    if lease != 0 {
        return Ok(lease);
    }
    check_lease_grant(store)?;
    let grant = LeaseGrant { id: 0, ttl_seconds: OWN_LEASE_SECONDS };
    let granted = store.lease_grant(grant).await.map_err(|error| failed(&error))?;
    Ok(granted.answer.id)
}

/// Why a step failed, as clients hear of it: etcd's services are clients of the others, and pass on the text alone.
fn failed(error: &Error) -> Status {
    let (_, text) = answer(error);
    Status::unknown(text)
}
