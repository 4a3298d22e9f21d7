//! `keelson doctor` against real members. The rules have table tests, and `scripts/tests/doctor/findings.sh`
//! causes each finding.

use std::io::Read as _;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::common::auth::{authenticate, enable_auth, with_token};
use crate::common::authority::Authority;
use crate::common::hosts::Hosts;
use crate::common::kv::{put, try_put};
use crate::common::program::{keelson, port, succeeds};
use crate::common::{soon, within};
use crate::peer_tls::peer_files;
use server_base::protocol::pb::etcdserverpb::alarm_request::AlarmAction;
use server_base::protocol::pb::etcdserverpb::{AlarmRequest, AlarmType, PutRequest};

const DEADLINE: Duration = Duration::from_secs(60);

/// The exit code, and stdout followed by stderr.
fn run(command: &mut Command) -> (i32, String) {
    let output = command.output().expect("it runs");
    (
        output.status.code().expect("it exits"),
        String::from_utf8([output.stdout, output.stderr].concat()).expect("text"),
    )
}

fn at(hosts: &Hosts, n: usize, words: &str) -> (i32, String) {
    run(&mut hosts.keelson(&format!("{words} --endpoints={}", hosts.client_url(n))))
}

/// Waits until the command exits with `code` and prints each of `parts`. Returns its output.
async fn until(hosts: &Hosts, n: usize, words: &str, code: i32, parts: &[&str]) -> String {
    within(DEADLINE, async || match at(hosts, n, words) {
        (got, text) if got == code && parts.iter().all(|part| text.contains(part)) => Ok(text),
        (got, text) => Err(format!("{words} exited with {got}; expected {code} and {parts:?} in:\n{text}")),
    })
    .await
}

#[tokio::test]
#[ignore = "slow"]
async fn it_follows_a_cluster_from_health_to_the_loss_of_its_quorum() {
    let mut hosts = Hosts::new("--bcrypt-cost=4").found(3);
    let healthy = until(&hosts, 0, "doctor", 0, &["OK: no findings\nMembers: 3 of 3 respond"]).await;
    assert_eq!(healthy.lines().count(), 5, "{healthy}");
    assert!(!healthy.contains("group") && !healthy.contains("set"), "{healthy}");
    until(&hosts, 0, "doctor --safe-to-stop=m1", 0, &["it is safe to stop m1"]).await;
    until(&hosts, 0, "doctor --safe-to-stop=m9", 3, &["the members are m0, m1, m2"]).await;

    hosts.signal(2, "STOP");
    until(&hosts, 0, "doctor", 2, &["CRITICAL quorum-at-risk (m2)", "WARNING member-stalled (m2)"]).await;
    hosts.kill(2);
    let want = json!([["critical", "quorum-at-risk", ["m2"]], ["warning", "member-down", ["m2"]]]);
    within(DEADLINE, async || {
        let (code, text) = at(&hosts, 0, "doctor --json");
        let report: Value = serde_json::from_str(&text).expect("JSON");
        let findings = report["findings"].as_array().expect("a list").iter();
        let findings =
            Value::from_iter(findings.map(|it| json!([it["severity"], it["name"], it["members"]])));
        if code == 2 && report["status"] == "critical" && findings == want { Ok(()) } else { Err(text) }
    })
    .await;
    until(&hosts, 0, "doctor --safe-to-stop=m1", 2, &["needs 2", "m2 is down"]).await;
    until(&hosts, 0, "doctor --safe-to-stop=m2", 0, &[]).await;
    until(&hosts, 0, "top --once", 0, &["member m2 is unreachable (seen by m"]).await;

    // Without a login there are only metrics, and those show a lost quorum too.
    enable_auth(hosts.connect(0).await, &[("root", "root"), ("alice", "alice")], None).await;
    until(&hosts, 0, "doctor --user=root:root", 2, &["member-down (m2)"]).await;
    let denied =
        until(&hosts, 0, "doctor --user=alice:alice", 1, &["only metrics", "permission denied"]).await;
    assert!(!denied.contains("m2"), "{denied}");
    let all = Vec::from_iter((0..3).map(|n| hosts.client_url(n))).join(",");
    let alarm =
        AlarmRequest { action: AlarmAction::Activate.into(), alarm: AlarmType::Corrupt.into(), member_id: 1 };
    let connection = hosts.connect(0).await;
    let token = authenticate(&connection, "root", "root").await.expect("a token");
    soon(connection.maintenance().alarm(with_token(&*token, alarm))).await.expect("raised");
    within(DEADLINE, async || {
        let (code, text) = run(&mut hosts.keelson(&format!("doctor --endpoints={all}")));
        let has_all =
            ["quorum-at-risk", "member-down", "alarm-corrupt"].iter().all(|name| text.contains(name));
        if code == 2 && has_all && text.matches("not-examined").count() == 1 { Ok(()) } else { Err(text) }
    })
    .await;
    hosts.kill(1);
    until(&hosts, 0, "doctor", 2, &["CRITICAL quorum-lost"]).await;
    until(&hosts, 0, "doctor --safe-to-stop=m0 --json", 3, &[r#""error":"the members' names are unknown"#])
        .await;
}

#[test]
fn the_state_is_unknown_without_a_member_or_with_a_usage_error() {
    let endpoint = format!("--endpoints=127.0.0.1:{}", port());
    for (word, want) in
        [("--json", r#""status":"unknown""#), ("--user=a:b", "UNKNOWN: no member"), ("--fix", "--fix")]
    {
        let (code, text) = run(keelson(&[]).args(["doctor", word, &endpoint]));
        assert!(code == 3 && text.contains(want), "{word}: {code}: {text}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_peer_certificate_of_another_ca_is_reported_before_a_restart() {
    let mut hosts = Hosts::new("");
    hosts.peer_scheme = "https";
    let (ours, theirs) = (Authority::new("ours"), Authority::new("theirs"));
    std::fs::write(hosts.root().join("ca.crt"), &ours.pem).expect("written");
    let renew = |hosts: &Hosts, n, ca: &Authority| {
        peer_files(hosts, &format!("m{n}"), &ca.issue("m", "127.0.0.1", |_| {}))
    };
    (0..3).for_each(|n| hosts.spawn(n, 3, &renew(&hosts, n, &ours)));
    hosts.until_serving(&[0, 1, 2]);

    renew(&hosts, 2, &theirs);
    assert!(hosts.logs(2, "no longer trusts its own certificate").contains("unknown authority"));
    until(&hosts, 0, "doctor", 2, &["certificate-rejected (m2)", "m0, m1 will reject", "unknown authority"])
        .await;
    until(&hosts, 0, "doctor --safe-to-stop=m2", 2, &["will reject the peer certificate of m2"]).await;
    renew(&hosts, 2, &ours);
    until(&hosts, 0, "doctor", 0, &[]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_bundle_has_no_value_credential_or_key_name() {
    const PLANTED: &str = "planted";
    let mut hosts = Hosts::new(
        "--bcrypt-cost=4 --metrics=extensive --warning-unary-request-duration=1ns --warning-apply-duration=1ns \
         --raft-groups=2 --raft-boundaries=/planted-boundary --value-compression-exclude=/planted-exclusion/ \
         --initial-cluster-token=planted-token --discovery-password=planted-password --quota-backend-bytes=4MiB",
    );
    hosts.peer_scheme = "https";
    let ca = Authority::new("ca");
    std::fs::write(hosts.root().join("ca.crt"), &ca.pem).expect("written");
    let mut pair = ca.issue("m0", "127.0.0.1", |_| {});
    pair.certificate += &pair.key;
    let mut command = hosts.command(0, 1, &peer_files(&hosts, "m0", &pair));
    hosts.spawn_command(0, command.env("ETCD_UNKNOWN", "planted-variable"));
    hosts.until_serving(&[0]);

    let policy = "quotas: [{prefix: /planted-quota/, soft_keys: 1}]\n\
                  rate_limits: [{prefix: /planted-limit/, requests_per_second: 1}]";
    std::fs::write(hosts.root().join("policy.yaml"), policy).expect("written");
    for words in ["policy set policy.yaml", "ranges split --at=/planted-split"] {
        succeeds(&mut hosts.keelson(&format!("{words} --endpoints={}", hosts.client_url(0))));
    }
    let connection = hosts.connect(0).await;
    for key in ["/planted-quota/a", "/planted-quota/b", "/registry/secrets/planted-namespace/planted-name"] {
        soon(put(&connection, key, "planted-value")).await;
    }
    // Values that do not compress, until the history is a finding.
    for _ in 0..8 {
        soon(put(&connection, "/planted-large/key", Vec::from_iter((0..160_000).map(|_| fastrand::u8(..)))))
            .await;
    }
    enable_auth(connection.clone(), &[("root", "planted-login")], None).await;
    let token = authenticate(&connection, "root", "planted-login").await.expect("a token");
    soon(try_put(&connection, "/planted-denied", "planted-value")).await.expect_err("no login");

    let (path, root) = (hosts.root().join("report.tar.gz"), "--user=root:planted-login");
    let (bytes, text) = within(DEADLINE, async || {
        for _ in 0..20 {
            let request = PutRequest { key: "/planted-limit/key".into(), ..Default::default() };
            _ = soon(connection.kv().put(with_token(&*token, request))).await;
        }
        _ = std::fs::remove_file(&path);
        let [doctor, top] = ["doctor --bundle=report.tar.gz", "top --once"].map(|it| format!("{it} {root}"));
        let text = at(&hosts, 0, &doctor).1 + &at(&hosts, 0, &top).1;
        let shown = [
            "under /planted-limit/",
            "prefix /planted-quota/",
            "largest prefix is /planted-large/",
            "Rejected: ",
            "REJECTED/S",
            "/planted-split",
        ];
        if !shown.iter().all(|key| text.contains(key)) {
            return Err(text);
        }
        let (bytes, mut text) = (std::fs::read(&path).expect("the bundle"), String::new());
        flate2::read::GzDecoder::new(&bytes[..]).read_to_string(&mut text).expect("an archive of text files");
        // The metrics of ranges come from a measurement in the background.
        let parts = [
            "keelson-doctor/findings.json",
            "requests-rejected",
            "history-not-compacted",
            "the prefix (hidden",
            "range split at (hidden)",
            "keelson_range_bytes{",
            "grpc_server_handled_total{",
            "\"raft-boundaries\"",
            "\"4MiB\"",
            "took too long",
        ];
        match parts.iter().find(|part| !text.contains(**part)) {
            Some(part) => Err(format!("the bundle lacks {part}")),
            None => Ok((bytes, text)),
        }
    })
    .await;

    for secret in [PLANTED, &token, "PRIVATE KEY", pair.key.lines().nth(1).expect("PEM")] {
        assert_eq!(text.lines().find(|line| line.contains(secret)), None, "{secret}");
    }
    until(&hosts, 0, &format!("doctor --bundle=report.tar.gz {root}"), 3, &["cannot write report.tar.gz"])
        .await;
    assert_eq!(std::fs::read(&path).expect("the bundle"), bytes, "a file is not replaced");
}
