//! Resets a lost root password as docs/operate/security.md describes.

use tonic::Code;

use super::SHARED_FLAGS;
use crate::common::auth::{authenticate, enable_auth, new_password, with_token};
use crate::common::authority::Authority;
use crate::common::hosts::Hosts;
use crate::common::kv::range;
use crate::common::program::port;
use crate::common::{Connection, eventually};

/// Logs in as root at member `n`. `None` if the password is wrong.
async fn token(hosts: &Hosts, n: usize, password: &str) -> Option<String> {
    let attempt = async || match authenticate(&hosts.connect(n).await, "root", password).await {
        Ok(token) => Some(Some(token)),
        Err(status) => (status.code() == Code::InvalidArgument).then_some(None),
    };
    eventually("a login", attempt).await
}

#[tokio::test]
#[ignore = "slow"]
async fn the_owner_of_a_member_resets_the_root_password_with_a_temporary_ca() {
    for count in [1, 3] {
        let mut hosts = Hosts::new(SHARED_FLAGS);
        hosts.start_together(&Vec::from_iter(0..count), count, "--bcrypt-cost=4");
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
        let change = new_password("root", "new");
        eventually("the new password", async || {
            let stream = ca.client(Some(&root)).connect(port, "h2").await.ok()?;
            Connection::over(stream).await.auth().user_change_password(change.clone()).await.ok()
        })
        .await;
        hosts.stop(0);

        hosts.start(0, count, "");
        for n in 0..count {
            assert_eq!(token(&hosts, n, "lost").await, None);
            let get = with_token(&*token(&hosts, n, "new").await.unwrap(), range("key", ""));
            let pairs = hosts.connect(n).await.kv().range(get).await.unwrap().into_inner().kvs;
            assert_eq!(pairs[0].value, "value");
        }
    }
}
