//! Queries peers during startup, before this member has a store. Requests are JSON over HTTP/1.1 on the peer
//! port, with its TLS settings.

use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures_util::future::select_ok;
use http::{Method, Request, StatusCode, header};
use http_body_util::Full;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::peers;
use crate::tls::Tls;

/// Largest body of a request or a response.
pub(super) const BODY_BYTES_MAX: usize = 1024 * 1024;
/// Timeout for a status request once connected. It includes the peer's name lookups, and a proxy's own
/// connection setup.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between attempts.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Interval at which an unchanged reason to wait is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// A route of the peer port.
pub(super) struct Route {
    pub(super) path: &'static str,
    /// The explanation to report if the peer responds with 404.
    pub(super) if_missing: &'static str,
}

impl Route {
    /// The status of the member at `urls`, from the first URL that responds.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        urls: &[String],
        tls: Option<&Arc<Tls>>,
    ) -> Result<T, String> {
        if urls.is_empty() {
            return Err("it has no peer URL".to_owned());
        }
        let calls =
            urls.iter().map(|url| Box::pin(self.call(url, tls, Method::GET, Vec::new(), STATUS_TIMEOUT)));
        select_ok(calls).await.map(|(status, _)| status)
    }

    /// Sends one request to `url`. The error names the URL and the cause.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        url: &str,
        tls: Option<&Arc<Tls>>,
        method: Method,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<T, String> {
        let request = Request::builder().method(method).uri(self.path);
        let request = request.body(Full::new(Bytes::from(body))).expect("a valid request");
        let response = peers::call(url, tls, request, timeout, BODY_BYTES_MAX).await;
        let reason = match response.map(|response| (response.status(), response.into_body())) {
            Ok((StatusCode::OK, body)) => match serde_json::from_slice(&body) {
                Ok(response) => return Ok(response),
                Err(error) => format!("malformed response: {error}"),
            },
            Ok((StatusCode::NOT_FOUND, _)) => self.if_missing.to_owned(),
            Ok((status, body)) => {
                let text: String = String::from_utf8_lossy(&body).trim().chars().take(1000).collect();
                format!("{text} (HTTP {})", status.as_u16())
            }
            Err(error) => error.to_string(),
        };
        Err(format!("{url}: {reason}"))
    }
}

pub(super) fn json(value: &impl Serialize) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], serde_json::to_vec(value).expect("plain data"))
        .into_response()
}

/// Logs why the member is waiting: whenever the reason changes, and periodically.
#[derive(Default)]
pub(super) struct WaitLog(Option<(String, Instant)>);

impl WaitLog {
    pub(super) fn waiting(&mut self, message: &str, reason: String) {
        if self.0.as_ref().is_none_or(|(last, at)| *last != reason || at.elapsed() >= LOG_INTERVAL) {
            tracing::warn!(reason, "{message}");
            self.0 = Some((reason, Instant::now()));
        }
    }
}
