//! The audit log: one line for each administrative call, with its user, subject (what the call acts on),
//! remote address and outcome. Rejected and cancelled calls are logged too. A call that is rejected for its
//! caller's identity has no subject, since its body is not read.
//!
//! INVARIANT: only the request fields that this file selects are logged, never a password or its hash.

use std::sync::Arc;

use bytes::Bytes;
use http::Response;
use parking_lot::Mutex;
use prost::Message;
use tonic::body::Body;
use tonic::{Code, Status};

use super::describe::Fields;
use super::needs::Need;
use super::slow::Remote;
use super::tap::Kept;
use crate::auth::audit;
use crate::metrics::grpc::Method;
use crate::protocol::pb::authpb::permission::Type;
use crate::protocol::pb::etcdserverpb as pb;
use crate::protocol::pb::keelsonpb as groups;

/// A call in progress that may need an audit log line.
pub(super) struct Audit {
    method: Method,
    remote: Remote,
    /// The request message, retained up to a size limit; `None` for a streaming RPC.
    request: Option<Arc<Mutex<Kept>>>,
    user: String,
    code: Code,
}

impl Audit {
    /// Starts an audit record if `method` is administrative, or may be, depending on the request.
    pub(super) fn begin(method: Method, remote: Remote, request: Option<&Arc<Mutex<Kept>>>) -> Option<Audit> {
        // Whether these need root depends on the request.
        let may_need_root =
            matches!(method, Method::MaintenanceAlarm | Method::AuthUserGet | Method::AuthRoleGet);
        if Need::of(method) != Need::Root && !may_need_root {
            return None;
        }
        let request = request.cloned();
        Some(Audit { method, remote, request, user: String::new(), code: Code::Cancelled })
    }

    /// Records the calling user. With authentication off, it is the name in the client certificate.
    pub(super) fn by(&mut self, user: &str) {
        user.clone_into(&mut self.user);
    }

    /// Records the status of `response`, and logs the call. A stream is logged when its response starts.
    pub(super) fn answered(mut self, response: &Response<Body>) {
        self.code = Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code());
    }
}

impl Drop for Audit {
    fn drop(&mut self) {
        let message = self.request.as_ref().and_then(|request| request.lock().message());
        // A very long message is not kept, and may have changed an alarm.
        let may_have_changed = self.method == Method::MaintenanceAlarm && message.is_none();
        let request = subject(self.method, message.unwrap_or_default());
        if request.is_some() || may_have_changed || self.code != Code::Ok {
            let (remote, request) = (self.remote.to_string(), request.unwrap_or_default());
            audit::log(&self.user, &remote, self.method.path(), &request, self.code);
        }
    }
}

/// Formats the request's main fields for the audit log. Returns `None` for a read that clients poll, which is
/// logged only if it fails.
fn subject(method: Method, message: Bytes) -> Option<String> {
    /// A message that does not decode is treated as empty.
    fn read<T: Message + Default>(message: Bytes) -> T {
        T::decode(message).unwrap_or_default()
    }
    let mut fields = Fields::default();
    match method {
        Method::MaintenanceAlarm => {
            let pb::AlarmRequest { action, member_id, alarm } = read(message);
            if action == pb::alarm_request::AlarmAction::Get as i32 {
                return None;
            }
            fields.number("action", action.into()).id("member", member_id).number("alarm", alarm.into());
        }
        Method::KvCompact => {
            fields.number("revision", read::<pb::CompactionRequest>(message).revision);
        }
        Method::ClusterMemberAdd => {
            let pb::MemberAddRequest { peer_ur_ls, is_learner } = read(message);
            fields.text("peer_urls", &peer_ur_ls.join(",")).switch("learner", is_learner);
        }
        Method::ClusterMemberRemove => {
            fields.id("member", read::<pb::MemberRemoveRequest>(message).id);
        }
        Method::ClusterMemberPromote => {
            fields.id("member", read::<pb::MemberPromoteRequest>(message).id);
        }
        Method::ClusterMemberUpdate => {
            let pb::MemberUpdateRequest { id, peer_ur_ls } = read(message);
            fields.id("member", id).text("peer_urls", &peer_ur_ls.join(","));
        }
        Method::MaintenanceMoveLeader => {
            fields.id("to", read::<pb::MoveLeaderRequest>(message).target_id);
        }
        Method::MaintenanceDowngrade => {
            fields.text("version", &read::<pb::DowngradeRequest>(message).version);
        }
        Method::GroupsRangeList | Method::GroupsGroupList | Method::PoliciesPolicyGet => return None,
        Method::GroupsRangeStats | Method::GroupsRangePlan | Method::GroupsRangePolicyGet => return None,
        Method::ActivityTop | Method::ActivityDiagnose => return None,
        Method::BackupLogLogEnd | Method::BackupLogLogPage => return None,
        Method::GroupsRangePolicySet => {
            let groups::RangePolicySetRequest { policy, partial, dry_run } = read(message);
            fields.switch("dry_run", dry_run).switch("partial", partial).text("policy", &policy);
        }
        Method::PoliciesPolicySet => {
            let groups::PolicySetRequest { policy, dry_run } = read(message);
            fields.switch("dry_run", dry_run).text("policy", &policy);
        }
        Method::GroupsGroupAdd => {}
        Method::GroupsRangeSplit => {
            fields.bytes("key", &read::<groups::RangeSplitRequest>(message).key);
        }
        Method::GroupsRangeMerge => {
            fields.bytes("key", &read::<groups::RangeMergeRequest>(message).key);
        }
        Method::GroupsRangeMove => {
            let groups::RangeMoveRequest { key, group } = read(message);
            fields.bytes("key", &key).number("group", group.into());
        }
        Method::GroupsGroupLead => {
            let groups::GroupLeadRequest { group, member } = read(message);
            fields.number("group", group.into()).id("member", member);
        }
        Method::GroupsGroupRetire => {
            fields.number("group", read::<groups::GroupRetireRequest>(message).group.into());
        }
        // `keelson sets moves --wait` polls it.
        Method::SetsSetList => return None,
        Method::SetsSetAdd => {
            let members = read::<groups::SetAddRequest>(message).members;
            let urls: Vec<String> = members.into_iter().flat_map(|member| member.peer_urls).collect();
            fields.text("peer_urls", &urls.join(","));
        }
        Method::SetsSetDrain => {
            let groups::SetDrainRequest { set, stop } = read(message);
            fields.number("set", set.into()).switch("stop", stop);
        }
        Method::SetsSetRemove => {
            fields.number("set", read::<groups::SetRemoveRequest>(message).set.into());
        }
        Method::SetsSetMemberAdd => {
            let groups::SetMemberAddRequest { set, member, is_learner } = read(message);
            let urls = member.unwrap_or_default().peer_urls.join(",");
            fields.number("set", set.into()).text("peer_urls", &urls).switch("learner", is_learner);
        }
        Method::SetsSetGroupAdd => {
            fields.number("set", read::<groups::SetGroupAddRequest>(message).set.into());
        }
        Method::SetsMovePace => {
            let groups::MovePaceRequest { paused, bytes_per_second } = read(message);
            let rate = bytes_per_second.map_or(0, |rate| i64::try_from(rate).unwrap_or(i64::MAX));
            fields.switch("pause", paused == Some(true)).switch("resume", paused == Some(false));
            fields.number("bytes_per_second", rate);
        }
        Method::AuthUserAdd => {
            fields.text("user", &read::<pb::AuthUserAddRequest>(message).name);
        }
        Method::AuthUserGet => {
            fields.text("user", &read::<pb::AuthUserGetRequest>(message).name);
        }
        Method::AuthRoleGet => {
            fields.text("role", &read::<pb::AuthRoleGetRequest>(message).role);
        }
        Method::AuthUserDelete => {
            fields.text("user", &read::<pb::AuthUserDeleteRequest>(message).name);
        }
        Method::AuthUserChangePassword => {
            fields.text("user", &read::<pb::AuthUserChangePasswordRequest>(message).name);
        }
        Method::AuthUserGrantRole => {
            let pb::AuthUserGrantRoleRequest { user, role } = read(message);
            fields.text("user", &user).text("role", &role);
        }
        Method::AuthUserRevokeRole => {
            let pb::AuthUserRevokeRoleRequest { name, role } = read(message);
            fields.text("user", &name).text("role", &role);
        }
        Method::AuthRoleAdd => {
            fields.text("role", &read::<pb::AuthRoleAddRequest>(message).name);
        }
        Method::AuthRoleDelete => {
            fields.text("role", &read::<pb::AuthRoleDeleteRequest>(message).role);
        }
        Method::AuthRoleGrantPermission => {
            let pb::AuthRoleGrantPermissionRequest { name, perm } = read(message);
            let perm = perm.unwrap_or_default();
            let kind = Type::try_from(perm.perm_type).map_or("?", |kind| kind.as_str_name());
            fields.text("role", &name).word("permission", kind);
            fields.bytes("key", &perm.key).bytes("range_end", &perm.range_end);
        }
        Method::AuthRoleRevokePermission => {
            let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = read(message);
            fields.text("role", &role).bytes("key", &key).bytes("range_end", &range_end);
        }
        _ => {}
    }
    Some(fields.into_text())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_told_of_a_request() {
        let permission = pb::AuthRoleGrantPermissionRequest {
            name: "r".into(),
            perm: Some(crate::protocol::pb::authpb::Permission {
                perm_type: 2,
                key: "a".into(),
                range_end: "b".into(),
            }),
        };
        let user =
            pb::AuthUserAddRequest { name: "a b".into(), password: "secret".into(), ..Default::default() };
        for (method, message, want) in [
            (Method::AuthUserAdd, user.encode_to_vec(), Some(r#"user:"a b""#)),
            (
                Method::AuthRoleGrantPermission,
                permission.encode_to_vec(),
                Some(r#"role:"r" permission:READWRITE key:"a" range_end:"b""#),
            ),
            (
                Method::ClusterMemberRemove,
                pb::MemberRemoveRequest { id: 0xab }.encode_to_vec(),
                Some("member:ab"),
            ),
            (Method::ClusterMemberRemove, vec![0xff], Some("")),
            (Method::AuthEnable, Vec::new(), Some("")),
            (Method::MaintenanceAlarm, Vec::new(), None),
            (
                Method::MaintenanceAlarm,
                pb::AlarmRequest { action: 2, member_id: 0, alarm: 1 }.encode_to_vec(),
                Some("action:2 alarm:1"),
            ),
        ] {
            assert_eq!(subject(method, message.into()).as_deref(), want, "{method:?}");
        }
    }
}
