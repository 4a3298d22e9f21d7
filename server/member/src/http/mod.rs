//! The plain HTTP endpoints: health, version, metrics, and those of the peer port.
//!
//! Texts, codes and headers are those of etcd's Go handlers, down to the newline after an error.
//!
//! | port | paths |
//! | --- | --- |
//! | client | `/version` `/health` `/livez[/check]` `/readyz[/check]` `/metrics` `/debug/vars`, `/v3/*` for the JSON gateway, `/debug/pprof/*` if enabled |
//! | metrics | `/health` `/livez[/check]` `/readyz[/check]` `/metrics` |
//! | status | the status page; see `status` |
//! | peer | `/version` `/members` `/raft/probing`; `/keelson/join` is in `serve/startup/auto_join` |

mod access;
#[cfg(feature = "pprof")]
mod cpu_profile;
mod health;
mod profiles;
pub(crate) mod status;
mod vars;
mod version;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::any;
use raft::Store;

use crate::gateway;
use crate::metrics::Metrics;
use crate::protocol::members;
use crate::settings::Access;
pub(crate) use access::Browsers;

/// The state that the HTTP handlers read.
#[derive(Debug, Clone)]
pub(crate) struct View {
    /// The shard's handle of the store.
    pub(crate) store: Store,
    /// The member's metrics.
    pub(crate) metrics: Arc<Metrics>,
    /// How long a health check may wait for the store.
    pub(crate) request_timeout: Duration,
}

/// The optional endpoints of a client port.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pages {
    /// Whether the JSON gateway is served.
    pub(crate) has_gateway: bool,
    /// Whether CPU profiles are served at `/debug/pprof/`.
    pub(crate) has_profiles: bool,
}

/// The routes of a client port, restricted by `access`.
pub(crate) fn client_router(view: View, access: Arc<Access>, pages: Pages) -> Router {
    let variables = any(vars::answer).with_state(view.clone());
    let versions = any(version::answer).with_state(view.clone());
    let mut router = metrics_router(view).route("/version", versions).route("/debug/vars", variables);
    if pages.has_gateway {
        router = router.route("/v3/{*path}", any(to_gateway)).route("/v3beta/{*path}", any(to_gateway));
    }
    if pages.has_profiles {
        router = router.merge(profiles::router());
    }
    router.layer(axum::middleware::from_fn_with_state(access, access::control))
}

/// Passes a request to the JSON gateway. Rejects it if the client would authenticate by its certificate's
/// common name, which gateway calls do not carry.
async fn to_gateway(request: axum::extract::Request) -> Response {
    if let Some(redirect) = redirect_to_clean_path(request.uri()) {
        return redirect;
    }
    if request.extensions().get::<gateway::Calls>().is_some_and(|calls| calls.loses_name) {
        return error(
            StatusCode::BAD_REQUEST,
            "CommonName of client sending a request against gateway will be ignored and not used as expected",
        );
    }
    gateway::answer(request).await
}

/// The response of a metrics port before the store is open: only `/livez` succeeds.
pub(crate) fn without_store(path: &str) -> Response {
    if path == "/livez" || path.starts_with("/livez/") {
        return (PLAIN, "ok\n").into_response();
    }
    error(StatusCode::SERVICE_UNAVAILABLE, "the member has no store yet")
}

/// The paths of a peer port.
pub(crate) fn peer_router(view: View) -> Router {
    Router::new()
        .route("/version", any(version::answer))
        .route("/members", any(member_list))
        .route("/raft/probing", any(probing))
        .fallback(not_found)
        .with_state(view)
}

/// The routes of a metrics-only port, which a client port has too.
pub(crate) fn metrics_router(view: View) -> Router {
    Router::new()
        .route("/health", any(health::health))
        .route("/livez", any(health::livez))
        .route("/livez/{check}", any(health::livez))
        .route("/readyz", any(health::readyz))
        .route("/readyz/{check}", any(health::readyz))
        .route("/metrics", any(metrics_text))
        .fallback(not_found)
        .with_state(view)
}

async fn metrics_text(State(view): State<View>) -> Response {
    let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8; escaping=underscores");
    ([(header::CONTENT_TYPE, kind)], view.metrics.text()).into_response()
}

/// The members of the cluster, as this member knows them.
async fn member_list(State(view): State<View>, method: Method) -> Response {
    if let Some(refused) = refuse_method(&method) {
        return refused;
    }
    let cluster = format!("{:x}", view.store.cluster_id());
    let kind = HeaderValue::from_static("application/json");
    ([("x-etcd-cluster-id", cluster)], [(header::CONTENT_TYPE, kind)], members::json(&view.store.members()))
        .into_response()
}

/// The liveness probe of etcd's peer port.
async fn probing() -> String {
    format!("{{\"OK\":true,\"Now\":\"{}\"}}\n", crate::logging::time_text(crate::util::clock::since_epoch()))
}

async fn not_found(uri: Uri) -> Response {
    redirect_to_clean_path(&uri).unwrap_or_else(not_found_page)
}

/// Redirects a path with repeated slashes, `.` or `..`, as Go's `ServeMux` does. Repeated slashes come from
/// endpoints that are configured with a trailing slash. `None` if the path is clean.
fn redirect_to_clean_path(uri: &Uri) -> Option<Response> {
    // A browser would read a backslash as a slash, and what follows as a host.
    let path = uri.path().strip_prefix('/').filter(|path| !path.contains('\\'))?;
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    segments.extend(path.ends_with('/').then_some(""));
    let clean = segments.join("/");
    let query = uri.query().map_or_else(String::new, |query| format!("?{query}"));
    (clean != path).then(|| Redirect::temporary(&format!("/{clean}{query}")).into_response())
}

/// Go's 404 page.
fn not_found_page() -> Response {
    error(StatusCode::NOT_FOUND, "404 page not found")
}

/// An error as Go's `http.Error` writes it.
fn error(status: StatusCode, text: &str) -> Response {
    (status, PLAIN, format!("{text}\n")).into_response()
}

const PLAIN: [(header::HeaderName, HeaderValue); 2] = [
    (header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8")),
    (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
];

/// Returns a 405 response unless `method` is GET.
fn refuse_method(method: &Method) -> Option<Response> {
    (method != Method::GET).then(|| {
        let mut refused = error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
        refused.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET"));
        refused
    })
}
