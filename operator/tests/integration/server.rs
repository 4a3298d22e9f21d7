//! Calls to an in-process API server: the exact requests, and the handling of responses. The clock is paused,
//! so a drain of minutes finishes at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::control::sim::{self, merge};
use http::{Method, Request, Response, StatusCode};
use jiff::Timestamp;
use kube::Client;
use kube::client::Body;
use operator::api::Span;
use operator::drain::{Action, LOCK, Order, Overdue, Phase, PodId};
use operator::drive;
use operator::hands::{Answer, carry_out};
use operator::source::server;
use operator::text::DrainText;
use serde_json::{Value, json};

/// Objects by their paths, and every write with its body.
#[derive(Default)]
struct Objects {
    stored: BTreeMap<String, Value>,
    writes: Vec<(String, Value)>,
    /// Evictions that the disruption budget still refuses.
    refusals: usize,
    /// The response to the next eviction.
    rejection: Option<(u16, Value)>,
}

type Api = Arc<Mutex<Objects>>;

fn failure(code: u16, reason: &str, message: &str) -> (u16, Value) {
    (code, sim::failure(code, reason, message))
}

impl Objects {
    fn put(&mut self, path: &str, object: Value) {
        self.stored.insert(path.to_owned(), object);
    }

    fn answer(&mut self, method: &Method, uri: &http::Uri, body: Value) -> (u16, Value) {
        let path = uri.path().to_owned();
        if method == Method::GET {
            return self.read(&path, uri.query().unwrap_or_default());
        }
        self.writes.push((format!("{method} {path}"), body.clone()));
        if let Some(pod) = path.strip_suffix("/eviction") {
            let Some(stored) = self.stored.get(pod) else {
                return failure(404, "NotFound", "no such pod");
            };
            let uid = &body["deleteOptions"]["preconditions"]["uid"];
            if stored["metadata"]["uid"] != *uid {
                return failure(
                    409,
                    "Conflict",
                    &format!("the UID in the precondition ({uid}) is another one"),
                );
            }
            if let Some(rejection) = self.rejection.take() {
                return rejection;
            }
            if self.refusals > 0 {
                self.refusals -= 1;
                let (code, mut status) = failure(
                    429,
                    "TooManyRequests",
                    "Cannot evict pod as it would violate the pod's disruption budget.",
                );
                status["details"] = json!({ "causes": [{ "reason": "DisruptionBudget", "message": "The disruption budget web needs 1 healthy pods and has 1 currently" }] });
                return (code, status);
            }
            self.stored.remove(pod);
            return (201, json!({ "kind": "Status", "apiVersion": "v1", "status": "Success" }));
        }
        let stored = self.stored.get_mut(&path).expect("only what is there is changed");
        if stored["metadata"]["resourceVersion"] != body["metadata"]["resourceVersion"] {
            return failure(409, "Conflict", "the object has been modified");
        }
        merge(stored, &body);
        let version: u32 =
            stored["metadata"]["resourceVersion"].as_str().expect("a version").parse().expect("a number");
        stored["metadata"]["resourceVersion"] = (version + 1).to_string().into();
        (200, stored.clone())
    }

    fn read(&self, path: &str, query: &str) -> (u16, Value) {
        if let Some(object) = self.stored.get(path) {
            return (200, object.clone());
        }
        if path.starts_with("/apis/ops.keelson.dev/") || path.contains("/nodes/") {
            return failure(404, "NotFound", "the server could not find the requested resource");
        }
        // Two objects per page. The continue token is the next offset.
        let from: usize = query
            .split('&')
            .find_map(|field| field.strip_prefix("continue="))
            .map_or(0, |at| at.parse().expect("ours"));
        let kind = path.rsplit('/').next().expect("a plural");
        let of_kind = |(path, _): &(&String, &Value)| path.rsplit('/').nth(1) == Some(kind);
        let all: Vec<&Value> = self.stored.iter().filter(of_kind).map(|(_, object)| object).collect();
        let items: Vec<&Value> = all.iter().skip(from).take(2).copied().collect();
        let next = if from + 2 < all.len() { (from + 2).to_string() } else { String::new() };
        (200, json!({ "kind": "List", "apiVersion": "v1", "metadata": { "continue": next }, "items": items }))
    }
}

fn client(api: &Api) -> Client {
    let api = Arc::clone(api);
    let service = tower::service_fn(move |request: Request<Body>| {
        let api = Arc::clone(&api);
        async move {
            let (parts, body) = request.into_parts();
            let body = body.collect_bytes().await.expect("the body is in memory");
            let body = serde_json::from_slice(&body).unwrap_or(Value::Null);
            let (code, answer) =
                api.lock().expect("no test panics inside").answer(&parts.method, &parts.uri, body);
            let response = Response::builder().status(StatusCode::from_u16(code).expect("a code"));
            Ok::<_, std::convert::Infallible>(
                response.body(Body::from(answer.to_string().into_bytes())).expect("it is complete"),
            )
        }
    });
    Client::new(service, "default")
}

fn cluster() -> Api {
    let mut objects = Objects::default();
    objects.put(
        "/api/v1/nodes/a",
        json!({
            "metadata": { "name": "a", "uid": "a-uid", "resourceVersion": "7" },
            "spec": { "taints": [{ "key": "example.com/theirs", "effect": "NoSchedule" }] },
        }),
    );
    for name in ["web-0", "web-1", "web-2"] {
        let owner = json!([{ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "w", "controller": true }]);
        objects.put(
            &format!("/api/v1/namespaces/shop/pods/{name}"),
            json!({
                "metadata": { "namespace": "shop", "name": name, "uid": name, "ownerReferences": owner },
                "spec": { "nodeName": "a", "containers": [] },
                "status": { "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] },
            }),
        );
    }
    Arc::new(Mutex::new(objects))
}

fn order() -> Order {
    let undo = Overdue::Undo { backoff: Span::from_hours(1), max: 1 };
    Order { deadline: Span::from_seconds(600), overdue: undo, ..Order::by_hand("test", "a", "a-uid") }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_read_page_by_page_also_without_our_kinds() {
    let api = cluster();
    let cluster = server::read(&client(&api)).await.expect("it can be read");
    assert_eq!((cluster.nodes.len(), cluster.pods.len(), cluster.policies.len()), (1, 3, 0));
    assert!(api.lock().expect("no test panics inside").writes.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_drain_asks_until_the_budget_allows_and_keeps_what_others_wrote() {
    let api = cluster();
    api.lock().expect("no test panics inside").refusals = 4;
    let (order, client) = (order(), client(&api));
    let mut text = DrainText::new("a");
    let mut told = String::new();
    let last = drive::drain(&client, &order, Timestamp::UNIX_EPOCH, |news| told += &text.tell(&news)).await;
    assert_eq!(last.expect("it can be read").progress.phase, Phase::Drained, "{told}");
    assert!(told.contains("shop/web-0 does not go yet: Cannot evict pod as it would violate the pod's disruption budget. The disruption budget web needs 1"), "{told}");

    let writes = api.lock().expect("no test panics inside").writes.clone();
    let (first, lock) = &writes[0];
    assert_eq!(first, "PATCH /api/v1/nodes/a");
    assert_eq!(lock["metadata"]["resourceVersion"], "7");
    assert_eq!(lock["spec"]["unschedulable"], true);
    let taints: Vec<&Value> =
        lock["spec"]["taints"].as_array().expect("a list").iter().map(|taint| &taint["key"]).collect();
    assert_eq!(taints, ["example.com/theirs", "ops.keelson.dev/draining"]);
    assert!(lock["metadata"]["annotations"][LOCK].is_string());
    assert_eq!(writes.len(), 1 + 3 + 4, "a lock, three pods, four refusals");
    for (what, body) in &writes[1..] {
        assert!(
            what.starts_with("POST /api/v1/namespaces/shop/pods/web-") && what.ends_with("/eviction"),
            "{what}"
        );
        assert!(body["deleteOptions"]["preconditions"]["uid"].is_string(), "{body}");
    }

    assert!(drive::undrain(&client, "a").await.expect("it is unlocked"));
    assert!(!drive::undrain(&client, "a").await.expect("nothing is to be done"));
    let node = api.lock().expect("no test panics inside").stored["/api/v1/nodes/a"].clone();
    assert_eq!(node["spec"], json!({ "taints": [{ "key": "example.com/theirs", "effect": "NoSchedule" }] }));
    assert_eq!(node["metadata"]["annotations"], json!({}));
}

#[tokio::test(start_paused = true)]
async fn an_eviction_reports_gone_only_if_the_pod_is() {
    let about = |code, kind: &str| {
        let (code, mut status) = failure(code, "", "no");
        status["details"] = json!({ "kind": kind, "name": "web" });
        Some((code, status))
    };
    let webhook = "admission webhook \"guard.example.com\" denied the request";
    let (refused, denied) = (Answer::Refused("no".to_owned()), Answer::Denied(webhook.to_owned()));
    for (name, uid, rejection, want, why) in [
        ("web-9", "web-9", None, &Answer::Gone, "deleted"),
        ("web-0", "earlier", None, &Answer::Gone, "replaced by a pod of the same name"),
        ("web-0", "web-0", about(409, "pods"), &refused, "the pod was updated meanwhile"),
        ("web-0", "web-0", about(409, "poddisruptionbudgets"), &refused, "its budget was updated meanwhile"),
        ("web-0", "web-0", about(404, "poddisruptionbudgets"), &refused, "its budget was deleted meanwhile"),
        ("web-0", "web-0", Some(failure(409, "", webhook)), &denied, "a webhook chose 409"),
        ("web-0", "web-0", Some(failure(404, "", webhook)), &denied, "a webhook chose 404"),
    ] {
        let api = cluster();
        api.lock().expect("no test panics inside").rejection = rejection;
        let pod = PodId { namespace: "shop".to_owned(), name: name.to_owned(), uid: uid.to_owned() };
        let answer = carry_out(&client(&api), &operator::cluster::Node::default(), &Action::Evict(pod)).await;
        assert_eq!(answer, *want, "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_does_not_go_in_time_is_undone() {
    let api = cluster();
    api.lock().expect("no test panics inside").refusals = usize::MAX;
    let last = drive::drain(&client(&api), &order(), Timestamp::UNIX_EPOCH, |_| {}).await;
    assert_eq!(last.expect("it can be read").progress.phase, Phase::Failed);
    let node = api.lock().expect("no test panics inside").stored["/api/v1/nodes/a"].clone();
    assert!(node["spec"]["unschedulable"].is_null(), "{node}");
}
