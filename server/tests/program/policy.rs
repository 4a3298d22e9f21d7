//! `keelson policy` against a running member, and the effects of the policies that it sets.

#![allow(clippy::disallowed_methods, reason = "tests the real binary in real time")]

use std::io::Write as _;
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::protocol::pb::keelsonpb::PolicySetRequest;
use tonic::{Code, Status};

use crate::common::auth::enable_auth_without_roles;
use crate::common::clients::keelsonpb::policies_client::PoliciesClient;
use crate::common::kv::try_put;
use crate::common::program::keelson;
use crate::common::scrape::Scrape;
use crate::common::single::Single;
use crate::common::{Connection, page, soon, within};

const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
const TOO_MANY: &str = "etcdserver: too many requests";

/// How a command ended.
#[derive(Debug)]
struct Outcome {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Single {
    /// Runs `keelson policy` against this member.
    fn policy(&self, words: &str, stdin: &str) -> Outcome {
        run(policy(words).arg(format!("--endpoints={}", self.address)), stdin.as_bytes())
    }

    /// The stdout of a command that must succeed.
    fn ok(&self, words: &str, stdin: &str) -> String {
        let outcome = self.policy(words, stdin);
        assert_eq!(outcome.code, Some(0), "{words}: {outcome:?}");
        outcome.stdout
    }

    /// Waits until the only quota is counted; returns its usage.
    async fn usage(&self) -> Value {
        eventually("the count", async || {
            let usage: Value = serde_json::from_str(&self.ok("usage --json", "")).expect("JSON");
            (usage["exact"] == true).then_some(usage)
        })
        .await
    }

    async fn put(&self, key: &str, value_bytes: usize) -> Result<(), Status> {
        soon(try_put(&self.address, key, "v".repeat(value_bytes))).await.map(drop)
    }
}

fn policy(words: &str) -> Command {
    let mut command = keelson(&["policy".to_owned()]);
    command.args(words.split_whitespace());
    command
}

fn run(command: &mut Command, stdin: &[u8]) -> Outcome {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it runs");
    // The command may exit without reading its input.
    let _ = child.stdin.take().expect("piped").write_all(stdin);
    let output = child.wait_with_output().expect("it ends");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    Outcome { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) }
}

#[track_caller]
fn assert_fails(outcome: &Outcome, want: &str) {
    assert!(outcome.code == Some(1) && outcome.stderr.contains(want), "{want}: {outcome:?}");
}

async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    within(Duration::from_secs(30), async || attempt().await.ok_or(what)).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_quota_is_previewed_set_enforced_and_survives_a_restart() {
    let member = Single::start("");
    for key in ["/a/1", "/a/2", "/a/3"] {
        member.put(key, 96).await.expect("no quota yet");
    }
    let default = member.ok("", "");
    assert_eq!(member.ok("set -", &default), "No changes.\n");

    let quota = "{prefix: \"/a/\", soft_bytes: 100, hard_bytes: 1KiB, hard_keys: 2}";
    let edited = default.replace("quotas:\n", &format!("quotas:\n- {quota}\n"));
    let preview = member.policy("set - --dry-run", &edited);
    assert_eq!(preview.stdout, format!("+ quotas: {quota}\nDry run: the policy was not changed.\n"));
    for warning in ["3 keys, above its hard limit of 2", "300 bytes, above its soft limit of 100"] {
        assert!(preview.stderr.contains(warning), "{preview:?}");
    }
    assert!(member.log.find("dry_run:true").contains("administrative request"));
    assert_eq!(member.ok("show", ""), default);
    member.put("/a/4", 96).await.expect("a dry run sets no quota");

    assert_eq!(member.ok("set -", &edited), format!("+ quotas: {quota}\nThe policy was changed.\n"));
    let member = member.restart();
    assert_eq!(member.ok("show", ""), edited);
    let usage = member.usage().await;
    assert_eq!(json!([usage["bytes"], usage["keys"], usage["state"]]), json!([400, 4, "full"]));
    let table = member.ok("usage", "");
    assert!(
        table.ends_with("\"/a/\"   400 B  100 B       1.0 KiB     4     -          2          full\n"),
        "{table}"
    );

    let rejected = member.put("/a/5", 1).await.expect_err("a new key");
    assert_eq!((rejected.code(), rejected.message()), (Code::ResourceExhausted, NO_SPACE));
    member.put("/a/1", 96).await.expect("an update that does not grow");
    member.put("/b/1", 96).await.expect("another prefix");
    let metrics = Scrape::of(member.address).await;
    for (selector, want) in [
        (r#"keelson_quota_used_bytes{prefix="/a/"}"#, 400.0),
        (r#"keelson_quota_used_keys{prefix="/a/"}"#, 4.0),
        (r#"keelson_quota_limit_bytes{prefix="/a/",kind="soft"}"#, 100.0),
        (r#"keelson_quota_limit_bytes{prefix="/a/",kind="hard"}"#, 1024.0),
        (r#"keelson_quota_limit_keys{prefix="/a/"}"#, 2.0),
        (r#"keelson_quota_soft_exceeded{prefix="/a/"}"#, 1.0),
    ] {
        assert_eq!(metrics.value(selector), want, "{selector}");
    }

    assert_eq!(member.ok("reset", ""), format!("- quotas: {quota}\nThe policy was changed.\n"));
    member.put("/a/5", 1).await.expect("the quota is gone");
}

#[tokio::test]
async fn a_rate_limit_rejects_requests_without_effect() {
    let member = Single::start("");
    member.ok("set -", "rate_limits: [{prefix: /a/, requests_per_second: 1}]\nquotas: [{prefix: /a/}]");
    let mut written = 0;
    let rejected = eventually("a rejection", async || {
        let result = member.put(&format!("/a/{written}"), 1).await;
        written += u32::from(result.is_ok());
        result.err()
    });
    assert_eq!(rejected.await.message(), TOO_MANY);
    assert_eq!(member.usage().await["keys"], written);
    member.put("/b/1", 1).await.expect("another prefix");

    let metrics = Scrape::of(member.address).await;
    assert_eq!(metrics.value(r#"keelson_admission_shed_total{class="default",reason="rate_limit"}"#), 1.0);
    assert_eq!(metrics.value(r#"keelson_admission_shed_total{reason="queue"}"#), 0.0);
    assert!(metrics.value(r#"keelson_admission_served_total{class="default"}"#) > f64::from(written));
    assert_eq!(metrics.select(r#"keelson_admission_wait_seconds_bucket{le="+Inf"}"#).len(), 5);

    // Repeat the put through the JSON gateway; the key is /a/x.
    let body = r#"{"key": "L2EveA=="}"#;
    let put = || {
        let mut stream = TcpStream::connect(member.address).expect("it listens");
        write!(stream, "POST /v3/kv/put HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            .expect("sent");
        std::io::read_to_string(stream).expect("a response")
    };
    eventually("a rejection", async || put().contains(TOO_MANY).then_some(())).await;
}

#[tokio::test]
async fn bad_input_is_rejected_with_its_cause() {
    let member = Single::start("");
    assert!(member.ok("", "").starts_with("rules:\n"), "the default policy is active");
    for (words, stdin, want) in [
        ("set -", "", "run `keelson policy reset`"),
        ("set /nonexistent/policy.yaml", "", "cannot read /nonexistent/policy.yaml"),
        ("set -", "quotas:\n- prefix: a\n  hard_bytes: lots\n", "quotas[0].hard_bytes"),
        ("set -", "quotas:\n\t- prefix: a\n", "line 2 is indented with a tab"),
        ("set -", "\"\\e[2J\": 1", "unknown field `\\u{1b}[2J`"),
        ("set -", "quotas:\n- prefix:\n  hard_keys: 1\n", "quotas[0].prefix: no value"),
        ("set -", "reserve_percent:\n", "reserve_percent: no value"),
        ("set -", "rules: [{class: bulk}, {class: system}]", "rule 2: it can never match"),
    ] {
        assert_fails(&member.policy(words, stdin), want);
    }
    let mut policies = PoliciesClient::new(Connection::new(member.address).await);
    for (policy, code, start) in [
        ("", Code::InvalidArgument, "keelson: invalid policy: "),
        (r#"{"weights": {"bulk": 0}}"#, Code::InvalidArgument, "keelson: invalid policy: the weight"),
    ] {
        let request = PolicySetRequest { policy: policy.to_owned(), dry_run: false };
        let status = soon(policies.policy_set(request)).await.expect_err(policy);
        assert!(status.code() == code && status.message().starts_with(start), "{policy}: {status:?}");
    }
}

#[tokio::test]
async fn only_root_may_use_it_and_no_policy_locks_root_out() {
    let member = Single::start("--bcrypt-cost=4");
    enable_auth_without_roles(&member.connect().await, &[("root", Some("pw")), ("alice", Some("pw"))]).await;

    for words in ["show", "usage", "reset", "reset --dry-run"] {
        assert_fails(&member.policy(words, ""), "authenticate with --user");
        assert_fails(&member.policy(&format!("{words} --user alice:pw"), ""), "requires the root user");
    }
    let hostile = "\
        rules: [{class: bulk, users: [root]}]\n\
        rate_limits: [{user: root, requests_per_second: 1}, {prefix: '', requests_per_second: 1}]\n\
        quotas: [{prefix: '', hard_bytes: 0, hard_keys: 0}, {prefix: a}, {prefix: b}]\n";
    for _ in 0..3 {
        let outcome = member.policy("set - --user root:pw", hostile);
        assert!(outcome.code == Some(0) && outcome.stderr.contains("/registry/leases/"), "{outcome:?}");
    }
    assert!(member.ok("classify --method get --as root --user root:pw", "").starts_with("Class: bulk"));
    assert!(member.ok("reset --user root:pw", "").ends_with("The policy was changed.\n"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_full_store_accepts_heartbeats_unless_the_alarm_is_etcds() {
    for stays in [false, true] {
        let flag = format!("--nospace-alarm-stays={stays}");
        let member = Single::start(&format!(
            "--quota-backend-bytes=4MiB --log-segment-bytes=1MiB --value-compression=false {flag}"
        ));
        let mut keys = 0..;
        let fill = async || member.put(&format!("/fill/{}", keys.next()?), 256 * 1024).await.err();
        assert_eq!(eventually("a full store", fill).await.message(), NO_SPACE);
        let has_alarm = async || page(member.address, "GET", "/health").await.text.contains("NOSPACE");
        eventually("the alarm", async || has_alarm().await.then_some(())).await;

        let mut leases = Connection::new(member.address).await.lease();
        let grant = soon(leases.lease_grant(pb::LeaseGrantRequest { ttl: 60, id: 0 })).await.map(drop);
        for result in [grant, member.put("/registry/leases/kube-node-lease/n1", 500).await] {
            assert_eq!(result.as_ref().err().map(Status::message), stays.then_some(NO_SPACE), "{flag}");
        }
        assert_eq!(member.put("/registry/pods/a", 1).await.expect_err("full").message(), NO_SPACE);
        member.ok("set -", "reserve_percent: 0");
        assert_eq!(member.put("/registry/leases/a", 1).await.expect_err("no reserve").message(), NO_SPACE);
    }
}

#[test]
fn requests_are_classified_by_a_file_in_any_encoding() {
    let text = "rules:\r\n- {class: bulk, users: [é]}\r\n- {class: events, prefixes: [/a/]}\r\n";
    let marked = format!("\u{feff}{text}");
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for file in [text.as_bytes(), marked.as_bytes(), &utf16] {
        for (request, want) in [
            ("write /a/1 --as é", "Class: bulk (weight 1)\nRule 1: {class: bulk, users: [\"é\"]}\n"),
            ("list /a/ --json", "{\"class\":\"events\",\"rule\":2,\"weight\":8}\n"),
            ("list /a", "Class: default (weight 16)\nNo rule matches.\n"),
        ] {
            let outcome = run(&mut policy(&format!("classify --file - --method {request}")), file);
            assert_eq!(outcome.stdout, want, "{outcome:?}");
        }
    }
    assert_eq!(run(&mut policy("classify --file - --method lease /a/"), text.as_bytes()).code, Some(2));
}

#[test]
fn a_closed_pipe_is_no_error_but_a_full_disk_is() {
    for words in [&["policy", "--help"][..], &["check", "--help"], &["--help"]] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let output = keelson(&[]).args(words).stdout(writer).output().expect("it runs");
        assert!(output.status.success() && output.stderr.is_empty(), "{words:?}: {output:?}");
        let full = std::fs::File::create("/dev/full").expect("the device");
        let output = keelson(&[]).args(words).stdout(full).output().expect("it runs");
        assert_eq!(output.status.code(), Some(1), "{words:?}: {output:?}");
    }
}

#[tokio::test]
async fn the_shown_policy_has_the_default_rules_and_can_be_set() {
    let current = Single::start("");
    let shown = current.ok("show", "");
    assert_eq!(shown.matches("kubernetes:").count(), 2, "{shown}");
    assert_eq!(current.ok("set -", &shown), "No changes.\n");
    assert!(!current.ok("set -", "weights: {lists: 9}").contains("rule"));
}
