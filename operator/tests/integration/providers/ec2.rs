use std::sync::{Arc, Mutex};

use http::HeaderMap;
use operator::provider::Providers;
use reqsign::hash::{hex_hmac_sha256, hex_sha256, hmac_sha256};
use serde_json::{Value, json};

use super::{RequestLog, ask, check, providers_with_nodes, request, stub, texts};

const ID: &str = "aws:///eu-west-1a/i-7";
const DESCRIBE: &str = "Action=DescribeAutoScalingInstances";
pub(crate) const TERMINATE_IN_GROUP: &str = "Action=TerminateInstanceInAutoScalingGroup";
const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "AKID"), ("AWS_SECRET_ACCESS_KEY", "secret")];

/// A provider for which all services and the instance metadata service are the stub at `url`.
fn ec2(url: &str, environment: &[(&str, &str)], nodes: Vec<Value>) -> Result<Providers, String> {
    let fixed = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", url), ("AWS_REGION", "eu-west-1")];
    providers_with_nodes(json!({ "ec2": { "endpoint": url } }), &[&fixed, environment].concat(), nodes)
}

fn terminating(state: &str) -> (u16, String) {
    let text = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <TerminateInstancesResponse xmlns=\"http://ec2.amazonaws.com/doc/2016-11-15/\"><instancesSet><item>\
         <instanceId>i-7</instanceId><currentState><code>32</code><name>{state}</name></currentState>\
         <previousState><code>16</code><name>running</name></previousState></item></instancesSet>\
         </TerminateInstancesResponse>"
    );
    (200, text)
}

fn described(state: Option<&str>) -> (u16, String) {
    let set = state.map_or("<reservationSet/>".to_owned(), |state| {
        format!(
            "<reservationSet>\n<item><groupSet/><instancesSet><item><instanceState><code>0</code><name>{state}</name>\
             </instanceState><tagSet><item><key>a</key><value>b &amp; c</value></item></tagSet></item></instancesSet>\
             </item>\n</reservationSet>"
        )
    });
    (200, format!("<DescribeInstancesResponse><requestId>r</requestId>{set}</DescribeInstancesResponse>"))
}

/// The instance's state in its group; empty if it is in none.
fn in_group(state: &str) -> (u16, String) {
    let member =
        format!("<member><InstanceId>i-7</InstanceId><LifecycleState>{state}</LifecycleState></member>");
    let members = if state.is_empty() { "" } else { &member };
    let text = format!(
        "<DescribeAutoScalingInstancesResponse><DescribeAutoScalingInstancesResult><AutoScalingInstances>{members}\
         </AutoScalingInstances></DescribeAutoScalingInstancesResult></DescribeAutoScalingInstancesResponse>"
    );
    (200, text)
}

/// A stub for an instance that is in no group.
async fn ungrouped(respond: impl Fn(&str) -> (u16, String) + Send + Sync + 'static) -> (String, RequestLog) {
    stub(move |text| if text.contains(DESCRIBE) { in_group("") } else { respond(text) }).await
}

/// The provider `cloud`, for instances in a group that responds to `action` with this error.
pub(crate) async fn failing_group(action: &'static str, code: &str, message: &str) -> Providers {
    let error = format!(
        "<ErrorResponse><Error><Code>{code}</Code><Message>{message}</Message></Error></ErrorResponse>"
    );
    let (url, _) = stub(move |text| match text {
        _ if text.contains(action) => (400, error.clone()),
        _ if text.contains(DESCRIBE) => in_group("InService"),
        _ => terminating("terminated"),
    })
    .await;
    ec2(&url, &KEYS, vec![]).expect("complete")
}

fn error(status: u16, code: &str) -> (u16, String) {
    let error = format!("<Error><Code>{code}</Code><Message>no</Message></Error>");
    (status, format!("<Response><Errors>{error}</Errors><RequestID>r</RequestID></Response>"))
}

/// Verifies a Signature Version 4 made with the key `secret`, as AWS would. Returns the access key ID and the
/// service.
fn verify(text: &str, headers: &HeaderMap) -> String {
    let header = |name: &str| headers[name].to_str().expect("text");
    let field = |name: &str| {
        let (_, rest) = header("authorization").split_once(name).expect(name);
        rest.split(',').next().expect("a value")
    };
    let (id, scope) = field("Credential=").split_once('/').expect("a scope");
    let names = field("SignedHeaders=");
    let lines: String = names.split(';').map(|name| format!("{name}:{}\n", header(name))).collect();
    let body = text.strip_prefix("POST / ").expect("a form");
    let canonical = format!("POST\n/\n\n{lines}\n{names}\n{}", hex_sha256(body.as_bytes()));
    let signed =
        format!("AWS4-HMAC-SHA256\n{}\n{scope}\n{}", header("x-amz-date"), hex_sha256(canonical.as_bytes()));
    let key = scope.split('/').fold(b"AWS4secret".to_vec(), |key, part| hmac_sha256(&key, part.as_bytes()));
    assert_eq!(field("Signature="), hex_hmac_sha256(&key, signed.as_bytes()), "{canonical}");
    assert!(names.contains("host") && scope.contains("/eu-west-1/"), "{names} {scope}");
    format!("{id} {}", scope.split('/').nth(2).expect("a service"))
}

#[tokio::test]
async fn an_instance_is_terminated_with_a_signed_request() {
    for (response, want) in [
        (terminating("shutting-down"), Ok(false)),
        (terminating("terminated"), Ok(true)),
        ((200, terminating("shutting-down").1.replace("running", "terminated")), Ok(true)),
        (error(400, "OperationNotPermitted"), Err("TerminateInstances: OperationNotPermitted: no")),
        ((502, "InvalidInstanceID.NotFound".to_owned()), Err("502 Bad Gateway")),
        ((200, "<html/>".to_owned()), Err("unexpected response")),
    ] {
        let (url, received) = ungrouped(move |_| response.clone()).await;
        check(ask(&ec2(&url, &KEYS, vec![]).expect("complete"), &request(ID, true)).await, want, "terminate");
        let (text, headers) = received.lock().expect("no panic")[1].clone();
        assert_eq!(verify(&text, &headers), "AKID ec2");
        assert_eq!(
            texts(&received)[1..],
            ["POST / Action=TerminateInstances&Version=2016-11-15&InstanceId.1=i-7"]
        );
    }
}

#[tokio::test]
async fn an_invisible_instance_is_gone_only_in_the_right_account() {
    let node = |name: &str, id: &str, ready: &str| {
        let status = json!({ "conditions": [{ "type": "Ready", "status": ready }] });
        json!({ "metadata": { "name": name }, "spec": { "providerID": id }, "status": status })
    };
    let (ready, dead) = (node("node-a", ID, "True"), node("node-a", ID, "Unknown"));
    let peer = node("node-b", "aws:///eu-west-1b/i-8", "True");
    let foreign = node("node-c", "aws:///us-east-1a/i-9", "True");
    for failure in [error(400, "InvalidInstanceID.NotFound"), error(403, "UnauthorizedOperation")] {
        for (state, nodes, sees_peer, want, why) in [
            (None, vec![&dead, &peer], true, Ok(true), "terminated more than an hour ago"),
            (None, vec![&peer], true, Ok(true), "the same, and its node is deleted"),
            (None, vec![], false, Ok(true), "no node to delete, and none to compare with"),
            (None, vec![&dead, &peer], false, Err("other instances are not visible"), "wrong account"),
            (None, vec![&peer], false, Err("other instances are not visible"), "wrong account, no node"),
            (None, vec![&ready, &peer], true, Err("its node is ready"), "a cluster in two accounts"),
            (None, vec![&dead, &foreign], true, Err("no other ready node"), "nothing to compare with"),
            (Some("terminated"), vec![&ready], false, Ok(true), "its tags are gone already"),
            (Some("shutting-down"), vec![&ready], false, Ok(false), "terminated by someone else"),
            (Some("running"), vec![&dead, &peer], true, Err("TerminateInstances: "), "really not allowed"),
        ] {
            let failure = failure.clone();
            let (url, _) = ungrouped(move |text| {
                match text.split_once("&Filter.1.Name=instance-id&Filter.1.Value.1=") {
                    Some((_, "i-7")) => described(state),
                    Some((_, "i-8")) => described(sees_peer.then_some("running")),
                    _ => failure.clone(),
                }
            })
            .await;
            let providers = ec2(&url, &KEYS, nodes.into_iter().cloned().collect()).expect("complete");
            check(ask(&providers, &request(ID, true)).await, want, why);
        }
    }
    let (url, _) = ungrouped(|_| error(403, "UnauthorizedOperation")).await;
    let result = ask(&ec2(&url, &KEYS, vec![]).expect("complete"), &request(ID, true)).await;
    check(result, Err("DescribeInstances: UnauthorizedOperation"), "no permission at all");
}

#[tokio::test]
async fn an_instance_of_another_region_is_rejected_without_a_request() {
    let (url, received) = ungrouped(|_| terminating("terminated")).await;
    let providers = ec2(&url, &KEYS, vec![]).expect("complete");
    for (id, want) in [
        ("aws:///us-east-1a/i-7", Err("the provider's region is eu-west-1")),
        ("aws:///eu-west-12a/i-7", Err("the provider's region is eu-west-1")),
        ("aws:///eu-west-1a/i-*", Err("is no instance")),
        ("gce://shop/eu-west-1a/i-7", Err("is no instance")),
        ("aws:///eu-west-1-dub-1a/i-7", Ok(true)),
        ("aws:////i-7", Ok(true)),
    ] {
        check(ask(&providers, &request(id, true)).await, want, id);
        assert_eq!(texts(&received).len(), 2 * usize::from(want.is_ok()), "{id}");
    }
}

#[tokio::test]
async fn only_a_missing_permission_bypasses_the_group() {
    for action in [DESCRIBE, TERMINATE_IN_GROUP] {
        for (code, replace, want, why) in [
            ("AccessDenied", true, Ok(true), "a role without Auto Scaling"),
            ("AccessDenied", false, Err("AccessDenied"), "the group would not shrink"),
            ("Throttling", true, Err("Throttling"), "a retry may succeed"),
        ] {
            check(ask(&failing_group(action, code, "no").await, &request(ID, replace)).await, want, why);
        }
    }
}

#[tokio::test]
async fn a_group_replaces_or_removes_its_instance_once() {
    terminate_through_group(true).await;
    terminate_through_group(false).await;
}

async fn terminate_through_group(replace: bool) {
    let state = Arc::new(Mutex::new("InService"));
    let group = Arc::clone(&state);
    let (url, received) = stub(move |text| {
        let mut state = group.lock().expect("no panic");
        if text.contains(DESCRIBE) {
            return in_group(&state);
        }
        if !text.contains(TERMINATE_IN_GROUP) {
            return terminating("terminated");
        }
        if *state == "Pending" {
            let error = "<Error><Type>Sender</Type><Code>ValidationError</Code><Message>at min size</Message></Error>";
            return (400, format!("<ErrorResponse>{error}</ErrorResponse>"));
        }
        *state = "Terminating:Wait";
        (200, "<Response><Result><Activity><Progress>0</Progress></Activity></Result></Response>".to_owned())
    })
    .await;
    let (providers, request) = (ec2(&url, &KEYS, vec![]).expect("complete"), request(ID, replace));
    for _ in 0..3 {
        check(ask(&providers, &request).await, Ok(false), "terminating");
    }
    *state.lock().expect("no panic") = "";
    check(ask(&providers, &request).await, Ok(true), "it has left the group");
    let (text, headers) = received.lock().expect("no panic")[1].clone();
    assert_eq!(verify(&text, &headers), "AKID autoscaling");
    let once = format!(
        "POST / {TERMINATE_IN_GROUP}&Version=2011-01-01&InstanceId=i-7&ShouldDecrementDesiredCapacity={}",
        !replace
    );
    assert_eq!(texts(&received).iter().filter(|text| **text == once).count(), 1);
    *state.lock().expect("no panic") = "Pending";
    check(ask(&providers, &request).await, Err("ValidationError: at min size"), "rejected");
}

/// STS, a container agent and the instance metadata service. STS rejects the role `broken`.
fn credential_sources(text: &str) -> (u16, String) {
    const EXPIRES: &str = "2999-01-01T00:00:00Z";
    let lent = |id: &str| {
        json!({ "Code": "Success", "AccessKeyId": id, "SecretAccessKey": "secret", "Token": "t", "Expiration": EXPIRES })
            .to_string()
    };
    match text {
        "GET /v1/credentials" => (200, lent("AGENT")),
        "PUT /latest/api/token" => (200, "session".to_owned()),
        "GET /latest/meta-data/iam/security-credentials/" => (200, "node".to_owned()),
        "GET /latest/meta-data/iam/security-credentials/node" => (200, lent("PROFILE")),
        _ if text.contains("RoleArn=broken") => (
            403,
            "<ErrorResponse><Error><Code>AccessDenied</Code><Message>no</Message></Error></ErrorResponse>"
                .to_owned(),
        ),
        _ if text.contains("RoleArn=drain&WebIdentityToken=pod%2Btoken&") => {
            let text = format!(
                "<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>ROLE</AccessKeyId>\
                 <SecretAccessKey>secret</SecretAccessKey><SessionToken>t</SessionToken><Expiration>{EXPIRES}</Expiration>\
                 </Credentials></AssumeRoleWithWebIdentityResult></Response>"
            );
            (200, text)
        }
        _ => terminating("terminated"),
    }
}

#[tokio::test]
async fn credentials_come_from_the_configured_source_only_and_are_cached() {
    let (url, received) = ungrouped(credential_sources).await;
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, "pod+token\n").expect("written");
    let file = file.path().to_str().expect("UTF-8");
    let agent = format!("{url}/v1/credentials");
    let agent = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", agent.as_str()),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", file),
    ];
    let role = |name| [("AWS_ROLE_ARN", name), ("AWS_WEB_IDENTITY_TOKEN_FILE", file)];
    for (environment, loads, signer) in
        [(&agent[..], 2, "AGENT ec2"), (&role("drain"), 2, "ROLE ec2"), (&[], 5, "PROFILE ec2")]
    {
        let providers = ec2(&url, environment, vec![]).expect("complete");
        for _ in 0..2 {
            check(ask(&providers, &request(ID, true)).await, Ok(true), signer);
        }
        let received = std::mem::take(&mut *received.lock().expect("no panic"));
        // Auto Scaling and EC2 each load the credentials once, and share the session token of the metadata
        // service.
        assert_eq!(received.len(), loads + 4, "{received:?}");
        let (text, headers) = &received[loads + 1];
        assert_eq!(verify(text, headers), signer);
        assert_eq!(headers["x-amz-security-token"], "t");
    }

    let result = ask(&ec2(&url, &role("broken"), vec![]).expect("complete"), &request(ID, true)).await;
    check(result, Err("no credentials from the web identity: AccessDenied"), "a broken role");
    assert_eq!(texts(&received).len(), 1, "the node's role is not used instead");
    for (variable, want) in [
        (KEYS[0], "must be set together"),
        (role("drain")[0], "must be set together"),
        (role("drain")[1], "must be set together"),
        (("AWS_EC2_METADATA_DISABLED", "true"), "no credentials"),
    ] {
        let error = ec2(&url, &[variable], vec![]).expect_err(variable.0);
        assert!(error.contains(want), "{error}");
    }
}
