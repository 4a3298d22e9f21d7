//! The mirror between clusters with different users, roles and credentials.

use server_base::client::{Client, ClientOptions};
use server_base::protocol::pb::authpb::Permission;
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::tls::PemFiles;

use super::{Mirror, connect};
use crate::common::auth::new_password;
use crate::common::authority::Authority;
use crate::common::hosts::Hosts;
use crate::common::kv::put;
use crate::common::local;
use crate::common::program::port;

/// Changes users or roles, by a `command` that resembles etcdctl's.
async fn change(client: &Client, command: &str) {
    let mut auth = client.auth();
    let changed = match command.split(' ').collect::<Vec<_>>()[..] {
        ["user", "add", name, password] => {
            let (name, password) = (name.into(), password.into());
            auth.user_add(pb::AuthUserAddRequest { name, password, ..Default::default() }).await.map(drop)
        }
        ["user", "passwd", name, password] => {
            auth.user_change_password(new_password(name, password)).await.map(drop)
        }
        ["user", "delete", name] => {
            auth.user_delete(pb::AuthUserDeleteRequest { name: name.into() }).await.map(drop)
        }
        ["user", "grant-role", user, role] => {
            let request = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
            auth.user_grant_role(request).await.map(drop)
        }
        ["role", "add", name] => auth.role_add(pb::AuthRoleAddRequest { name: name.into() }).await.map(drop),
        ["role", "grant-permission", name, key] => {
            let perm = Some(Permission { key: key.to_owned().into(), ..Default::default() });
            let request = pb::AuthRoleGrantPermissionRequest { name: name.into(), perm };
            auth.role_grant_permission(request).await.map(drop)
        }
        ["auth", "enable"] => auth.auth_enable(pb::AuthEnableRequest {}).await.map(drop),
        _ => panic!("unknown command {command}"),
    };
    changed.expect(command);
}

#[tokio::test]
#[ignore = "slow"]
async fn the_cutover_fails_until_a_change_of_users_is_repeated_on_the_target() {
    let clusters = [(); 2].map(|()| Hosts::with_topology("--bcrypt-cost=4").found(1));
    let (from, to) = ([clusters[0].address(0)], [clusters[1].address(0)]);
    let (source, target) = (connect(from[0]).await, connect(to[0]).await);
    let mirror = Mirror::start(&from, &to);
    change(&source, "user add former pw").await;
    mirror.process.signal("USR1");
    mirror.fails(r#"user "former" is only on the source"#);
    Mirror::begin(&from, &to, &[]).lines.find("change them on the target before the cutover");
    change(&target, "user add former pw").await;

    let flags = ["--at-once", "--user=root:new"].map(str::to_owned);
    for (command, cause) in [
        ("user delete former", r#"user "former" is only on the target"#),
        ("user add root old", r#"user "root" is only on the source"#),
        ("user passwd root new", "a password may have changed"),
        ("user grant-role root root", r#"user "root" has other roles"#),
        ("role add app", r#"role "app" is only on the source"#),
        ("role grant-permission app k", r#"role "app" has other permissions"#),
        ("auth enable", "authentication is enabled only on the source"),
    ] {
        change(&source, command).await;
        Mirror::begin(&from, &to, &flags).fails(cause);
        change(&target, command).await;
    }
    assert_eq!(Mirror::begin(&from, &to, &flags).process.exit_code(), Some(0));
}

#[tokio::test]
#[ignore = "slow"]
async fn each_side_has_its_own_ca_certificate_and_password() {
    let dir = tempfile::tempdir().expect("a directory");
    let site = async |name: &str, prefix: &str| {
        let (authority, ca) = (Authority::new(name), dir.path().join(format!("{name}-ca.crt")));
        std::fs::write(&ca, &authority.pem).expect("written");
        let (certificate, key) = authority.issue("root", "127.0.0.1", |_| {}).write(dir.path(), name);
        let address = local(port());
        let options = ClientOptions {
            endpoints: vec![address.to_string()],
            trusted_ca: Some(ca.clone()),
            certificate: Some(PemFiles { certificate: certificate.clone(), key: key.clone() }),
            ..ClientOptions::default()
        };
        let (ca, certificate, key) = (ca.display(), certificate.display(), key.display());
        let flags = format!(
            "--listen-client-urls=https://{address} --cert-file={certificate} --key-file={key} \
             --trusted-ca-file={ca} --client-cert-auth --bcrypt-cost=4"
        );
        let members = Hosts::with_topology(&flags).found(1);
        let client = Client::connect(&options).await.expect("connected");
        for command in [&format!("user add root {name}"), "user grant-role root root", "auth enable"] {
            change(&client, command).await;
        }
        (
            members,
            address,
            client,
            format!("{prefix}cacert={ca} {prefix}cert={certificate} {prefix}key={key}"),
        )
    };
    let (_source, from, client, source_tls) = site("a", "--").await;
    let (_target, to, standby, target_tls) = site("b", "--to-").await;
    let mirror = |flags: &str| {
        let flags = format!("--at-once --user=root:a {source_tls} {flags}");
        Mirror::begin(&[from], &[to], &Vec::from_iter(flags.split_whitespace().map(str::to_owned)))
    };
    mirror("").fails("use --to-cacert");
    mirror(&target_tls).fails("authentication failed");
    mirror("--to-user=root").lines.find("--to-user has no password");
    let file = dir.path().join("password");
    std::fs::write(&file, "b\n").expect("written");
    for user in ["root:b", "", &format!("root --to-password-file={}", file.display())] {
        let revision = put(&client, "k", "v").await;
        assert_eq!(mirror(&format!("{target_tls} --to-user={user}")).process.exit_code(), Some(0), "{user}");
        assert_eq!(standby.revision().await.expect("a revision"), revision);
    }
}
