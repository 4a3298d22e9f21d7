//! Implements the `keelsonpb.Backups` gRPC service, which streams a checkpoint of this member's data files to
//! `keelson backup`. Not part of etcd's API.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use tokio::sync::mpsc;
use tonic::{Code, Request, Response, Status, Streaming};

use super::Context;
use super::call::{Call, Endings};
use crate::metrics::grpc::Method;
use crate::protocol::checkpoints::{SERVES_RANGES, VERIFIES, WANTED_SET};
use crate::protocol::pb::keelsonpb as pb;

#[derive(Debug, Clone)]
pub(crate) struct BackupsApi(pub(super) Arc<Context>);

/// The gRPC methods.
impl BackupsApi {
    pub(super) async fn checkpoint(
        &self,
        request: Request<Streaming<pb::CheckpointRequest>>,
    ) -> Result<Response<BoxStream<'static, Result<pb::CheckpointResponse, Status>>>, Status> {
        let call = self.0.begin(Method::BackupsCheckpoint, request.metadata())?;
        let header = self.0.header(self.0.store.revision());
        let wanted_set = request.metadata().get(WANTED_SET).map(|set| set.to_str().ok()?.parse().ok());
        if wanted_set == Some(None) {
            return call
                .answer(Err(Status::invalid_argument(format!("keelson: {WANTED_SET} must be a number"))));
        }
        match self
            .0
            .checkpoints
            .begin(self.0.store.clone(), wanted_set.flatten(), request.into_inner(), header)
            .await
        {
            Ok(answers) => {
                let sending =
                    Sending { endings: self.0.endings(call.needs_leader).without_shedding(), call, answers };
                let mut response = Response::new(stream::unfold(Some(sending), Sending::send).boxed());
                response.metadata_mut().insert(SERVES_RANGES, 1.into());
                response.metadata_mut().insert(VERIFIES, 1.into());
                Ok(response)
            }
            Err(refusal) => call.answer(Err(refusal)),
        }
    }
}

/// The response stream of a checkpoint.
struct Sending {
    call: Call,
    endings: Endings,
    answers: mpsc::Receiver<Result<pb::CheckpointResponse, Status>>,
}

impl Sending {
    /// Returns the next response and the remaining stream state. The stream ends after the last file or an
    /// error.
    async fn send(
        sending: Option<Sending>,
    ) -> Option<(Result<pb::CheckpointResponse, Status>, Option<Sending>)> {
        let mut sending = sending?;
        let next = tokio::select! {
            biased;
            ending = sending.endings.reached() => Some(Err(ending.into())),
            next = sending.answers.recv() => next,
        };
        match next {
            Some(Ok(answer)) => Some((Ok(answer), Some(sending))),
            Some(Err(status)) => {
                sending.call.end(status.code());
                Some((Err(status), None))
            }
            None => {
                sending.call.end(Code::Ok);
                None
            }
        }
    }
}
