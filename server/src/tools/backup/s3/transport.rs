//! Wraps the HTTP client of `object_store`, to give each S3 request attempt a timeout that fits the request.
//!
//! The library has a single timeout, which must be long enough to upload one part of a multipart upload over
//! a slow link. If a small request stalled for that long, the backup's lock on the S3 prefix (see `lock`)
//! would expire.

use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{HeaderValue, Method};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};

use super::object::PART_BYTES;
use super::secrets::Secrets;

/// Wraps an HTTP connector, and each client that it creates, to apply timeouts, send the container token and
/// mask secrets in errors.
#[derive(Debug)]
pub(super) struct Transport<T> {
    pub(super) inner: T,
    /// Timeout of one attempt to transfer a whole part.
    pub(super) timeout: Duration,
    /// The token for the container credentials endpoint. It replaces an empty `Authorization` header: see
    /// `credentials`.
    pub(super) container_token: Option<HeaderValue>,
    /// The credentials to mask in error responses.
    pub(super) secrets: Secrets,
}

impl<C: HttpConnector> HttpConnector for Transport<C> {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let (inner, container_token) = (self.inner.connect(options)?, self.container_token.clone());
        Ok(HttpClient::new(Transport {
            inner,
            timeout: self.timeout,
            container_token,
            secrets: self.secrets.clone(),
        }))
    }
}

#[tonic::async_trait]
impl HttpService for Transport<HttpClient> {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let headers = request.headers_mut();
        if headers.get(AUTHORIZATION).is_some_and(HeaderValue::is_empty) {
            headers.remove(AUTHORIZATION);
            headers.extend(self.container_token.clone().map(|token| (AUTHORIZATION, token)));
        }
        let timeout = self.timeout_of(&request);
        tokio::time::timeout(timeout, self.attempt(request)).await.unwrap_or_else(|_| {
            // Every request of a backup is idempotent, but the library would not retry a delete after
            // `Timeout`.
            Err(HttpError::new(
                HttpErrorKind::Request,
                std::io::Error::other(format!("no response within {timeout:.0?}")),
            ))
        })
    }
}

impl Transport<HttpClient> {
    async fn attempt(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_download = request.method() == Method::GET && request.uri().query().is_none();
        let secrets = self.secrets.with_request(&request);
        let response = self.inner.execute(request).await?;
        // The library resumes a download whose body stalls, but no other response.
        if is_download && response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = body.bytes().await?;
        let text = String::from_utf8_lossy(&body);
        // The completion of an upload reports its failure with status 200.
        if !head.status.is_success() || text.contains("<Error>") {
            return Ok(HttpResponse::from_parts(head, secrets.summary(&text).into()));
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }

    fn timeout_of(&self, request: &HttpRequest) -> Duration {
        let len = request.body().content_length();
        match *request.method() {
            // Completes a multipart upload: some servers copy the parts.
            Method::POST if len > 0 => self.timeout,
            Method::GET | Method::POST => self.timeout / 5,
            _ => self.timeout.mul_f64((0.05 + len as f64 / PART_BYTES as f64).min(1.0)),
        }
    }
}
