//! Adds a standby to a running cluster.

use raft::FormatVersion;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use super::Client;
use crate::protocol::STANDBY_KEY;
use crate::protocol::pb::keelsonpb::{NewMember, SetAddResponse, SetMemberAddRequest, VersionListRequest};

impl Client {
    /// Adds a standby to a replica set.
    ///
    /// # Errors
    /// The member's status; `FailedPrecondition` from a member of an earlier release.
    pub async fn add_standby(&self, set: u32, member: NewMember) -> Result<Response<SetAddResponse>, Status> {
        // An earlier release would ignore the metadata, and add an ordinary learner.
        let version = self.versions().version_list(VersionListRequest {}).await?.into_inner().cluster_version;
        if version < FormatVersion::OLDEST.number() {
            return Err(Status::failed_precondition(format!(
                "the cluster runs at version {version}; upgrade all members, or use their release of keelson"
            )));
        }
        let mut request = Request::new(SetMemberAddRequest { set, member: Some(member), is_learner: true });
        request.metadata_mut().insert(STANDBY_KEY, MetadataValue::from_static("true"));
        self.sets().set_member_add(request).await
    }
}
