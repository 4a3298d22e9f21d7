//! Limits on names, labels, watch fragments, watches and leases.

use std::sync::Arc;

use bytes::Bytes;
use engine::disk::DirDisk;
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use raft::auth::{Accounts, RoleRecord};
use raft::{GrantedLease, Identity, Import};
use server_base::protocol::pb::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthUserAddRequest, LeaseGrantRequest, LeaseRevokeRequest,
    PutRequest, WatchCreateRequest, WatchResponse, request_op,
};
use server_base::protocol::pb::v3lockpb::LockRequest;
use tonic::{Code, Request, Streaming};

use crate::common::clients::v3lockpb::lock_client::LockClient;
use crate::common::kv::{next, op, range, txn_of, watch_of, watch_request};
use crate::common::{Connection, page, served, served_with, settings, soon, topology};

#[test]
fn names_of_new_users_and_roles_are_limited() {
    served(async |running| {
        let mut auth = running.connect().await.auth();
        let user = |bytes| AuthUserAddRequest {
            name: "u".repeat(bytes),
            password: "p".into(),
            ..Default::default()
        };
        let role = |bytes| AuthRoleAddRequest { name: "r".repeat(bytes) };
        auth.user_add(user(4096)).await.expect("at the limit");
        auth.role_add(role(4096)).await.expect("at the limit");
        for (kind, outcome) in [
            ("user", auth.user_add(user(4097)).await.map(drop)),
            ("role", auth.role_add(role(4097)).await.map(drop)),
        ] {
            let rejected = outcome.expect_err("one byte more");
            assert_eq!(rejected.code(), Code::InvalidArgument);
            assert_eq!(
                rejected.message(),
                format!("keelson: {kind} name is too long: 4097 bytes, the limit is 4096")
            );
        }
    });
}

#[test]
fn a_long_client_version_does_not_become_a_label() {
    served(async |running| {
        let mut kv = running.connect().await.kv();
        for bytes in [64, 65, 60_000] {
            let mut request = Request::new(range("a", ""));
            request.metadata_mut().insert("client-api-version", "v".repeat(bytes).parse().expect("text"));
            kv.range(request).await.expect("served all the same");
        }
        let text = page(running.metrics, "GET", "/metrics").await.text;
        assert!(text.contains(&"v".repeat(64)) && !text.contains(&"v".repeat(65)));
        assert!(text.contains(r#"{client_api_version="other",type="unary"} 2"#));
    });
}

/// Opens a stream that creates `count` such watches.
async fn watches(
    connection: &Connection,
    create: WatchCreateRequest,
    count: usize,
) -> Streaming<WatchResponse> {
    let request = watch_request(create);
    let mut client = connection.watch();
    soon(client.watch(stream::repeat(request).take(count))).await.expect("opened").into_inner()
}

#[test]
#[ignore = "slow"]
fn fragments_stay_within_the_limit_as_encoded() {
    const REQUEST_BYTES: usize = 64 * 1024;
    const KEYS: usize = 50_000;
    // The deletion is one log entry, or in parts.
    for part_keys in [KEYS * 2, 4096] {
        let dir = tempfile::tempdir().expect("a directory");
        let mut settings = settings(dir.path());
        (settings.max_request_bytes, settings.max_txn_ops, settings.part_keys) =
            (REQUEST_BYTES, 1000, part_keys);
        if part_keys > KEYS {
            topology::allow_large_requests(&mut settings);
        }
        served_with(settings, dir, async |running| {
            let connection = running.connect().await;
            let (mut kv, mut leases) = (connection.kv(), connection.lease());
            // The lease ID is negative, so that it has the longest encoding.
            let lease = -1;
            leases.lease_grant(LeaseGrantRequest { id: lease, ttl: 3600 }).await.expect("granted");
            let keys: Vec<Bytes> = (0..KEYS).map(|n| format!("k{n:05}").into()).collect();
            for keys in keys.chunks(1000) {
                let put = |key: &Bytes| PutRequest { key: key.clone(), lease, ..Default::default() };
                let puts = keys.iter().map(|key| op(request_op::Request::RequestPut(put(key))));
                kv.txn(txn_of(puts)).await.expect("written");
            }
            let open = async |prev_kv, start_revision| {
                let create =
                    WatchCreateRequest { prev_kv, start_revision, fragment: true, ..watch_of("k", "l") };
                let mut responses = watches(&running.connect().await, create, 1).await;
                assert!(next(&mut responses).await.created);
                responses
            };
            let live = [open(false, 0).await, open(true, 0).await];
            let revoked = leases.lease_revoke(LeaseRevokeRequest { id: lease }).await.expect("revoked");
            let revision = revoked.into_inner().header.expect("a header").revision;
            let past = [open(false, revision).await, open(true, revision).await];
            for (watch, mut responses) in live.into_iter().chain(past).enumerate() {
                let (mut deleted, mut has_more) = (Vec::new(), true);
                while has_more {
                    let response = next(&mut responses).await;
                    let bytes = response.encoded_len();
                    assert!(
                        bytes <= REQUEST_BYTES + 512 * 1024,
                        "parts of {part_keys}, watch {watch}: {bytes}"
                    );
                    assert!(!response.events.is_empty());
                    has_more = response.fragment;
                    deleted.extend(response.events.into_iter().map(|event| event.kv.expect("a pair").key));
                }
                assert!(deleted == keys, "parts of {part_keys}, watch {watch}: {} keys", deleted.len());
            }
        });
    }
}

#[test]
#[ignore = "a million watches take half a minute without optimization"]
fn watches_are_limited_per_stream_and_per_connection() {
    served(async |running| {
        let connection = running.connect().await;
        let create = WatchCreateRequest { key: "a".into(), ..Default::default() };
        let mut streams = Vec::new();
        for (allowed, reason) in [(500_000, "this stream"), (500_000, "this stream"), (0, "this connection")]
        {
            let mut responses = watches(&connection, create.clone(), allowed + 1).await;
            for _ in 0..allowed {
                assert!(!next(&mut responses).await.canceled);
            }
            assert!(next(&mut responses).await.cancel_reason.contains(reason));
            streams.push(responses);
        }
        let mut other = watches(&running.connect().await, create, 1).await;
        assert!(!next(&mut other).await.canceled, "another connection has its own quota");
    });
}

#[test]
#[ignore = "slow"]
fn data_beyond_the_limits_opens_but_does_not_grow() {
    let dir = tempfile::tempdir().expect("a directory");
    let settings = settings(dir.path());
    let disk = Arc::new(DirDisk::open(dir.path()).expect("it exists"));
    let identity = Identity::new(settings.bootstrap.clone().expect("a new cluster"), 1);
    let lease = |id| GrantedLease { id, ttl_seconds: 86_400, left_seconds: 86_400 };
    let granted: Vec<_> = (1..=1_000_001).map(lease).collect();
    let role = "r".repeat(5000);
    let roles = vec![RoleRecord { name: role.clone(), permissions: Vec::new() }];
    let accounts = Accounts { roles, ..Accounts::default() };
    let import = Import::begin(disk, settings.engine.clone(), identity, 0, &granted, accounts);
    import.and_then(|it| it.finish(Default::default())).expect("imported");
    served_with(settings, dir, async |running| {
        let connection = running.connect().await;
        let mut leases = connection.lease();
        let grant = LeaseGrantRequest { id: 0, ttl: 3600 };
        for id in [1, 2] {
            let rejected = leases.lease_grant(grant).await.expect_err("at or above the limit");
            assert_eq!(rejected.code(), Code::ResourceExhausted, "{rejected}");
            leases.lease_revoke(LeaseRevokeRequest { id }).await.expect("revoked");
        }
        leases.lease_grant(grant).await.expect("there is room for one");
        let lock = LockClient::new(connection.clone()).lock(LockRequest { name: "l".into(), lease: 0 }).await;
        assert_eq!(lock.expect_err("it needs a lease").code(), Code::ResourceExhausted);
        connection.auth().role_delete(AuthRoleDeleteRequest { role }).await.expect("deleted");
    });
}
