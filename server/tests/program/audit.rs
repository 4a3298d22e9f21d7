//! The audit log has every request that is denied for lack of the role root.

use bytes::Bytes;
use prost::Message as _;
use prost_types::FileDescriptorSet;
use server_base::protocol::pb::etcdserverpb as pb;
use server_member::metrics::grpc::Method;
use tonic::Code;

use crate::common::auth::{authenticate, enable_auth_without_roles, with_token};
use crate::common::program::port;
use crate::common::single::Single;
use crate::common::{RawCodec, local, page, soon};

/// Services that check permissions on keys.
const BY_KEYS: [&str; 4] = ["Watch", "Lease", "Lock", "Election"];

#[tokio::test]
async fn every_denied_method_is_logged() {
    let status = port();
    let member = Single::start(&format!("--bcrypt-cost=4 --listen-status-urls=http://127.0.0.1:{status}"));
    let logged = |method: &str, parts: &[&str]| {
        let line = member.log.find(&format!(r#""method":"{method}","request""#));
        let always = ["administrative request", r#""remote-addr":"127.0.0.1:"#];
        assert!(always.iter().chain(parts).all(|part| line.contains(part)), "{line}");
    };
    let connection = member.connect().await;

    // A long unknown field does not hide a change.
    let mut padded = pb::AlarmRequest { action: 2, member_id: 1, alarm: 1 }.encode_to_vec();
    prost::encoding::bytes::encode(99, &vec![0_u8; 200_000], &mut padded);
    connection.unary(Method::MaintenanceAlarm.path(), padded).await.expect("disarmed");
    logged(Method::MaintenanceAlarm.path(), &[r#""code":"Ok""#]);

    enable_auth_without_roles(&connection, &[("root", Some("p")), ("app", Some("p"))]).await;
    logged(Method::AuthEnable.path(), &[r#""level":"info""#]);
    let token = authenticate(&connection, "app", "p").await.expect("logged in");
    let mut grpc = tonic::client::Grpc::new(connection);

    let mut not_denied = Vec::new();
    for file in FileDescriptorSet::decode(server_base::protocol::pb::DESCRIPTORS).expect("valid").file {
        for service in file.service.iter().filter(|service| !BY_KEYS.contains(&service.name())) {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let request = with_token(&*token, Bytes::new());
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
        assert_eq!(page(local(status), "GET", path).await.status, 401);
        logged(path, &[r#""level":"warn""#]);
    }
}
