//! The audit log has every request that is denied for lack of the role root.

use bytes::Bytes;
use prost::Message as _;
use prost_types::FileDescriptorSet;
use server_base::protocol::pb::etcdserverpb as pb;
use server_member::metrics::grpc::Method;
use tonic::{Code, Request};

use crate::common::clients::etcdserverpb::auth_client::AuthClient;
use crate::common::program::{Running, keelson, member, port};
use crate::common::{Connection, RawCodec, page, soon};

/// Services that check permissions on keys.
const BY_KEYS: [&str; 4] = ["Watch", "Lease", "Lock", "Election"];

#[tokio::test]
async fn every_denied_method_is_logged() {
    let (dir, client, status) = (tempfile::tempdir().expect("a directory"), port(), port());
    let mut args = member(dir.path(), client, port());
    args.extend(["--bcrypt-cost=4".to_owned(), format!("--listen-status-urls=http://127.0.0.1:{status}")]);
    let (_running, lines) = Running::ready(&mut keelson(&args));
    let logged = |method: &str, parts: &[&str]| {
        let line = lines.find(&format!(r#""method":"{method}","request""#));
        let always = ["administrative request", r#""remote-addr":"127.0.0.1:"#];
        assert!(always.iter().chain(parts).all(|part| line.contains(part)), "{line}");
    };
    let connection = Connection::new(([127, 0, 0, 1], client).into()).await;

    // A long unknown field does not hide a change.
    let mut padded = pb::AlarmRequest { action: 2, member_id: 1, alarm: 1 }.encode_to_vec();
    prost::encoding::bytes::encode(99, &vec![0_u8; 200_000], &mut padded);
    let mut grpc = tonic::client::Grpc::new(connection.clone());
    let path = Method::MaintenanceAlarm.path().parse().expect("a path");
    soon(grpc.unary(Request::new(padded.into()), path, RawCodec)).await.expect("disarmed");
    logged(Method::MaintenanceAlarm.path(), &[r#""code":"Ok""#]);

    let mut auth = AuthClient::new(connection.clone());
    for name in ["root", "app"] {
        let user = pb::AuthUserAddRequest { name: name.into(), password: "p".into(), ..Default::default() };
        soon(auth.user_add(user)).await.expect("added");
    }
    let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    soon(auth.user_grant_role(grant)).await.expect("granted");
    soon(auth.auth_enable(pb::AuthEnableRequest {})).await.expect("enabled");
    logged(Method::AuthEnable.path(), &[r#""level":"info""#]);
    let login = pb::AuthenticateRequest { name: "app".into(), password: "p".into() };
    let token = soon(auth.authenticate(login)).await.expect("logged in").into_inner().token;

    let mut not_denied = Vec::new();
    for file in FileDescriptorSet::decode(server_base::protocol::pb::DESCRIPTORS).expect("valid").file {
        for service in file.service.iter().filter(|service| !BY_KEYS.contains(&service.name())) {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let mut request = Request::new(Bytes::new());
                request.metadata_mut().insert("token", token.parse().expect("text"));
                grpc.ready().await.expect("connected");
                let response =
                    soon(grpc.server_streaming(request, path.parse().expect("a path"), RawCodec)).await;
                if response.is_err_and(|status| status.code() == Code::PermissionDenied) {
                    logged(&path, &[r#""level":"warn""#, r#""user-name":"app""#, "PermissionDenied"]);
                } else {
                    not_denied.push(method.name().to_owned());
                }
            }
        }
    }
    not_denied.sort();
    assert_eq!(
        not_denied.join(" "),
        "Alarm AuthStatus Authenticate DeleteRange MemberList Put Range RangeStream Status Txn VersionList"
    );

    for path in ["/api/cluster", "/api/ranges", "/api/samples", "/api/space", "/api/activity"] {
        assert_eq!(page(([127, 0, 0, 1], status).into(), "GET", path).await.status, 401);
        logged(path, &[r#""level":"warn""#]);
    }
}
