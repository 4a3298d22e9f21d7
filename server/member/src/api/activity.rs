//! The `keelsonpb.Activity` service behind `keelson top`: load by client and key. Not part of etcd's API.

use std::sync::Arc;

use raft::activity::{Query, Sort};
use tonic::{Request, Response, Status};

use super::Context;
use crate::metrics::grpc::Method;
use crate::protocol::error::status;
use crate::protocol::pb::keelsonpb as pb;

#[derive(Debug, Clone)]
pub(crate) struct ActivityApi(pub(super) Arc<Context>);

/// The gRPC methods.
impl ActivityApi {
    pub(super) async fn top(
        &self,
        request: Request<pb::TopRequest>,
    ) -> Result<Response<pb::TopResponse>, Status> {
        let call = self.0.begin(Method::ActivityTop, request.metadata())?;
        let store = self.0.asked_by(request.extensions());
        let respond = async {
            let query = query(request.into_inner()).map_err(Status::invalid_argument)?;
            let report = store.activity(&query).await.map_err(|error| status(&error))?;
            let report = serde_json::to_string(&report).expect("plain data");
            Ok(pb::TopResponse { header: self.0.header(store.revision()), report })
        };
        call.answer(respond.await)
    }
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
