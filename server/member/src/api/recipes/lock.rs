//! The `v3lockpb.Lock` service. The session with the oldest key under the lock's name holds the lock.

use std::sync::Arc;

use bytes::Bytes;
use raft::Store;
use raft::request::{At, DeleteRange};
use tonic::{Request, Response, Status};

use super::queue::Entrant;
use super::{failed, session};
use crate::api::Context;
use crate::metrics::grpc::Method;
use crate::protocol::error::Refusal;
use crate::protocol::pb::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

#[derive(Debug, Clone)]
pub(crate) struct LockApi(pub(in crate::api) Arc<Context>);

impl LockApi {
    async fn execute_lock(&self, store: &Store, request: LockRequest) -> Result<LockResponse, Status> {
        let lease = session(store, request.lease).await?;
        let entered = Entrant::enter(store, &request.name, lease, Bytes::new()).await;
        let entrant = entered.map_err(|error| failed(&error))?;
        let locked = entrant.until_first(store).await.map_err(|error| failed(&error))?;
        let revision = locked.ok_or(Refusal::SessionExpired)?;
        Ok(LockResponse { header: self.0.header(revision), key: entrant.place.key })
    }

    async fn execute_unlock(&self, store: &Store, request: UnlockRequest) -> Result<UnlockResponse, Status> {
        let delete = DeleteRange { key: request.key, ..DeleteRange::default() };
        let At { revision, .. } = store.delete_range(delete).await.map_err(|error| failed(&error))?;
        Ok(UnlockResponse { header: self.0.header(revision) })
    }
}

/// The gRPC methods.
impl LockApi {
    pub(in crate::api) async fn lock(
        &self,
        request: Request<LockRequest>,
    ) -> Result<Response<LockResponse>, Status> {
        let (call, store) = self.0.begin_waiting(Method::Lock, &request)?;
        let mut endings = self.0.endings(call.needs_leader);
        let locked = tokio::select! {
            locked = self.execute_lock(&store, request.into_inner()) => locked,
            ending = endings.reached() => Err(ending.into()),
        };
        call.answer(locked)
    }

    pub(in crate::api) async fn unlock(
        &self,
        request: Request<UnlockRequest>,
    ) -> Result<Response<UnlockResponse>, Status> {
        let (call, store) = self.0.begin_accounted(Method::Unlock, &request)?;
        call.answer(self.execute_unlock(&store, request.into_inner()).await)
    }
}
