//! Controls access to the status page: checks the host name, requires the root role while authentication is
//! on, and handles logins. TLS has checked the client's certificate before a request gets here.
//!
//! The page is opened in browsers, so other sites must not get at it: there are no CORS headers and no
//! cookies, and without TLS a request must be addressed to a name that the operator gave, which rules out DNS
//! rebinding.

use axum::Json;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use raft::auth::Caller;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Context, Failure};
use crate::auth::audit::{self, RemoteAddress};
use crate::auth::{Credentials, LoginError};
use crate::http::access::host;
use crate::tls::Session;

/// The security headers of every status page response. Trusted Types make the browser reject any attempt to
/// parse a string as markup.
const HEADERS: [(HeaderName, &str); 4] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
];

/// Checks the host name, and adds [`HEADERS`].
pub(super) async fn confine(State(context): State<Context>, request: Request, next: Next) -> Response {
    let is_secure = request.extensions().get::<Session>().is_some();
    let mut response = if is_secure || context.page.browsers.is_trusted_host(host(&request)) {
        next.run(request).await
    } else {
        let cause =
            "unknown host name; use https, an IP address or localhost, or add the name to --host-whitelist";
        Failure(StatusCode::MISDIRECTED_REQUEST, cause.to_owned()).into_response()
    };
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Middleware that requires the token or certificate of a user with the root role while authentication is on.
/// Rejected requests go to the audit log.
pub(super) async fn require_root(
    State(Context { store, logins, .. }): State<Context>,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    // Until then the member may not know that authentication is on.
    store.check_recovered()?;
    if store.has_auth() {
        let credentials = Credentials::of(request.headers(), request.extensions().get());
        let caller = logins.caller(&credentials, &store).await;
        store.asked_by(caller.clone()).check_root().inspect_err(|error| {
            let user = if let Caller::User { name, .. } = &caller { name } else { "" };
            let remote = request.extensions().get().map_or("", |RemoteAddress(address)| address);
            audit::log(user, remote, request.uri().path(), "", crate::protocol::error::answer(error).0);
        })?;
    }
    Ok(next.run(request).await)
}

#[derive(Deserialize)]
pub(super) struct Login {
    user: String,
    password: String,
}

/// Exchanges a password for a token, like etcd's `Authenticate`.
pub(super) async fn log_in(
    State(Context { store, logins, .. }): State<Context>,
    Json(Login { user, password }): Json<Login>,
) -> Result<Json<Value>, Failure> {
    store.check_recovered()?;
    match logins.log_in(&store, user, password).await {
        Ok(token) => Ok(Json(json!({ "token": token.answer }))),
        Err(LoginError::Store(error)) => Err(error.into()),
        Err(LoginError::Refused(refusal)) => Err(Failure::bad_request(refusal.to_string())),
    }
}
