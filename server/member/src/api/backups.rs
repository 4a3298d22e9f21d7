//! Implements the `keelsonpb.Backups` gRPC service, which streams a checkpoint of this member's data files to
//! `keelson backup`, `keelsonpb.BackupLog` and `keelsonpb.BackupReports`. Not part of etcd's API.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use tokio::sync::mpsc;
use tonic::{Code, Request, Response, Status, Streaming};

use super::Context;
use super::call::{Call, Endings};
use super::erased::{Outcome, UnaryCall};
use crate::metrics::grpc::Method;
use crate::protocol::checkpoints::{VERIFIES, WANTED_SET};
use crate::protocol::pb::keelsonpb as pb;
use crate::util::clock;

pub(super) async fn checkpoint(
    context: Arc<Context>,
    request: Request<Streaming<pb::CheckpointRequest>>,
) -> Result<Response<BoxStream<'static, Result<pb::CheckpointResponse, Status>>>, Status> {
    let call = context.begin(Method::BackupsCheckpoint, request.metadata())?;
    let header = context.header(context.store.revision());
    let wanted_set = request.metadata().get(WANTED_SET).map(|set| set.to_str().ok()?.parse().ok());
    if wanted_set == Some(None) {
        return call.answer(Err(Status::invalid_argument(format!("keelson: {WANTED_SET} must be a number"))));
    }
    match context
        .checkpoints
        .begin(context.store.clone(), wanted_set.flatten(), request.into_inner(), header)
        .await
    {
        Ok(answers) => {
            let sending =
                Sending { endings: context.endings(call.needs_leader).without_shedding(), call, answers };
            let mut response = Response::new(stream::unfold(Some(sending), Sending::send).boxed());
            response.metadata_mut().insert(VERIFIES, 1.into());
            Ok(response)
        }
        Err(refusal) => call.answer(Err(refusal)),
    }
}

/// A client calls this after storing a backup, to update the metric for the time of the last one.
pub(super) async fn backup_stored(
    context: &Context,
    _: pb::BackupStoredRequest,
) -> Outcome<pb::BackupStoredResponse> {
    context.metrics.last_backup.incremental.set_to_now();
    Ok(pb::BackupStoredResponse { header: context.header(context.store.revision()) })
}

pub(super) async fn log_end(call: &UnaryCall, request: pb::LogEndRequest) -> Outcome<pb::LogEndResponse> {
    let end = call.caller.log_end(request.reader, request.stored).await?;
    Ok(pb::LogEndResponse {
        header: call.header(end.revision),
        end: serde_json::to_string(&end).expect("plain data"),
        time_ms: clock::wall_time_ms(),
    })
}

pub(super) async fn log_page(call: &UnaryCall, request: pb::LogPageRequest) -> Outcome<pb::LogPageResponse> {
    let after = raft::LogPosition { index: request.after, mark: request.mark };
    let page = call.caller.log_page(after, request.upto, !request.omits_home).await?;
    let header = call.header(call.store.revision());
    Ok(match page {
        Some(raft::LogPage { entries, end, has_changes }) => {
            pb::LogPageResponse { header, entries, last: end.index, mark: end.mark, has_changes }
        }
        None => pb::LogPageResponse { header, ..Default::default() },
    })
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
