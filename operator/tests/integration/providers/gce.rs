use std::sync::{Arc, Mutex};

use operator::provider::Providers;
use serde_json::{Value, json};

use super::{RequestLog, ask, check, providers, request, stub, texts};

const ID: &str = "gce://shop/eu-b/node-a";
const INSTANCE: &str = "projects/shop/zones/eu-b/instances/node-a";
const KEY: &str = "requestId=00000000-0000-4000-8000-000000000007";
const ZONAL: &str = "projects/7/zones/eu-b/instanceGroupManagers/pool";
const REGIONAL: &str = "projects/7/regions/eu/instanceGroupManagers/pool";

/// `BEFORE` is a time before the drain began, and `AFTER` a time after the operation was created.
const BEFORE: &str = "2026-12-01T01:02:03.456-08:00";
const AFTER: &str = "2026-12-17T04:11:00.000-08:00";

/// The stub's responses, as status and body.
struct State {
    instance: (u16, Value),
    operation: (u16, Value),
}

/// A stub of Compute Engine, its metadata server and its token endpoint.
struct Compute {
    url: String,
    received: RequestLog,
    state: Arc<Mutex<State>>,
}

fn not_found() -> (u16, Value) {
    (404, json!({ "error": { "code": 404, "message": "not found" } }))
}

impl Compute {
    /// Starts a stub with one running instance, created by `group`.
    async fn new(group: &str) -> Self {
        let instance = json!({
            "creationTimestamp": BEFORE, "lastStartTimestamp": BEFORE, "status": "RUNNING",
            "metadata": { "items": [{ "key": "empty" }, { "key": "created-by", "value": group }] },
        });
        let operation =
            json!({ "name": "op-1", "status": "PENDING", "insertTime": "2026-12-17T04:10:00.000-08:00" });
        let state = Arc::new(Mutex::new(State { instance: (200, instance), operation: (200, operation) }));
        let shared = Arc::clone(&state);
        let (url, received) = stub(move |text| {
            let state = shared.lock().expect("no panic");
            let token = |token| (200, json!({ "access_token": token, "expires_in": 3599 }));
            let (code, body) = match text {
                "GET /computeMetadata/v1/instance/service-accounts/default/token" => token("of-pod"),
                _ if text.starts_with("POST /token grant_type=") => token("of-key"),
                _ if text == format!("GET /compute/v1/{INSTANCE}") => state.instance.clone(),
                _ => state.operation.clone(),
            };
            (code, body.to_string())
        })
        .await;
        Self { url, received, state }
    }

    fn providers(&self, environment: &[(&str, &str)]) -> Result<Providers, String> {
        providers(json!({ "gce": { "endpoint": self.url, "metadata": self.url } }), environment)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock().expect("no panic"));
    }

    /// The requests since the last call, apart from those for a token or the instance.
    fn requests(&self) -> Vec<String> {
        let mut requests = texts(&self.received);
        requests.retain(|text| text.contains(" /compute/v1/") && !text.ends_with(INSTANCE));
        requests.iter().map(|text| text.replace("/compute/v1/", "")).collect()
    }
}

#[tokio::test]
async fn a_group_recreates_or_deletes_its_instance_and_the_operation_is_polled() {
    let body = r#"{"instances":["zones/eu-b/instances/node-a"]}"#;
    let delete = format!("DELETE {INSTANCE}?{KEY}");
    for (group, replace, start, scope) in [
        (ZONAL, true, format!("POST {ZONAL}/recreateInstances?{KEY} {body}"), "7/zones/eu-b"),
        (REGIONAL, true, format!("POST {REGIONAL}/recreateInstances?{KEY} {body}"), "7/regions/eu"),
        (ZONAL, false, format!("POST {ZONAL}/deleteInstances?{KEY} {body}"), "7/zones/eu-b"),
        ("terraform", true, delete.clone(), "shop/zones/eu-b"),
        ("projects/7/zones/eu-b/instanceGroupManagers/a?b", false, delete, "shop/zones/eu-b"),
    ] {
        let compute = Compute::new(group).await;
        let (providers, request) = (compute.providers(&[]).expect("complete"), request(ID, replace));
        check(ask(&providers, &request).await, Ok(false), "started");
        check(ask(&providers, &request).await, Ok(false), "pending");
        compute.change(|state| state.operation.1["status"] = "DONE".into());
        check(ask(&providers, &request).await, Ok(false), "scheduled, but the instance is still there");
        compute.change(|state| state.instance = not_found());
        check(ask(&providers, &request).await, Ok(true), "gone");
        let poll = format!("GET projects/{scope}/operations/op-1");
        assert_eq!(compute.requests(), [start, poll.clone(), poll]);
    }
}

#[tokio::test]
async fn only_a_new_instance_counts_as_a_replacement() {
    for (field, value, operation, want, requests, why) in [
        ("creationTimestamp", AFTER, "PENDING", true, 0, "another instance has its name"),
        ("lastStartTimestamp", AFTER, "DONE", true, 1, "recreated with its old creation time"),
        ("lastStartTimestamp", "2026-12-17T12:05:00Z", "DONE", false, 1, "merely restarted during the drain"),
        ("status", "STOPPING", "PENDING", false, 0, "already stopping"),
        ("status", "TERMINATED", "PENDING", false, 1, "preempted, and still there"),
    ] {
        let compute = Compute::new(ZONAL).await;
        compute.change(|state| {
            state.instance.1[field] = value.into();
            state.operation.1["status"] = operation.into();
        });
        check(ask(&compute.providers(&[]).expect("complete"), &request(ID, true)).await, Ok(want), why);
        assert_eq!(compute.requests().len(), requests, "{why}");
    }
}

#[tokio::test]
async fn a_failed_operation_is_reported_and_retried_with_a_new_request_id() {
    let compute = Compute::new(ZONAL).await;
    let request = request(ID, true);
    let mut runs = Vec::new();
    // The second run is a restarted operator.
    for _ in 0..2 {
        let providers = compute.providers(&[]).expect("complete");
        compute.change(|state| state.operation.1 = json!({ "name": "op-1", "status": "RUNNING" }));
        check(ask(&providers, &request).await, Ok(false), "started");
        let error = json!({ "errors": [{ "code": "RESOURCE_NOT_READY", "message": "try later" }] });
        compute
            .change(|state| state.operation.1 = json!({ "name": "op-1", "status": "DONE", "error": error }));
        for why in ["polled", "failed at once", "failed again"] {
            check(ask(&providers, &request).await, Err("op-1 failed: RESOURCE_NOT_READY: try later"), why);
        }
        runs.push(compute.requests());
    }
    let [first, _poll, second, third] = &runs[0][..] else { panic!("{runs:?}") };
    assert!(
        first.contains(KEY) && first != second && second != third && first.len() == third.len(),
        "{runs:?}"
    );
    assert_eq!(runs[0], runs[1], "the same IDs, so nothing runs twice");
}

#[tokio::test]
async fn errors_are_never_taken_for_progress() {
    let denied = (403, json!({ "error": { "code": 403, "message": "permission missing" } }));
    for (instance, operation, want) in [
        (Some((404, json!("some other server"))), None, "404 Not Found"),
        (Some(denied.clone()), None, "403 Forbidden: permission missing"),
        (None, Some(denied), "recreateInstances: it answers 403"),
        (None, Some(not_found()), "group pool does not exist"),
    ] {
        let compute = Compute::new(ZONAL).await;
        compute.change(|state| {
            state.instance = instance.unwrap_or(state.instance.clone());
            state.operation = operation.unwrap_or(state.operation.clone());
        });
        check(ask(&compute.providers(&[]).expect("complete"), &request(ID, true)).await, Err(want), want);
    }
    let compute = Compute::new(ZONAL).await;
    let providers = compute.providers(&[]).expect("complete");
    for id in [
        "",
        "aws:///eu-west-1a/i-1",
        "gce://shop/eu-b",
        "gce://shop/eu-b/a?x=y",
        "gce://a/b/c/d",
        "gce://a/b/..",
    ] {
        check(ask(&providers, &request(id, true)).await, Err("is no instance"), id);
    }
    assert!(texts(&compute.received).is_empty());
}

#[tokio::test]
async fn the_token_comes_from_a_key_file_or_the_metadata_server() {
    let compute = Compute::new(ZONAL).await;
    let file = tempfile::NamedTempFile::new().expect("a file");
    let with_key = [("GOOGLE_APPLICATION_CREDENTIALS", file.path().to_str().expect("UTF-8"))];
    assert!(
        compute.providers(&with_key).expect_err("it is empty").contains("not a usable service account key")
    );
    let key = json!({
        "client_email": "drain@shop.test",
        "private_key": include_str!("../../../../server/base/src/auth/jwt/testdata/rsa.pem"),
        "token_uri": format!("{}/token", compute.url),
    });
    std::fs::write(&file, key.to_string()).expect("written");
    for (environment, flavor, token) in
        [(&with_key[..], None, "Bearer of-key"), (&[], Some("Google"), "Bearer of-pod")]
    {
        check(
            ask(&compute.providers(environment).expect("complete"), &request(ID, true)).await,
            Ok(false),
            token,
        );
        let received = std::mem::take(&mut *compute.received.lock().expect("no panic"));
        assert_eq!(received[0].1.get("metadata-flavor").and_then(|value| value.to_str().ok()), flavor);
        assert_eq!(received[1].1["authorization"], token);
    }
}
