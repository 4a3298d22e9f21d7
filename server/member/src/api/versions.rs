//! Implements the `keelsonpb.Versions` gRPC service, which reports the cluster version and each member's
//! release. Not part of etcd's API.

use raft::MemberVersion;

use super::Context;
use super::erased::Outcome;
use crate::protocol::pb::keelsonpb as pb;

pub(super) async fn version_list(
    context: &Context,
    _: pb::VersionListRequest,
) -> Outcome<pb::VersionListResponse> {
    let store = &context.store;
    Ok(pb::VersionListResponse {
        header: context.header(store.revision()),
        cluster_version: store.cluster_version().number(),
        members: store.member_versions().into_iter().map(member).collect(),
    })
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
