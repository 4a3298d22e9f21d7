//! Implements the `keelsonpb.Versions` gRPC service, which reports the cluster version and each member's
//! release. Not part of etcd's API.

use std::sync::Arc;

use raft::MemberVersion;
use tonic::{Request, Response, Status};

use super::Context;
use crate::metrics::grpc::Method;
use crate::protocol::pb::keelsonpb as pb;

#[derive(Debug, Clone)]
pub(crate) struct VersionsApi(pub(super) Arc<Context>);

/// The gRPC methods.
impl VersionsApi {
    pub(super) async fn version_list(
        &self,
        request: Request<pb::VersionListRequest>,
    ) -> Result<Response<pb::VersionListResponse>, Status> {
        let call = self.0.begin(Method::VersionsVersionList, request.metadata())?;
        let store = &self.0.store;
        call.answer(Ok(pb::VersionListResponse {
            header: self.0.header(store.revision()),
            cluster_version: store.cluster_version().number(),
            members: store.member_versions().into_iter().map(member).collect(),
        }))
    }
}

fn member(member: MemberVersion) -> pb::MemberVersion {
    let build = member.build.map(|build| pb::Build {
        version: build.release().to_owned(),
        commit: build.commit().to_owned(),
        newest_cluster_version: build.newest_version().number(),
        max_cluster_version: build.max_version().number(),
    });
    pb::MemberVersion { id: member.id, name: member.name, connected: member.is_connected, build }
}
