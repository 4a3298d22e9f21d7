//! No secret appears in a log line, an error or a metric, even on failures and at the most verbose log level.

use bytes::Bytes;
use server_base::protocol::pb::authpb::{Permission, permission::Type};
use server_base::protocol::pb::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserGrantRoleRequest,
    DefragmentRequest,
};
use tonic::Status;

use crate::common::auth::{add_user, authenticate, new_password, with_token};
use crate::common::authority::Authority;
use crate::common::kv::{put_request, range};
use crate::common::program::{Running, keelson, member, port};
use crate::common::{Connection, local, page, runtime, soon};

const SIGNING: &str = "what-tokens-are-signed-with";
const PASSWORDS: [&str; 4] =
    ["roots-password", "alices-password", "alices-second-password", "a-wrong-password"];
const VALUE: &str = "a-value-that-is-nobodys-business";

/// Exercises a member with `more` flags. Returns all its output, and the secrets that it was given.
fn told(more: &[String]) -> (Vec<String>, Vec<String>) {
    let dir = tempfile::tempdir().expect("a directory");
    let (authority, client, metrics) = (Authority::new("ours"), port(), port());
    let ca = dir.path().join("ca.crt");
    std::fs::write(&ca, &authority.pem).expect("written");
    let (own, alices) = (authority.issue("", "127.0.0.1", |_| {}), authority.issue("", "a", |_| {}));
    let (certificate, key) = own.write(dir.path(), "server");
    let mut args = member(dir.path(), 1, port());
    args.extend([
        format!("--listen-client-urls=https://127.0.0.1:{client}"),
        format!("--listen-metrics-urls=http://127.0.0.1:{metrics}"),
        format!("--trusted-ca-file={}", ca.display()),
        format!("--cert-file={}", certificate.display()),
        format!("--key-file={}", key.display()),
        "--bcrypt-cost=4".to_owned(),
        // Log every call as a slow request.
        "--log-level=debug".to_owned(),
        "--metrics=extensive".to_owned(),
        "--warning-apply-duration=1ns".to_owned(),
        "--warning-unary-request-duration=1ns".to_owned(),
    ]);
    args.extend_from_slice(more);
    let (running, lines) = Running::ready(&mut keelson(&args));
    let mut secrets: Vec<String> =
        PASSWORDS.iter().chain([&SIGNING, &VALUE]).map(|&s| s.to_owned()).collect();
    // Search for one line of each private key, and for the prefixes of bcrypt hashes.
    secrets.extend([&own, &alices].map(|pair| pair.key.lines().nth(1).expect("a line").to_owned()));
    secrets.extend(["PRIVATE KEY", "$2b$", "$2a$"].map(str::to_owned));
    let mut told = Vec::new();
    let runtime = runtime();
    runtime.block_on(async {
        let stream = authority.client(Some(&alices)).connect(client, "h2").await.expect("let in");
        let connection = Connection::over(stream).await;
        let (mut auth, mut kv) = (connection.auth(), connection.kv());
        let [roots, first, second, wrong] = PASSWORDS.map(str::to_owned);
        for (name, password) in [("root", roots.clone()), ("alice", first.clone())] {
            add_user(&connection, name, Some(&password)).await;
        }
        let grant =
            |user: &str, role: &str| AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
        soon(auth.user_grant_role(grant("root", "root"))).await.expect("granted");
        soon(auth.role_add(AuthRoleAddRequest { name: "app".into() })).await.expect("added");
        let perm = Permission { perm_type: Type::Readwrite as i32, key: "k".into(), range_end: Bytes::new() };
        let permission = AuthRoleGrantPermissionRequest { name: "app".into(), perm: Some(perm) };
        soon(auth.role_grant_permission(permission)).await.expect("granted");
        soon(auth.user_grant_role(grant("alice", "app"))).await.expect("granted");
        soon(auth.auth_enable(AuthEnableRequest {})).await.expect("enabled");

        let mut errors: Vec<Status> = Vec::new();
        errors.extend(authenticate(&connection, "alice", &wrong).await.err());
        let mut tokens = Vec::new();
        for (name, password) in [("root", &roots), ("alice", &first)] {
            tokens.push(authenticate(&connection, name, password).await.expect("logged in"));
        }
        let (root, alice) = (&*tokens[0], &*tokens[1]);
        let put = |key: &str| put_request(key, VALUE);
        soon(kv.put(with_token(alice, put("k")))).await.expect("hers");
        errors.extend(soon(kv.put(with_token(alice, put("other")))).await.err());
        // An invalid token that differs only in its last character is almost as sensitive.
        let mut bent = alice.to_owned();
        bent.pop();
        bent.push('~');
        errors.extend(soon(kv.put(with_token(&*bent, put("k")))).await.err());
        errors.extend(soon(kv.put(put("k"))).await.err());
        let get = range("k", "");
        soon(kv.range(with_token(alice, get))).await.expect("hers");
        let change = new_password("alice", &second);
        errors.extend(soon(auth.user_change_password(with_token(alice, change.clone()))).await.err());
        soon(auth.user_change_password(with_token(root, change))).await.expect("changed");
        errors.extend(soon(kv.put(with_token(alice, put("k")))).await.err());
        let mut maintenance = connection.maintenance();
        errors.extend(soon(maintenance.defragment(with_token(alice, DefragmentRequest {}))).await.err());
        assert_eq!(errors.len(), 7, "{errors:?}");
        told.extend(errors.iter().map(|error| format!("{error:?}")));

        let page = page(local(metrics), "GET", "/metrics").await;
        assert!(page.text.contains("grpc_server_handling_seconds"), "all that there is");
        told.extend(page.text.lines().map(str::to_owned));
        for token in tokens {
            // A JWT's header and a simple token's index are not secret, so take the longest part.
            let secret = token.split('.').max_by_key(|part| part.len()).expect("a part");
            secrets.push(secret.to_owned());
        }
    });
    running.end("TERM");
    told.extend(lines.rest());
    (told, secrets)
}

#[test]
#[ignore = "slow"]
fn no_secret_is_told() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), SIGNING).expect("written");
    let signed = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", file.path().display());
    for more in [vec![], vec![signed]] {
        let (told, secrets) = told(&more);
        for secret in &secrets {
            let line = told.iter().find(|line| line.contains(secret.as_str()));
            assert!(line.is_none(), "{secret:?} is told: {}", line.expect("it is"));
        }

        // Administrative requests are logged, whether or not they were allowed.
        let lines: Vec<&String> =
            told.iter().filter(|line| line.contains("administrative request")).collect();
        for (user, method, request, code) in [
            ("", "Auth/UserAdd", r#"user:\"root\""#, "Ok"),
            ("", "Auth/RoleGrantPermission", r#"role:\"app\" permission:READWRITE key:\"k\""#, "Ok"),
            ("alice", "Auth/UserChangePassword", "", "PermissionDenied"),
            ("root", "Auth/UserChangePassword", r#"user:\"alice\""#, "Ok"),
        ] {
            let wanted = [
                format!(r#""user-name":"{user}""#),
                format!(r#""method":"/etcdserverpb.{method}""#),
                format!(r#""request":"{request}""#),
                format!(r#""code":"{code}""#),
                r#""remote-addr":"127.0.0.1:"#.to_owned(),
            ];
            let is_there = lines.iter().any(|line| wanted.iter().all(|part| line.contains(part)));
            assert!(is_there, "{wanted:?} is not among {lines:#?}");
        }
    }
}
