//! Authorization of every method, for every kind of caller and every shape of request that names a key.

#![allow(clippy::disallowed_methods, reason = "servers run beside the test, which waits for them")]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use prost_types::FileDescriptorSet;
use server_base::auth::AuthSettings;
use server_base::auth::jwt::{Jwt, JwtSettings};
use server_base::protocol::pb::authpb::{Permission, UserAddOptions, permission::Type};
use server_base::protocol::pb::etcdserverpb::{self as pb, compare, request_op};
use server_base::protocol::pb::keelsonpb as groups;
use server_base::protocol::pb::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use server_base::protocol::pb::v3lockpb::{LockRequest, UnlockRequest};
use server_member::serve::Server;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

use crate::common::auth::{add_user, authenticate, new_password, with_token};
use crate::common::kv::{
    deletion, grant, op, put_leased, put_op, put_request, range, watch_of, watch_request,
};
use crate::common::{Connection, RawCodec, Running, end, served, served_with, settings, soon, until};

/// The server's wall clock in milliseconds, for tests of token expiry.
static CALENDAR: AtomicU64 = AtomicU64::new(1_000_000);
const TTL: Duration = Duration::from_secs(300);

const NO_NAME: &str = "etcdserver: user name is empty";
const BAD_TOKEN: &str = "etcdserver: invalid auth token";
const DENIED: &str = "etcdserver: permission denied";
const REFUSALS: [&str; 3] = [NO_NAME, BAD_TOKEN, DENIED];

/// A role's permissions, as type, key and range end.
type Permits = &'static [(Type, &'static str, &'static str)];

/// The users other than root. Each has a role of the same name with these permissions. The tests use keys
/// under `own/`.
const USERS: [(&str, Permits); 4] = [
    ("owner", &[(Type::Readwrite, "own/", "own/m"), (Type::Readwrite, "own/m", "own0")]),
    ("writer", &[(Type::Write, "own/", "own0")]),
    ("reader", &[(Type::Read, "own/a", "")]),
    ("other", &[(Type::Readwrite, "other/", "other0")]),
];

/// Calls a method with an optional token. Returns the first response.
async fn call(
    connection: &Connection,
    token: Option<&str>,
    path: &'static str,
    message: Vec<u8>,
) -> Result<Bytes, Status> {
    let mut client = tonic::client::Grpc::new(connection.clone());
    client.ready().await.expect("connected");
    let request = with_token(token, tokio_stream::once(Bytes::from(message)));
    let path = http::uri::PathAndQuery::from_static(path);
    let mut answers = soon(client.streaming(request, path, RawCodec)).await?.into_inner();
    Ok(soon(answers.message()).await?.unwrap_or_default())
}

/// Calls a method. Returns the error message if access was denied.
async fn refusal(
    connection: &Connection,
    token: Option<&str>,
    path: &'static str,
    message: Vec<u8>,
) -> Option<String> {
    let text = match call(connection, token, path, message).await {
        Err(status) => status.message().to_owned(),
        // A watch is denied in its response, not by a gRPC status.
        Ok(answer) if path == "/etcdserverpb.Watch/Watch" => {
            let answer = pb::WatchResponse::decode(answer).expect("an answer");
            assert_eq!((answer.created, answer.canceled), (true, !answer.cancel_reason.is_empty()));
            assert_eq!(answer.watch_id, if answer.canceled { -1 } else { 0 }, "clients look at it");
            let reason = answer.cancel_reason.rsplit_once("desc = ").map(|(_, text)| text.to_owned());
            reason.unwrap_or(answer.cancel_reason)
        }
        Ok(_) => return None,
    };
    REFUSALS.contains(&&*text).then_some(text)
}

async fn put_refusal(connection: &Connection, token: Option<&str>, key: &str) -> Option<String> {
    refusal(connection, token, "/etcdserverpb.KV/Put", put_request(key, "").encode_to_vec()).await
}

async fn log_in(connection: &Connection, name: &str) -> String {
    authenticate(connection, name, &format!("{name}'s")).await.expect("logged in")
}

/// Creates the users, then enables authentication.
async fn introduce(connection: &Connection) {
    let mut auth = connection.auth();
    add_user(connection, "root", Some("root's")).await;
    let grant = |name: &str| pb::AuthUserGrantRoleRequest { user: name.to_owned(), role: name.to_owned() };
    soon(auth.user_grant_role(grant("root"))).await.expect("granted");
    for (name, permissions) in USERS {
        add_user(connection, name, Some(&format!("{name}'s"))).await;
        soon(auth.role_add(pb::AuthRoleAddRequest { name: name.to_owned() })).await.expect("added");
        for (kind, key, range_end) in permissions {
            let perm =
                Permission { perm_type: *kind as i32, key: (*key).into(), range_end: (*range_end).into() };
            let request = pb::AuthRoleGrantPermissionRequest { name: name.to_owned(), perm: Some(perm) };
            soon(auth.role_grant_permission(request)).await.expect("granted");
        }
        soon(auth.user_grant_role(grant(name))).await.expect("granted");
    }
    soon(auth.auth_enable(pb::AuthEnableRequest {})).await.expect("enabled");
}

fn with_auth(wall_clock: fn() -> u64, test: impl AsyncFnOnce(&mut Running)) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut settings = settings(dir.path());
    settings.wall_clock = wall_clock;
    settings.auth = AuthSettings { bcrypt_cost: 4, token_ttl: TTL, jwt: None };
    served_with(settings, dir, test);
}

/// A transaction with this success branch, and a comparison of `key` that always fails.
fn txn(key: &'static str, success: Vec<pb::RequestOp>) -> pb::TxnRequest {
    let target_union = Some(compare::TargetUnion::Version(-1));
    let compare = pb::Compare { key: key.into(), target_union, target: 0, ..Default::default() };
    pb::TxnRequest { compare: vec![compare], success, failure: Vec::new() }
}

fn watch(key: &'static str, end: &'static str) -> pb::WatchRequest {
    watch_request(watch_of(key, end))
}

/// The users other than root who may make a call.
type Allowed = &'static [&'static str];
const NOBODY: Allowed = &[];
const ANYBODY: Allowed = &["owner", "writer", "reader", "other"];

/// The calls to check, as method, request, allowed users and reason. Lease 1 holds `own/l`, and lease 2 holds
/// `foreign/l`.
fn calls() -> Vec<(&'static str, Vec<u8>, Allowed, &'static str)> {
    use request_op::Request::{RequestDeleteRange, RequestPut, RequestRange, RequestTxn};
    let mut calls: Vec<(&'static str, Vec<u8>, Allowed, &'static str)> = Vec::new();
    let mut add =
        |path, message: &dyn Fn() -> Vec<u8>, allowed, why| calls.push((path, message(), allowed, why));
    macro_rules! calls {
        ($package:literal: $($path:literal, $message:expr, $allowed:expr, $why:literal;)*) => {
            $(add(concat!("/", $package, ".", $path), &|| $message.encode_to_vec(), $allowed, $why);)*
        };
    }
    let lock = |name: &'static str, lease| LockRequest { name: name.into(), lease };
    calls! {
        "v3lockpb":
        "Lock/Lock", lock("own/lock", 3), &["owner"], "a lock";
        "Lock/Lock", lock("foreign/lock", 4), NOBODY, "another's";
        "Lock/Unlock", UnlockRequest { key: "own/lock/3".into() }, &["owner", "writer"], "a lock";
        "Lock/Unlock", UnlockRequest { key: "foreign/lock/4".into() }, NOBODY, "another's";
    }
    let campaign =
        |name: &'static str, lease| CampaignRequest { name: name.into(), lease, value: "v".into() };
    let election = |name: &'static str| LeaderRequest { name: name.into() };
    let leader =
        |key: &'static str| Some(LeaderKey { key: key.into(), rev: 1, lease: 3, ..Default::default() });
    calls! {
        "v3electionpb":
        "Election/Campaign", campaign("own/leader", 3), &["owner"], "an election";
        "Election/Campaign", campaign("foreign/leader", 4), NOBODY, "another's";
        "Election/Proclaim", ProclaimRequest { leader: leader("own/leader/3"), value: "w".into() }, &["owner"],
            "who proclaims looks whether it leads";
        "Election/Proclaim", ProclaimRequest { leader: leader("foreign/leader/4"), value: "w".into() }, NOBODY,
            "another's";
        "Election/Leader", election("own/leader"), &["owner"], "an election";
        "Election/Leader", election("foreign/leader"), NOBODY, "another's";
        "Election/Observe", election("own/leader"), &["owner"], "an election";
        "Election/Observe", election("foreign/leader"), NOBODY, "another's";
        "Election/Resign", ResignRequest { leader: leader("own/leader/3") }, &["owner"], "the same";
        "Election/Resign", ResignRequest { leader: leader("foreign/leader/4") }, NOBODY, "another's";
    }
    calls! {
        "keelsonpb":
        "Groups/RangeList", groups::RangeListRequest {}, NOBODY, "who has which keys";
        "Groups/RangeStats", groups::RangeStatsRequest {}, NOBODY, "it names keys";
        "Groups/RangePlan", groups::RangePlanRequest {}, NOBODY, "the same";
        "Groups/RangePolicyGet", groups::RangePolicyGetRequest {}, NOBODY, "it names prefixes";
        "Groups/RangePolicySet", groups::RangePolicySetRequest { policy: "{}".into(), ..Default::default() }, NOBODY, "ranges";
        "Groups/RangeSplit", groups::RangeSplitRequest { key: "own/a".into() }, NOBODY, "ranges";
        "Groups/RangeMerge", groups::RangeMergeRequest { key: "own/a".into() }, NOBODY, "ranges";
        "Groups/RangeMove", groups::RangeMoveRequest { key: "own/a".into(), group: 0 }, NOBODY, "ranges";
        "Groups/GroupList", groups::GroupListRequest {}, NOBODY, "who leads what";
        "Groups/GroupLead", groups::GroupLeadRequest { group: 1, member: 0 }, NOBODY, "who leads what";
        "Groups/GroupAdd", groups::GroupAddRequest {}, NOBODY, "how many groups there are";
        "Groups/GroupRetire", groups::GroupRetireRequest { group: 1 }, NOBODY, "how many groups there are";
        "Sets/SetList", groups::SetListRequest::default(), NOBODY, "its moves name keys";
        "Sets/SetAdd", groups::SetAddRequest::default(), NOBODY, "replica sets";
        "Sets/SetDrain", groups::SetDrainRequest::default(), NOBODY, "replica sets";
        "Sets/SetRemove", groups::SetRemoveRequest::default(), NOBODY, "replica sets";
        "Sets/SetMemberAdd", groups::SetMemberAddRequest::default(), NOBODY, "replica sets";
        "Sets/SetGroupAdd", groups::SetGroupAddRequest::default(), NOBODY, "replica sets";
        "Sets/MovePace", groups::MovePaceRequest::default(), NOBODY, "replica sets";
        "Sets/MoveCancel", groups::MoveCancelRequest::default(), NOBODY, "replica sets";
        "Space/SpaceUsage", groups::SpaceUsageRequest { prefix: "own/".into(), ..Default::default() }, NOBODY, "it names keys";
        "Space/KeyHistory", groups::KeyHistoryRequest { key: "own/a".into(), ..Default::default() }, NOBODY, "it reads the log";
        "BackupReports/BackupStored", groups::BackupStoredRequest {}, NOBODY, "it silences an alert";
        "BackupLog/LogEnd", groups::LogEndRequest::default(), NOBODY, "it retains the log";
        "BackupLog/LogPage", groups::LogPageRequest::default(), NOBODY, "every write";
        "Backups/Checkpoint", groups::CheckpointRequest::default(), NOBODY, "all that there is";
        "Versions/VersionList", groups::VersionListRequest {}, ANYBODY, "like the list of members";
        "Activity/Top", groups::TopRequest::default(), NOBODY, "it names keys and clients";
        "Activity/Diagnose", groups::DiagnoseRequest::default(), NOBODY, "it has the flags, and names keys and clients";
        "Policies/PolicyGet", groups::PolicyGetRequest {}, NOBODY, "it names users and prefixes";
        "Policies/PolicySet", groups::PolicySetRequest { policy: "{}".into(), dry_run: false }, NOBODY, "limits";
    }
    let lease = |key, lease| pb::PutRequest { lease, ..put_request(key, "") };
    calls! {
        "etcdserverpb":
        "KV/Range", range("own/a", ""), &["owner", "reader"], "a key";
        "KV/Range", range("own/a", "own/b"), &["owner"], "an interval";
        "KV/Range", range("own/", "own0"), &["owner"], "one that two permissions make up";
        "KV/Range", range("own/", "own1"), NOBODY, "one that ends too late";
        "KV/Range", range("own/a", "\0"), NOBODY, "from a key on";
        "KV/Range", range("\0", "\0"), NOBODY, "everything";
        "KV/Range", pb::RangeRequest { serializable: true, count_only: true, ..range("foreign/a", "") },
            NOBODY, "a count that is local";
        "KV/RangeStream", range("own/a", ""), &["owner", "reader"], "a key";
        "KV/RangeStream", range("own/a", "\0"), NOBODY, "from a key on";
        "KV/Put", put_request("own/a", ""), &["owner", "writer"], "a key";
        "KV/Put", put_request("foreign/a", ""), NOBODY, "another's";
        "KV/Put", pb::PutRequest { prev_kv: true, ..put_request("own/a", "") },
            &["owner"], "who sees the old value reads";
        "KV/Put", lease("own/l", 1), &["owner", "writer"], "on a lease with keys of theirs";
        "KV/Put", lease("own/a", 2), NOBODY, "on a lease with others' keys";
        "KV/Put", lease("own/b", 3), &["owner", "writer"], "on a lease without any";
        "KV/DeleteRange", deletion("own/x", ""), &["owner", "writer"], "a key";
        "KV/DeleteRange", deletion("own/x", "own/z"), &["owner", "writer"], "an interval";
        "KV/DeleteRange", deletion("own/x", "\0"), NOBODY, "from a key on";
        "KV/DeleteRange", pb::DeleteRangeRequest { prev_kv: true, ..deletion("own/x", "own/z") },
            &["owner"], "who sees the old values reads";
        "KV/Txn", pb::TxnRequest::default(), ANYBODY, "nothing";
        "KV/Txn", txn("own/a", vec![]), &["owner", "reader"], "a compare reads";
        "KV/Txn", txn("foreign/a", vec![]), NOBODY, "of another's";
        "KV/Txn", txn("own/a", vec![op(RequestRange(range("own/a", "")))]), &["owner", "reader"], "a range";
        "KV/Txn", txn("own/a", vec![op(RequestRange(range("own/a", "\0")))]), NOBODY, "one that will not run";
        "KV/Txn", txn("own/a", vec![put_op("own/a", "")]), &["owner"], "a put";
        "KV/Txn", txn("own/a", vec![put_op("foreign/a", "")]), NOBODY, "one that will not run";
        "KV/Txn", txn("own/a", vec![op(RequestPut(lease("own/a", 2)))]), NOBODY, "on a lease with others' keys";
        "KV/Txn", txn("own/a", vec![op(RequestDeleteRange(deletion("own/x", "")))]), &["owner"], "a deletion";
        "KV/Txn", txn("own/a", vec![op(RequestDeleteRange(deletion("own/x", "\0")))]), NOBODY, "of too much";
        "KV/Txn", pb::TxnRequest { failure: vec![put_op("own/a", "")], ..Default::default() },
            &["owner", "writer"], "the other branch";
        "KV/Txn", pb::TxnRequest { failure: vec![put_op("foreign/a", "")], ..Default::default() },
            NOBODY, "the other branch, of another's";
        "KV/Txn", txn("own/a", vec![op(RequestTxn(txn("own/a", vec![put_op("own/a", "")])))]),
            &["owner"], "a transaction within";
        "KV/Txn", txn("own/a", vec![op(RequestTxn(txn("own/a", vec![put_op("foreign/a", "")])))]),
            NOBODY, "a transaction within, of another's";
        "KV/Txn", txn("own/a", vec![op(RequestTxn(txn("foreign/a", vec![])))]), NOBODY, "a compare within";
        "KV/Compact", pb::CompactionRequest { revision: 1, physical: false }, NOBODY, "everybody's history";
        "Watch/Watch", watch("own/a", ""), &["owner", "reader"], "a key";
        "Watch/Watch", watch("own/a", "own/b"), &["owner"], "an interval";
        "Watch/Watch", watch("own/a", "\0"), NOBODY, "from a key on";
        "Watch/Watch", watch("", "\0"), NOBODY, "everything";
        "Watch/Watch", watch("", ""), NOBODY, "the first of all keys";
        "Lease/LeaseGrant", pb::LeaseGrantRequest { ttl: 60, id: 0 }, ANYBODY, "a lease without keys";
        "Lease/LeaseKeepAlive", pb::LeaseKeepAliveRequest { id: 1 }, &["owner", "writer"], "keys of theirs";
        "Lease/LeaseKeepAlive", pb::LeaseKeepAliveRequest { id: 2 }, NOBODY, "others' keys";
        "Lease/LeaseKeepAlive", pb::LeaseKeepAliveRequest { id: 9 }, ANYBODY, "no lease";
        "Lease/LeaseTimeToLive", pb::LeaseTimeToLiveRequest { id: 2, keys: false }, ANYBODY, "a time";
        "Lease/LeaseTimeToLive", pb::LeaseTimeToLiveRequest { id: 1, keys: true }, &["owner"], "with keys";
        "Lease/LeaseTimeToLive", pb::LeaseTimeToLiveRequest { id: 2, keys: true }, NOBODY, "with others' keys";
        "Lease/LeaseLeases", pb::LeaseLeasesRequest {}, NOBODY, "some hold others' keys";
        "Lease/LeaseRevoke", pb::LeaseRevokeRequest { id: 2 }, NOBODY, "which would delete others' keys";
        "Lease/LeaseRevoke", pb::LeaseRevokeRequest { id: 9 }, ANYBODY, "no lease";
        "Cluster/MemberList", pb::MemberListRequest { linearizable: true }, ANYBODY, "clients look for members";
        "Cluster/MemberAdd", pb::MemberAddRequest::default(), NOBODY, "a change of the cluster";
        "Cluster/MemberRemove", pb::MemberRemoveRequest { id: 1 }, NOBODY, "the same";
        "Cluster/MemberUpdate", pb::MemberUpdateRequest { id: 1, peer_ur_ls: vec![] }, NOBODY, "the same";
        "Cluster/MemberPromote", pb::MemberPromoteRequest { id: 1 }, NOBODY, "the same";
        "Maintenance/Alarm", pb::AlarmRequest::default(), ANYBODY, "which are on";
        "Maintenance/Alarm", pb::AlarmRequest { action: 2, member_id: 1, alarm: 1 }, NOBODY, "one off";
        "Maintenance/Status", pb::StatusRequest {}, ANYBODY, "clients look for the leader";
        "Maintenance/Defragment", pb::DefragmentRequest {}, NOBODY, "costs much";
        "Maintenance/Hash", pb::HashRequest {}, NOBODY, "of all keys";
        "Maintenance/HashKV", pb::HashKvRequest { revision: 0 }, NOBODY, "of all keys";
        "Maintenance/Snapshot", pb::SnapshotRequest {}, NOBODY, "all keys";
        "Maintenance/MoveLeader", pb::MoveLeaderRequest { target_id: 1 }, NOBODY, "a change of the cluster";
        "Maintenance/Downgrade", pb::DowngradeRequest::default(), NOBODY, "the same";
        "Auth/AuthEnable", pb::AuthEnableRequest {}, NOBODY, "though it is on";
        "Auth/UserAdd", pb::AuthUserAddRequest { name: "new".into(), ..Default::default() }, NOBODY, "a user";
        "Auth/UserGet", pb::AuthUserGetRequest { name: "owner".into() }, &["owner"], "oneself";
        "Auth/UserList", pb::AuthUserListRequest {}, NOBODY, "all users";
        "Auth/UserChangePassword", pb::AuthUserChangePasswordRequest { name: "new".into(), ..Default::default() },
            NOBODY, "another's password";
        "Auth/UserGrantRole", pb::AuthUserGrantRoleRequest { user: "new".into(), role: "other".into() },
            NOBODY, "a role";
        "Auth/UserRevokeRole", pb::AuthUserRevokeRoleRequest { name: "new".into(), role: "other".into() },
            NOBODY, "a role";
        "Auth/UserDelete", pb::AuthUserDeleteRequest { name: "new".into() }, NOBODY, "a user";
        "Auth/RoleAdd", pb::AuthRoleAddRequest { name: "new".into() }, NOBODY, "a role";
        "Auth/RoleGet", pb::AuthRoleGetRequest { role: "reader".into() }, &["reader"], "one's own role";
        "Auth/RoleList", pb::AuthRoleListRequest {}, NOBODY, "all roles";
        "Auth/RoleGrantPermission", pb::AuthRoleGrantPermissionRequest { name: "new".into(), perm: None },
            NOBODY, "a permission";
        "Auth/RoleRevokePermission", pb::AuthRoleRevokePermissionRequest { role: "new".into(), ..Default::default() },
            NOBODY, "a permission";
        "Auth/RoleDelete", pb::AuthRoleDeleteRequest { role: "new".into() }, NOBODY, "a role";
        "Auth/AuthDisable", pb::AuthDisableRequest {}, NOBODY, "the last";
    }
    calls
}

/// Methods that need no credentials.
const OPEN: [&str; 2] = ["/etcdserverpb.Auth/Authenticate", "/etcdserverpb.Auth/AuthStatus"];

#[test]
#[ignore = "slow"]
fn every_method_looks_at_who_calls() {
    let calls = calls();
    let files = FileDescriptorSet::decode(server_base::protocol::pb::DESCRIPTORS)
        .expect("generated descriptors")
        .file;
    let services = files.iter().flat_map(|file| file.service.iter().map(|service| (file.package(), service)));
    let methods: BTreeSet<String> = services
        .flat_map(|(package, service)| {
            let path = move |method: &str| format!("/{package}.{}/{method}", service.name());
            service.method.iter().map(move |method| path(method.name()))
        })
        .collect();
    let known = calls.iter().map(|(path, ..)| *path).chain(OPEN).map(str::to_owned);
    assert_eq!(known.collect::<BTreeSet<_>>(), methods, "every method has its lines here");

    with_auth(
        || CALENDAR.load(Ordering::SeqCst),
        async |running| {
            let connection = running.connect().await;
            for (id, key) in [(1, Some("own/l")), (2, Some("foreign/l")), (3, None), (4, None)] {
                grant(&connection, id, 3600).await;
                if let Some(key) = key {
                    soon(put_leased(&connection, key, "", id)).await;
                }
            }
            introduce(&connection).await;
            let expired = log_in(&connection, "root").await;
            CALENDAR.fetch_add(2 * TTL.as_millis() as u64, Ordering::SeqCst);
            let mut tokens = Vec::new();
            for (name, _) in USERS {
                tokens.push((name, log_in(&connection, name).await));
            }
            let root = log_in(&connection, "root").await;
            for (path, message, allowed, why) in calls {
                let refused = async |token| refusal(&connection, token, path, message.clone()).await;
                assert_eq!(refused(None).await.as_deref(), Some(NO_NAME), "{path}: {why}: no credentials");
                for (token, kind) in
                    [("", "an empty token"), ("abc.1", "a wrong one"), (&*expired, "an expired one")]
                {
                    assert_eq!(
                        refused(Some(token)).await.as_deref(),
                        Some(BAD_TOKEN),
                        "{path}: {why}: {kind}"
                    );
                }
                for (name, token) in &tokens {
                    let want = (!allowed.contains(name)).then_some(DENIED);
                    assert_eq!(refused(Some(token)).await.as_deref(), want, "{path}: {why}: {name}");
                }
                assert_eq!(refused(Some(&root)).await, None, "{path}: {why}: root");
            }
            // Authentication is now disabled.
            assert_eq!(put_refusal(&connection, None, "a").await, None);
        },
    );
}

/// Wraps `message` in a request with a bearer token.
fn by<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let token = MetadataValue::try_from(format!("Bearer {token}")).expect("text");
    request.metadata_mut().insert("authorization", token);
    request
}

#[test]
fn logins_end_with_their_reason_and_survive_a_restart() {
    served(async |running| {
        let connection = running.connect().await;
        introduce(&connection).await;
        let mut auth = connection.auth();
        let (root, owner, writer) = (
            log_in(&connection, "root").await,
            log_in(&connection, "owner").await,
            log_in(&connection, "writer").await,
        );
        let may = async |connection: &Connection, token: &str| {
            let mut kv = connection.kv();
            soon(kv.put(by(token, put_request("own/a", ""))))
                .await
                .map_err(|status| status.message().to_owned())
                .map(drop)
        };
        assert_eq!(may(&connection, &owner).await, Ok(()));

        // Unrelated changes invalidate no token, and changed permissions apply at once.
        let permission = pb::AuthRoleRevokePermissionRequest {
            role: "writer".into(),
            key: "own/".into(),
            range_end: "own0".into(),
        };
        soon(auth.role_revoke_permission(by(&root, permission))).await.expect("revoked");
        assert_eq!(may(&connection, &writer).await, Err(DENIED.to_owned()));
        assert_eq!(may(&connection, &owner).await, Ok(()));

        running.restart().await;
        let connection = running.connect().await;
        let mut auth = connection.auth();
        assert_eq!(may(&connection, &owner).await, Ok(()), "it is still logged in");

        let change = new_password("owner", "another");
        soon(auth.user_change_password(by(&root, change))).await.expect("changed");
        assert_eq!(may(&connection, &owner).await, Err(BAD_TOKEN.to_owned()), "the password is another");
        // A token from before a restore, whose index is beyond the current log.
        let token = format!("{}.{}", "a".repeat(16), u64::MAX);
        let refused = tokio::time::timeout(Duration::from_secs(2), may(&connection, &token)).await;
        assert_eq!(refused.expect("told at once, so that it logs in again"), Err(BAD_TOKEN.to_owned()));
        let invalid =
            (Code::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password");
        let unwanted =
            (Code::Unknown, "auth: authentication failed, password was given for no password user");
        for (name, password, want, why) in [
            ("owner", "owner's", invalid, "the old password"),
            ("eve", "eve's", invalid, "nobody"),
            ("cert", "", unwanted, "who has no password"),
        ] {
            if name == "cert" {
                let options = Some(UserAddOptions { no_password: true });
                let add = pb::AuthUserAddRequest { name: name.into(), options, ..Default::default() };
                soon(auth.user_add(by(&root, add))).await.expect("added");
            }
            let refused = authenticate(&connection, name, password).await.expect_err(why);
            assert_eq!((refused.code(), refused.message()), want, "{why}");
        }
        soon(auth.auth_disable(by(&root, pb::AuthDisableRequest {}))).await.expect("disabled");
        soon(auth.auth_enable(pb::AuthEnableRequest {})).await.expect("enabled");
        assert_eq!(may(&connection, &root).await, Err(BAD_TOKEN.to_owned()), "it was off since");
    });
}

#[test]
#[ignore = "slow"]
fn a_lease_ends_whatever_becomes_of_who_granted_it() {
    served(async |running| {
        let connection = running.connect().await;
        introduce(&connection).await;
        let root = log_in(&connection, "root").await;
        let mut leases = connection.lease();
        soon(leases.lease_grant(by(&root, pb::LeaseGrantRequest { ttl: 5, id: 7 }))).await.expect("granted");
        let mut kv = connection.kv();
        let leased = pb::PutRequest { lease: 7, ..put_request("own/a", "") };
        soon(kv.put(by(&root, leased))).await.expect("put");
        let change = new_password("root", "another");
        soon(connection.auth().user_change_password(by(&root, change))).await.expect("changed");
        running.restart().await;

        let connection = running.connect().await;
        let owner = log_in(&connection, "owner").await;
        let get = || by(&owner, range("own/a", ""));
        until(async || connection.kv().range(get()).await.expect("read").into_inner().count == 0).await;
    });
}

#[test]
fn signed_tokens_are_good_until_their_user_changes() {
    let dir = tempfile::tempdir().expect("a directory");
    let secret = dir.path().join("secret");
    std::fs::write(&secret, "known to the members").expect("written");
    let jwt = JwtSettings {
        method: "HS256".parse().expect("a method"),
        public_key: None,
        private_key: Some(secret),
        ttl: TTL,
    };
    let mut settings = settings(&dir.path().join("data"));
    settings.auth.jwt = Some(Arc::new(Jwt::open(&jwt).expect("a secret")));
    served_with(settings, dir, async |running| {
        let connection = running.connect().await;
        introduce(&connection).await;
        let (root, owner) = (log_in(&connection, "root").await, log_in(&connection, "owner").await);
        assert_eq!(owner.split('.').count(), 3, "a signed one");
        let may = async |token: &str| {
            let answer = soon(connection.kv().put(by(token, put_request("own/a", "")))).await;
            answer.map(drop).map_err(|status| (status.code(), status.message().to_owned()))
        };
        let mut auth = connection.auth();
        soon(auth.user_delete(by(&root, pb::AuthUserDeleteRequest { name: "other".into() })))
            .await
            .expect("gone");
        assert_eq!(may(&owner).await, Ok(()), "others do not concern it");
        assert_eq!(may(&owner[1..]).await, Err((Code::Unauthenticated, BAD_TOKEN.to_owned())));
        let change = new_password("owner", "owner's");
        soon(auth.user_change_password(by(&root, change))).await.expect("changed");
        // This error makes clients authenticate again.
        let old = "etcdserver: revision of auth store is old".to_owned();
        assert_eq!(may(&owner).await, Err((Code::InvalidArgument, old)));
        assert_eq!(may(&log_in(&connection, "owner").await).await, Ok(()));
    });
}

#[test]
fn a_backup_has_the_users() {
    served(async |running| {
        let connection = running.connect().await;
        introduce(&connection).await;
        let root = log_in(&connection, "root").await;
        let mut maintenance = connection.maintenance();
        let snapshot = soon(maintenance.snapshot(by(&root, pb::SnapshotRequest {}))).await;
        let mut blobs = snapshot.expect("begun").into_inner();
        let mut copy = Vec::new();
        while let Some(part) = soon(blobs.message()).await.expect("a part") {
            copy.extend_from_slice(&part.blob);
        }
        let folder = tempfile::tempdir().expect("a directory");
        let file = folder.path().join("copy.db");
        std::fs::write(&file, copy).expect("written");

        let other = settings(&folder.path().join("data"));
        server_base::import::run(&file, &other, Default::default(), &mut |_| ()).expect("imported");
        let started = tokio::task::spawn_blocking(move || Server::start(other)).await.expect("no panic");
        let server = started.expect("it starts");
        let connection = Connection::new(server.addresses()[0]).await;
        assert_eq!(
            put_refusal(&connection, None, "own/a").await.as_deref(),
            Some(NO_NAME),
            "authentication is on"
        );
        let writer = log_in(&connection, "writer").await;
        for (key, want) in [("own/a", None), ("foreign/a", Some(DENIED))] {
            assert_eq!(put_refusal(&connection, Some(&writer), key).await.as_deref(), want, "{key}");
        }
        tokio::task::spawn_blocking(move || end(server)).await.expect("it ends well");
    });
}

/// Opens a stream with a watch for each of `keys`, whose IDs count from 0.
async fn watching(
    connection: &Connection,
    user: Option<&str>,
    keys: &[&'static str],
) -> tonic::Streaming<pb::WatchResponse> {
    let creates: Vec<_> = keys.iter().map(|key| watch(key, "")).collect();
    let token = if let Some(user) = user { Some(log_in(connection, user).await) } else { None };
    let request = with_token(token.as_deref(), tokio_stream::iter(creates));
    let responses = soon(connection.watch().watch(request)).await;
    let mut responses = responses.expect("opened").into_inner();
    for _ in keys {
        assert!(!soon(responses.message()).await.expect("no error").expect("created").canceled);
    }
    responses
}

async fn as_root(connection: &Connection, path: &'static str, message: impl Message) {
    let token = log_in(connection, "root").await;
    call(connection, Some(&token), path, message.encode_to_vec()).await.expect(path);
}

#[test]
fn a_watch_ends_with_its_permission_but_not_with_its_token() {
    static NOW: AtomicU64 = AtomicU64::new(1_000_000);
    with_auth(
        || NOW.load(Ordering::SeqCst),
        async |running| {
            let connection = running.connect().await;
            let mut anonymous = watching(&connection, None, &["own/a"]).await;
            introduce(&connection).await;
            let mut owner = watching(&connection, Some("owner"), &["own/a", "own/z"]).await;
            let mut reader = watching(&connection, Some("reader"), &["own/a"]).await;
            NOW.fetch_add(2 * TTL.as_millis() as u64, Ordering::SeqCst);

            let (role, key, range_end) = ("owner".to_owned(), "own/".into(), "own/m".into());
            let revoke = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
            as_root(&connection, "/etcdserverpb.Auth/RoleRevokePermission", revoke).await;
            let ended = soon(owner.message()).await.expect("no error").expect("a response");
            assert_eq!((ended.watch_id, ended.canceled), (0, true), "it ends without a write");
            assert!(ended.cancel_reason.ends_with(DENIED), "{ended:?}");
            for key in ["own/a", "own/z"] {
                as_root(&connection, "/etcdserverpb.KV/Put", put_request(key, "")).await;
            }
            for (stream, want) in [(&mut owner, 1), (&mut reader, 0)] {
                let event = soon(stream.message()).await.expect("no error").expect("an event");
                assert_eq!((event.watch_id, event.events.len()), (want, 1), "the permitted watch goes on");
            }

            let delete = pb::AuthUserDeleteRequest { name: "reader".to_owned() };
            as_root(&connection, "/etcdserverpb.Auth/UserDelete", delete).await;
            as_root(&connection, "/etcdserverpb.Auth/UserChangePassword", new_password("owner", "new")).await;
            for key in ["own/a", "own/z"] {
                as_root(&connection, "/etcdserverpb.KV/Put", put_request(key, "")).await;
            }
            for (stream, why) in
                [(&mut reader, "a deleted user"), (&mut owner, "a new password"), (&mut anonymous, "no user")]
            {
                assert_eq!(soon(stream.message()).await.expect_err(why).code(), Code::Unavailable, "{why}");
            }
        },
    );
}
