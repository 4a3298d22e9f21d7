//! The status page: static files, and the JSON that their script polls. Served at `--listen-status-urls`
//! only.
//!
//! * `access` checks the host name and the root role, handles logins, and sets the security headers.
//! * `cluster` reports members, request classes, quotas, raft groups and key ranges.
//! * `findings` reports what `keelson doctor` would.
//! * `samples` keeps this member's request rates and latencies for the last hour.
//! * `space` reports space usage by key prefix, and caches the result.
//! * `assets/` holds the static files.
//!
//! INVARIANTS
//! * The static files contain no cluster data. While authentication is on, every path under `/api/` except
//!   the login requires the root role.
//! * The page never reads a key's value. Its only write is the session that a login creates.
//! * Keys and names are sent as printable text, and the script inserts them only as text nodes, never as
//!   HTML.
//! * Each response has a bounded number of rows, and is available even if the cluster has no leader.

mod access;
mod cluster;
mod findings;
mod samples;
mod space;

use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::{StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use raft::Store;
use raft::activity::Sort;
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::Code;

use super::Browsers;
use crate::auth::Logins;
use crate::metrics::Metrics;
use crate::protocol::space::readable;
use crate::util::flag::Flag;
use crate::util::task::spawn;
use findings::FindingsCache;
use samples::Samples;
use space::SpaceCache;

/// Maximum number of rows in the `du` and `top` tables.
const ROWS: u32 = 10;
/// Maximum size of a login request, bytes.
const LOGIN_BYTES_MAX: usize = 32 * 1024;

const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
/// The page's static files: path, content type and content.
const FILES: [(&str, &str, &str); 7] = [
    ("/", "text/html; charset=utf-8", include_str!("assets/index.html")),
    ("/icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
    ("/page.css", STYLE, include_str!("assets/page.css")),
    ("/page.js", SCRIPT, include_str!("assets/page.js")),
    ("/charts.js", SCRIPT, include_str!("assets/charts.js")),
    ("/elements.js", SCRIPT, include_str!("assets/elements.js")),
    ("/plot.js", SCRIPT, include_str!("assets/plot.js")),
];

/// The state of the status page that all shards share.
pub(crate) struct StatusPage {
    browsers: Arc<Browsers>,
    findings: FindingsCache,
    samples: Samples,
    space: SpaceCache,
}

/// The state of one shard's handlers.
#[derive(Clone)]
struct Context {
    page: Arc<StatusPage>,
    /// The unrestricted store handle: `access` has already authorized the caller.
    store: Store,
    logins: Arc<Logins>,
}

impl StatusPage {
    /// Creates the status page, and samples metrics for it until `stopping` is raised. Without TLS, it
    /// accepts the host names that `browsers` trusts.
    pub(crate) fn start(
        store: Store,
        metrics: Arc<Metrics>,
        browsers: Arc<Browsers>,
        mut stopping: Flag,
    ) -> Arc<StatusPage> {
        let page = Arc::new(StatusPage {
            browsers,
            findings: FindingsCache::default(),
            samples: Samples::default(),
            space: SpaceCache::default(),
        });
        let sampled = Arc::clone(&page);
        spawn(async move {
            tokio::select! {
                () = stopping.raised() => {}
                () = sampled.samples.record(&store, &metrics) => {}
            }
        });
        page
    }

    /// The paths of a status port, for the shard of `store`.
    pub(crate) fn router(self: &Arc<Self>, store: Store, logins: Arc<Logins>) -> Router {
        let context = Context { page: Arc::clone(self), store, logins };
        let mut router = Router::new()
            .route("/api/cluster", get(cluster::members_and_admission))
            .route("/api/findings", get(findings::list))
            .route("/api/ranges", get(cluster::groups_and_ranges))
            .route("/api/sets", get(cluster::sets_and_moves))
            .route("/api/samples", get(samples::last_hour))
            .route("/api/space", get(space::usage))
            .route("/api/activity", get(activity))
            .route_layer(from_fn_with_state(context.clone(), access::require_root))
            .route("/api/login", post(access::log_in).layer(DefaultBodyLimit::max(LOGIN_BYTES_MAX)));
        for (path, kind, content) in FILES {
            router = router.route(path, get(async move || ([(header::CONTENT_TYPE, kind)], content)));
        }
        router
            .fallback(super::not_found)
            .layer(from_fn_with_state(context.clone(), access::confine))
            .with_state(context)
    }
}

#[derive(Deserialize)]
struct ActivityQuery {
    sort: Option<String>,
}

async fn activity(
    State(context): State<Context>,
    Query(ActivityQuery { sort }): Query<ActivityQuery>,
) -> Result<Json<Value>, Failure> {
    let query = raft::activity::Query {
        limit: ROWS,
        sort: match sort.as_deref() {
            None | Some("requests") => Sort::Requests,
            Some("writes") => Sort::Writes,
            Some("reads") => Sort::Reads,
            Some("bytes") => Sort::Bytes,
            Some(_) => return Err(Failure::bad_request("sort must be requests, writes, reads or bytes")),
        },
        ..Default::default()
    };
    let mut report = json!(context.store.activity(&query).await?);
    make_readable(&mut report);
    Ok(Json(report))
}

/// Applies [`readable`] to every string in a report whose keys and names are escaped.
fn make_readable(value: &mut Value) {
    match value {
        Value::String(text) => *text = readable(text.as_str()),
        Value::Array(items) => items.iter_mut().for_each(make_readable),
        Value::Object(fields) => fields.values_mut().for_each(make_readable),
        _ => {}
    }
}

/// A response other than 200: its status, and the cause as plain text.
#[derive(Debug)]
struct Failure(StatusCode, String);

impl Failure {
    fn bad_request(cause: impl Into<String>) -> Failure {
        Failure(StatusCode::BAD_REQUEST, cause.into())
    }
}

impl From<raft::Error> for Failure {
    fn from(error: raft::Error) -> Failure {
        use raft::Error::{AuthFailed, AuthRevisionOld, InvalidToken, NoPasswordUser, UserEmpty};
        let (code, text) = crate::protocol::error::answer(&error);
        let status = match error {
            UserEmpty | InvalidToken | AuthRevisionOld | AuthFailed | NoPasswordUser => {
                StatusCode::UNAUTHORIZED
            }
            raft::Error::PermissionDenied | raft::Error::UserNotFound => StatusCode::FORBIDDEN,
            raft::Error::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
            _ if matches!(code, Code::InvalidArgument | Code::FailedPrecondition) => StatusCode::BAD_REQUEST,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Failure(status, text.into_owned())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let mut response = super::error(self.0, &self.1);
        if self.0 == StatusCode::UNAUTHORIZED {
            response
                .headers_mut()
                .insert(header::WWW_AUTHENTICATE, header::HeaderValue::from_static("Bearer"));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_builds_no_markup_from_text_and_names_no_other_site() {
        for (path, _, content) in FILES {
            for word in
                ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", "https://"]
            {
                assert!(!content.contains(word), "{path} contains {word}");
            }
        }
    }
}
