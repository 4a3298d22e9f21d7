//! The `v3electionpb.Election` service. The candidate with the oldest key is the leader, and that key holds
//! the proclaimed value.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use raft::Store;
use raft::request::{At, Put, TxnOp};
use tonic::{Request, Response, Status};

use super::observe;
use super::queue::{Entrant, Place, Queue};
use super::{failed, session};
use crate::api::Context;
use crate::api::erased::{Outcome, UnaryCall};
use crate::metrics::grpc::Method;
use crate::protocol::error::Refusal;
use crate::protocol::pb::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use crate::protocol::translate;

pub(in crate::api) async fn campaign(
    call: &mut UnaryCall,
    request: CampaignRequest,
) -> Outcome<CampaignResponse> {
    let mut endings = call.start_waiting(&request);
    tokio::select! {
        outcome = until_elected(call, request) => outcome,
        ending = endings.reached() => Err(ending.into()),
    }
}

async fn until_elected(call: &UnaryCall, request: CampaignRequest) -> Outcome<CampaignResponse> {
    let store = &call.caller;
    let CampaignRequest { name, lease, value } = request;
    let lease = session(store, lease).await?;
    let entered = Entrant::enter(store, &name, lease, value.clone()).await;
    let entrant = entered.map_err(|error| failed(&error))?;
    let Place { key, created } = entrant.place.clone();
    if entrant.value != value
        && let Err(refused) = write_value(store, &entrant.place, lease, value).await
    {
        // Otherwise the candidate would be elected with a stale value.
        let _ = entrant.place.leave(store).await;
        return Err(refused.into());
    }
    let elected = entrant.until_first(store).await.map_err(|error| failed(&error))?;
    // etcd would report the candidate as leader, although its key is gone and its successor leads too.
    elected.ok_or(Refusal::NotElected)?;
    let leader = Some(LeaderKey { name, key, rev: created, lease });
    Ok(CampaignResponse { header: call.header(entrant.revision), leader })
}

pub(in crate::api) async fn proclaim(
    call: &mut UnaryCall,
    request: ProclaimRequest,
) -> Outcome<ProclaimResponse> {
    call.account(&request);
    let store = &call.caller;
    let ProclaimRequest { leader, value } = request;
    let LeaderKey { key, rev: created, lease, .. } = leader.ok_or(Refusal::MissingLeader)?;
    let lease = session(store, lease).await?;
    let revision = write_value(store, &Place { key, created }, lease, value).await?;
    Ok(ProclaimResponse { header: call.header(revision) })
}

pub(in crate::api) async fn leader(call: &mut UnaryCall, request: LeaderRequest) -> Outcome<LeaderResponse> {
    call.account(&request);
    let store = &call.caller;
    let first = Queue::of(&request.name).first();
    let At { revision, answer } = store.range(first).await.map_err(|error| failed(&error))?;
    let leader = answer.kvs.into_iter().next().ok_or(Refusal::NoneElected)?;
    let kv = Some(translate::pair(leader));
    Ok(call.account_response(LeaderResponse { header: call.header(revision), kv }))
}

/// Deletes the caller's election key. Succeeds even if the caller is no longer the leader.
pub(in crate::api) async fn resign(call: &mut UnaryCall, request: ResignRequest) -> Outcome<ResignResponse> {
    call.account(&request);
    let store = &call.caller;
    let LeaderKey { key, rev: created, .. } = request.leader.ok_or(Refusal::MissingLeader)?;
    let At { revision, .. } = Place { key, created }.leave(store).await.map_err(|error| failed(&error))?;
    Ok(ResignResponse { header: call.header(revision) })
}

/// Writes a new value to the leader's key, and returns the revision.
async fn write_value(store: &Store, place: &Place, lease: i64, value: Bytes) -> Result<i64, Status> {
    let put = Put { key: place.key.clone(), value, lease, ..Put::default() };
    let written = place.while_owned(store, TxnOp::Put(put)).await;
    let At { revision, answer: is_owned } = written.map_err(|error| failed(&error))?;
    if is_owned { Ok(revision) } else { Err(Refusal::NotElected.into()) }
}

pub(in crate::api) async fn observe(
    context: Arc<Context>,
    request: Request<LeaderRequest>,
) -> Result<Response<BoxStream<'static, Result<LeaderResponse, Status>>>, Status> {
    let call = context.begin(Method::ElectionObserve, request.metadata())?;
    let store = context.asked_by(request.extensions());
    let queue = Queue::of(&request.get_ref().name);
    Ok(Response::new(observe::leaders(context, call, store, queue)))
}
