//! The `v3lockpb.Lock` service. The session with the oldest key under the lock's name holds the lock.

use bytes::Bytes;
use raft::request::{At, DeleteRange};

use super::queue::Entrant;
use super::{failed, session};
use crate::api::erased::{Outcome, UnaryCall};
use crate::protocol::error::Refusal;
use crate::protocol::pb::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

pub(in crate::api) async fn lock(call: &mut UnaryCall, request: LockRequest) -> Outcome<LockResponse> {
    let mut endings = call.start_waiting(&request);
    tokio::select! {
        outcome = acquire(call, request) => outcome,
        ending = endings.reached() => Err(ending.into()),
    }
}

async fn acquire(call: &UnaryCall, request: LockRequest) -> Outcome<LockResponse> {
    let store = &call.caller;
    let lease = session(store, request.lease).await?;
    let entered = Entrant::enter(store, &request.name, lease, Bytes::new()).await;
    let entrant = entered.map_err(|error| failed(&error))?;
    let locked = entrant.until_first(store).await.map_err(|error| failed(&error))?;
    let revision = locked.ok_or(Refusal::SessionExpired)?;
    Ok(LockResponse { header: call.header(revision), key: entrant.place.key })
}

pub(in crate::api) async fn unlock(call: &mut UnaryCall, request: UnlockRequest) -> Outcome<UnlockResponse> {
    call.account(&request);
    let store = &call.caller;
    let delete = DeleteRange { key: request.key, ..DeleteRange::default() };
    let At { revision, .. } = store.delete_range(delete).await.map_err(|error| failed(&error))?;
    Ok(UnlockResponse { header: call.header(revision) })
}
