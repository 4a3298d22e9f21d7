//! The providers that terminate machines, against stubs of their APIs: the exact requests, and the handling
//! of responses.
//!
//! Providers see only the environment that a test passes, and every endpoint and metadata address is a stub
//! on loopback.

pub(crate) mod ec2;
mod exec;
mod gce;
mod webhook;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::{Bytes, to_bytes};
use axum::extract::Request as Call;
use http::StatusCode;
use jiff::Timestamp;
use kube::Client;
use kube::client::Body;
use operator::provider::{Provider, Providers, Request};
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// The requests that a stub received, each as `METHOD /path?query body` and its headers.
type RequestLog = Arc<Mutex<Vec<(String, http::HeaderMap)>>>;

/// Starts an HTTP server that responds with `answer`. Returns its URL and its request log.
async fn stub(answer: impl Fn(&str) -> (u16, String) + Send + Sync + 'static) -> (String, RequestLog) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let received = RequestLog::default();
    let (answer, log) = (Arc::new(answer), Arc::clone(&received));
    let app = Router::new().fallback(move |call: Call| {
        let (answer, log) = (Arc::clone(&answer), Arc::clone(&log));
        async move {
            let (parts, body) = call.into_parts();
            let body: Bytes = to_bytes(body, 1 << 20).await.expect("a short body");
            let text = format!("{} {} {}", parts.method, parts.uri, String::from_utf8_lossy(&body));
            let text = text.trim_end().to_owned();
            let (code, body) = answer(&text);
            log.lock().expect("no test panics inside").push((text, parts.headers));
            (StatusCode::from_u16(code).expect("a code"), body)
        }
    });
    tokio::spawn(async move { axum::serve(listener, app).await });
    (url, received)
}

fn texts(received: &RequestLog) -> Vec<String> {
    received.lock().expect("no test panics inside").drain(..).map(|(text, _)| text).collect()
}

/// The provider `cloud`, in a cluster without nodes.
fn providers(provider: Value, environment: &[(&str, &str)]) -> Result<Providers, String> {
    providers_with_nodes(provider, environment, Vec::new())
}

fn providers_with_nodes(
    provider: Value,
    environment: &[(&str, &str)],
    nodes: Vec<Value>,
) -> Result<Providers, String> {
    let configured: BTreeMap<String, Provider> =
        serde_json::from_value(json!({ "cloud": provider })).expect("a configuration");
    let api_server = tower::service_fn(move |call: http::Request<Body>| {
        let (code, body) = match call.uri().path().strip_prefix("/api/v1/nodes/") {
            None => (200, json!({ "metadata": {}, "items": nodes })),
            Some(name) => match nodes.iter().find(|node| node["metadata"]["name"] == name) {
                Some(node) => (200, node.clone()),
                None => {
                    (404, json!({ "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404 }))
                }
            },
        };
        let response = http::Response::builder().status(code).body(Body::from(body.to_string().into_bytes()));
        std::future::ready(Ok::<_, Infallible>(response.expect("valid")))
    });
    Providers::new(configured, &Client::new(api_server, "default"), &|name| {
        environment.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
    })
}

/// Checks a result against `true`, `false`, or a part of the error message.
#[track_caller]
fn check(result: Result<bool, String>, want: Result<bool, &str>, why: &str) {
    match (&result, want) {
        (Ok(is_gone), Ok(want)) if *is_gone == want => {}
        (Err(error), Err(want)) if error.contains(want) => {}
        _ => panic!("{why}: got {result:?}, want {want:?}"),
    }
}

fn request(provider_id: &str, replace: bool) -> Request {
    Request {
        action: "terminate".to_owned(),
        idempotency_key: "00000000-0000-4000-8000-000000000007".to_owned(),
        drain: "node-a-1234".to_owned(),
        node: "node-a".to_owned(),
        provider_id: provider_id.to_owned(),
        zone: None,
        since: "2026-12-17T12:00:00Z".to_owned(),
        replace,
        has_node: true,
    }
}

const NOW: &str = "2026-12-17T12:10:00Z";

async fn ask(providers: &Providers, request: &Request) -> Result<bool, String> {
    providers.ask("cloud", request, NOW.parse::<Timestamp>().expect("a time")).await
}
