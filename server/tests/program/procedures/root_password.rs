//! Resets a lost root password as docs/operate/security.md describes.

use server_base::protocol::pb::etcdserverpb as pb;
use tonic::Code;

use super::SHARED_FLAGS;
use crate::common::auth::enable_auth;
use crate::common::authority::Authority;
use crate::common::clients::etcdserverpb::auth_client::AuthClient;
use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::hosts::Hosts;
use crate::common::program::{READY, port};
use crate::common::{Connection, eventually};

/// Logs in as root at member `n`. `None` if the password is wrong.
async fn token(hosts: &Hosts, n: usize, password: &str) -> Option<String> {
    let login = pb::AuthenticateRequest { name: "root".into(), password: password.into() };
    eventually("a login", async || {
        match AuthClient::new(hosts.connect(n).await).authenticate(login.clone()).await {
            Ok(response) => Some(Some(response.into_inner().token)),
            Err(status) => (status.code() == Code::InvalidArgument).then_some(None),
        }
    })
    .await
}

#[tokio::test]
async fn the_owner_of_a_member_resets_the_root_password_with_a_temporary_ca() {
    for count in [1, 3] {
        let mut hosts = Hosts::new(SHARED_FLAGS);
        (0..count).for_each(|n| hosts.spawn(n, count, "--bcrypt-cost=4"));
        (0..count).for_each(|n| drop(hosts.logs(n, READY)));
        hosts.put(0, "key", "value").await;
        enable_auth(hosts.connect(0).await, &[("root", "lost")], None).await;
        hosts.stop(0);

        let (ca, port) = (Authority::new("rescue"), port());
        let root = ca.issue("root", "127.0.0.1", |_| {});
        root.write(hosts.root(), "root");
        std::fs::write(hosts.root().join("rescue.crt"), &ca.pem).unwrap();
        let rescue = format!(
            "--listen-client-urls=https://127.0.0.1:{port} --cert-file=root.crt --key-file=root.key \
             --client-cert-auth --trusted-ca-file=rescue.crt --bcrypt-cost=4"
        );
        hosts.start(0, count, &rescue);
        let change = pb::AuthUserChangePasswordRequest {
            name: "root".into(),
            password: "new".into(),
            ..Default::default()
        };
        eventually("the new password", async || {
            let stream = ca.client(Some(&root)).connect(port, "h2").await.ok()?;
            AuthClient::new(Connection::over(stream).await).user_change_password(change.clone()).await.ok()
        })
        .await;
        hosts.stop(0);

        hosts.start(0, count, "");
        for n in 0..count {
            assert_eq!(token(&hosts, n, "lost").await, None);
            let mut get = tonic::Request::new(pb::RangeRequest { key: "key".into(), ..Default::default() });
            get.metadata_mut().insert("token", token(&hosts, n, "new").await.unwrap().parse().unwrap());
            let pairs = KvClient::new(hosts.connect(n).await).range(get).await.unwrap().into_inner().kvs;
            assert_eq!(pairs[0].value, "value");
        }
    }
}
