//! Implements the `keelsonpb.Space` gRPC service, which reports space usage by prefix and lists the versions
//! of a key. Both are read on the thread for long reads.

use std::sync::Arc;

use tonic::{Request, Response, Status};

use super::Context;
use crate::metrics::grpc::Method;
use crate::protocol::error::status;
use crate::protocol::limits::{check_rows, check_usage_prefix};
use crate::protocol::pb::keelsonpb as pb;
use crate::protocol::space;

#[derive(Debug, Clone)]
pub(crate) struct SpaceApi(pub(super) Arc<Context>);

/// The gRPC methods.
impl SpaceApi {
    pub(super) async fn space_usage(
        &self,
        request: Request<pb::SpaceUsageRequest>,
    ) -> Result<Response<pb::SpaceUsageResponse>, Status> {
        let call = self.0.begin(Method::SpaceUsage, request.metadata())?;
        let (store, request) = (self.0.asked_by(request.extensions()), request.into_inner());
        let response = async {
            check_rows(request.limit)?;
            check_usage_prefix(&request.prefix)?;
            check_usage_prefix(&request.kubernetes_prefix)?;
            let reading = async move { space::usage(&store, &request).await };
            let mut response = self.0.readers.read(reading).await.map_err(|error| status(&error))?;
            response.header = response.header.and_then(|header| self.0.header(header.revision));
            Ok(response)
        };
        call.answer(response.await)
    }

    pub(super) async fn key_history(
        &self,
        request: Request<pb::KeyHistoryRequest>,
    ) -> Result<Response<pb::KeyHistoryResponse>, Status> {
        let call = self.0.begin(Method::SpaceKeyHistory, request.metadata())?;
        let (store, request) = (self.0.asked_by(request.extensions()), request.into_inner());
        let response = async {
            check_rows(request.limit)?;
            let reading = async move { space::history(&store, &request).await };
            let mut response = self.0.readers.read(reading).await.map_err(|error| status(&error))?;
            response.header = response.header.and_then(|header| self.0.header(header.revision));
            Ok(response)
        };
        call.answer(response.await)
    }
}
