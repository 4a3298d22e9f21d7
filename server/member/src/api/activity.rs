//! The `keelsonpb.Activity` service behind `keelson top`: load by client and key. Not part of etcd's API.

use raft::activity::{Query, Sort};
use tonic::Status;

use super::erased::{Outcome, UnaryCall};
use crate::protocol::pb::keelsonpb as pb;

pub(super) async fn top(call: &UnaryCall, request: pb::TopRequest) -> Outcome<pb::TopResponse> {
    let query = query(request).map_err(Status::invalid_argument)?;
    let report = serde_json::to_string(&call.caller.activity(&query).await?).expect("plain data");
    Ok(pb::TopResponse { header: call.header(call.caller.revision()), report })
}

fn query(request: pb::TopRequest) -> Result<Query, String> {
    let mut query = Query {
        sort: match pb::top_request::Sort::try_from(request.sort) {
            Ok(pb::top_request::Sort::Requests) => Sort::Requests,
            Ok(pb::top_request::Sort::Writes) => Sort::Writes,
            Ok(pb::top_request::Sort::Reads) => Sort::Reads,
            Ok(pb::top_request::Sort::Bytes) => Sort::Bytes,
            Err(_) => {
                return Err(format!(
                    "unknown sort order {}; use REQUESTS, WRITES, READS or BYTES",
                    request.sort
                ));
            }
        },
        ..Default::default()
    };
    if request.limit != 0 {
        query.limit = request.limit;
    }
    (query.prefix, query.depth) = (request.prefix, request.depth);
    query.check()?;
    Ok(query)
}
