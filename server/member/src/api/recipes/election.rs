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
use crate::metrics::grpc::Method;
use crate::protocol::error::Refusal;
use crate::protocol::pb::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use crate::protocol::translate;

#[derive(Debug, Clone)]
pub(crate) struct ElectionApi(pub(in crate::api) Arc<Context>);

impl ElectionApi {
    async fn execute_campaign(
        &self,
        store: &Store,
        request: CampaignRequest,
    ) -> Result<CampaignResponse, Status> {
        let CampaignRequest { name, lease, value } = request;
        let lease = session(store, lease).await?;
        let entered = Entrant::enter(store, &name, lease, value.clone()).await;
        let entrant = entered.map_err(|error| failed(&error))?;
        let Place { key, created } = entrant.place.clone();
        if entrant.value != value
            && let Err(refused) = proclaim(store, &entrant.place, lease, value).await
        {
            // Otherwise the candidate would be elected with a stale value.
            let _ = entrant.place.leave(store).await;
            return Err(refused);
        }
        let elected = entrant.until_first(store).await.map_err(|error| failed(&error))?;
        // etcd would report the candidate as leader, although its key is gone and its successor leads too.
        elected.ok_or(Refusal::NotElected)?;
        let leader = Some(LeaderKey { name, key, rev: created, lease });
        Ok(CampaignResponse { header: self.0.header(entrant.revision), leader })
    }

    async fn execute_proclaim(
        &self,
        store: &Store,
        request: ProclaimRequest,
    ) -> Result<ProclaimResponse, Status> {
        let ProclaimRequest { leader, value } = request;
        let LeaderKey { key, rev: created, lease, .. } = leader.ok_or(Refusal::MissingLeader)?;
        let lease = session(store, lease).await?;
        let revision = proclaim(store, &Place { key, created }, lease, value).await?;
        Ok(ProclaimResponse { header: self.0.header(revision) })
    }

    async fn execute_leader(&self, store: &Store, request: LeaderRequest) -> Result<LeaderResponse, Status> {
        let first = Queue::of(&request.name).first();
        let At { revision, answer } = store.range(first).await.map_err(|error| failed(&error))?;
        let leader = answer.kvs.into_iter().next().ok_or(Refusal::NoneElected)?;
        Ok(LeaderResponse { header: self.0.header(revision), kv: Some(translate::pair(leader)) })
    }

    /// Deletes the caller's election key. Succeeds even if the caller is no longer the leader.
    async fn execute_resign(&self, store: &Store, request: ResignRequest) -> Result<ResignResponse, Status> {
        let LeaderKey { key, rev: created, .. } = request.leader.ok_or(Refusal::MissingLeader)?;
        let At { revision, .. } =
            Place { key, created }.leave(store).await.map_err(|error| failed(&error))?;
        Ok(ResignResponse { header: self.0.header(revision) })
    }
}

/// Writes a new value to the leader's key, and returns the revision.
async fn proclaim(store: &Store, place: &Place, lease: i64, value: Bytes) -> Result<i64, Status> {
    let put = Put { key: place.key.clone(), value, lease, ..Put::default() };
    let written = place.while_owned(store, TxnOp::Put(put)).await;
    let At { revision, answer: is_owned } = written.map_err(|error| failed(&error))?;
    if is_owned { Ok(revision) } else { Err(Refusal::NotElected.into()) }
}

/// The gRPC methods.
impl ElectionApi {
    pub(in crate::api) async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let (call, store) = self.0.begin_waiting(Method::ElectionCampaign, &request)?;
        let mut endings = self.0.endings(call.needs_leader);
        let elected = tokio::select! {
            elected = self.execute_campaign(&store, request.into_inner()) => elected,
            ending = endings.reached() => Err(ending.into()),
        };
        call.answer(elected)
    }

    pub(in crate::api) async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let (call, store) = self.0.begin_accounted(Method::ElectionProclaim, &request)?;
        call.answer(self.execute_proclaim(&store, request.into_inner()).await)
    }

    pub(in crate::api) async fn leader(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<LeaderResponse>, Status> {
        let (call, store) = self.0.begin_accounted(Method::ElectionLeader, &request)?;
        call.respond_to_read(self.execute_leader(&store, request.into_inner()).await)
    }

    pub(in crate::api) async fn observe(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<BoxStream<'static, Result<LeaderResponse, Status>>>, Status> {
        let call = self.0.begin(Method::ElectionObserve, request.metadata())?;
        let store = self.0.asked_by(request.extensions());
        let queue = Queue::of(&request.get_ref().name);
        Ok(Response::new(observe::leaders(Arc::clone(&self.0), call, store, queue)))
    }

    pub(in crate::api) async fn resign(
        &self,
        request: Request<ResignRequest>,
    ) -> Result<Response<ResignResponse>, Status> {
        let (call, store) = self.0.begin_accounted(Method::ElectionResign, &request)?;
        call.answer(self.execute_resign(&store, request.into_inner()).await)
    }
}
