//! Implements the `keelsonpb.Space` gRPC service, which reports space usage by prefix and lists the versions
//! of a key. Both are read on the thread for long reads.

use super::erased::{Outcome, UnaryCall};
use crate::protocol::limits::{check_rows, check_usage_prefix};
use crate::protocol::pb::keelsonpb as pb;
use crate::protocol::space;

pub(super) async fn space_usage(
    call: &UnaryCall,
    request: pb::SpaceUsageRequest,
) -> Outcome<pb::SpaceUsageResponse> {
    check_rows(request.limit)?;
    check_usage_prefix(&request.prefix)?;
    check_usage_prefix(&request.kubernetes_prefix)?;
    let store = call.caller.clone();
    let mut response = call.readers.read(async move { space::usage(&store, &request).await }).await?;
    response.header = response.header.and_then(|header| call.header(header.revision));
    Ok(response)
}

pub(super) async fn key_history(
    call: &UnaryCall,
    request: pb::KeyHistoryRequest,
) -> Outcome<pb::KeyHistoryResponse> {
    check_rows(request.limit)?;
    let store = call.caller.clone();
    let mut response = call.readers.read(async move { space::history(&store, &request).await }).await?;
    response.header = response.header.and_then(|header| call.header(header.revision));
    Ok(response)
}
