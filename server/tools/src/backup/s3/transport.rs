//! Wraps the HTTP client of `object_store`, to give each S3 request attempt a timeout that fits the request.
//!
//! The library has a single timeout, which must be long enough to upload one part of a multipart upload over
//! a slow link. If a small request stalled for that long, the backup's lock on the S3 prefix (see `lock`)
//! would expire.
//!
//! The library does the retries, by the kind of an error. This module corrects the kinds: every request of a
//! backup may be repeated, but no retry helps against a rejected certificate. `retry` classifies the
//! server's error codes.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{HeaderValue, Method, StatusCode};
use object_store::ClientOptions;
use object_store::aws::AwsCredentialProvider;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::client::describe;
use super::object::PART_BYTES;
use super::page::Page;
use super::retry::{BRIEF_ATTEMPTS, Retry};
use super::secrets::Secrets;
use super::signature;

/// Minimum interval between warnings of failed attempts.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// Wraps an HTTP connector, and each client that it creates, to apply timeouts, renew signatures, send the
/// container token and mask secrets in errors.
#[derive(Debug, Clone)]
pub(super) struct Transport<T> {
    pub(super) inner: T,
    /// Timeout of one attempt to transfer a whole part.
    pub(super) timeout: Duration,
    /// The token for the container credentials endpoint. It replaces an empty `Authorization` header: see
    /// `credentials`.
    pub(super) container_token: Option<HeaderValue>,
    /// `None` in the clients that fetch these credentials.
    pub(super) credentials: Option<AwsCredentialProvider>,
    /// The credentials to mask in error responses.
    pub(super) secrets: Secrets,
    /// When the last warning was printed.
    pub(super) warned: Arc<Mutex<Option<Instant>>>,
}

impl<C: HttpConnector> HttpConnector for Transport<C> {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let (inner, container_token) = (self.inner.connect(options)?, self.container_token.clone());
        Ok(HttpClient::new(Transport {
            inner,
            timeout: self.timeout,
            container_token,
            credentials: self.credentials.clone(),
            secrets: self.secrets.clone(),
            warned: Arc::clone(&self.warned),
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
        // The other requests are for credentials.
        let is_s3 = headers.contains_key("x-amz-content-sha256");
        // If no credentials can be fetched now, those of the signature may still be valid.
        if let Some(credentials) = &self.credentials
            && let Ok(credential) = credentials.get_credential().await
            && let Some(renewed) = signature::renewed(&request, &credential)
        {
            request = renewed;
        }
        let timeout = self.timeout_of(&request);
        let mut attempts = 0;
        let outcome = loop {
            attempts += 1;
            match tokio::time::timeout(timeout, self.attempt(request.clone())).await {
                Ok(Ok(response))
                    if response.extensions().get() == Some(&Retry::Briefly) && attempts < BRIEF_ATTEMPTS => {}
                outcome => break outcome,
            }
        };
        let reason = match outcome {
            Ok(Ok(response)) if response.extensions().get() == Some(&Retry::LikeOutage) => {
                // Without the status's name, by which `classify` would take it for a rejection.
                let status = response.status().as_u16();
                format!("status {status}: {}", String::from_utf8_lossy(&response.into_body().bytes().await?))
            }
            // The library reports this redirect without its region.
            Ok(Ok(response)) if is_s3 && response.extensions().get::<BucketRegion>().is_some() => {
                let BucketRegion(region) = response.extensions().get().expect("the guard has found it");
                let reason = format!("the bucket is in the region {region}; set AWS_REGION={region}");
                return Err(HttpError::new(HttpErrorKind::Unknown, io::Error::other(reason)));
            }
            // The library would retry this like any server error.
            Ok(Ok(response)) if response.status() == StatusCode::NOT_IMPLEMENTED => {
                let (head, body) = response.into_parts();
                let body = body.bytes().await?;
                let reason = format!("{}: {}", head.status, String::from_utf8_lossy(&body));
                return Err(HttpError::new(HttpErrorKind::Unknown, io::Error::other(reason)));
            }
            Ok(Ok(response)) => {
                let status = response.status();
                if is_s3 && matches!(status.as_u16(), 408 | 429 | 500..) {
                    self.warn(&status.to_string());
                }
                return Ok(response);
            }
            Ok(Err(error)) => {
                let reason = describe(error.source().unwrap_or(&error));
                if is_permanent(&error) {
                    return Err(HttpError::new(HttpErrorKind::Unknown, io::Error::other(reason)));
                }
                reason
            }
            Err(_) => format!("no response within {timeout:.0?}"),
        };
        if is_s3 {
            self.warn(&reason);
        }
        Err(HttpError::new(HttpErrorKind::Request, io::Error::other(reason)))
    }
}

impl Transport<HttpClient> {
    /// Reports a failed attempt, so that a wrong endpoint shows long before the retries end.
    fn warn(&self, reason: &str) {
        let mut warned = self.warned.lock();
        if warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            *warned = Some(Instant::now());
            eprintln!("keelson: warning: an S3 request failed, and may be retried for minutes: {reason}");
        }
    }

    async fn attempt(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_download = request.method() == Method::GET && request.uri().query().is_none();
        let secrets = self.secrets.with_request(&request);
        let signature = request.headers().get(AUTHORIZATION).cloned();
        let response = self.inner.execute(request).await?;
        // The library resumes a download whose body stalls, but no other response.
        if is_download && response.status().is_success() {
            return Ok(response);
        }
        let (mut head, body) = response.into_parts();
        let body = body.bytes().await?;
        let text = String::from_utf8_lossy(&body);
        // The completion of an upload reports its failure with status 200.
        if !head.status.is_success() || text.contains("<Error>") {
            head.extensions.insert(Retry::of(head.status, &text));
            if let Some(region) =
                BucketRegion::of(&head, &text).filter(|it| !it.has_signed(signature.as_ref()))
            {
                head.extensions.insert(region);
            }
            return Ok(HttpResponse::from_parts(head, secrets.summary(&text).into()));
        }
        head.extensions.insert(Page::parse(&text));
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

/// The region of a bucket, from the rejection of a request for another region.
#[derive(Clone)]
struct BucketRegion(String);

impl BucketRegion {
    fn of(head: &http::response::Parts, body: &str) -> Option<BucketRegion> {
        let in_header = head.headers.get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
        let in_body = || body.split_once("<Region>")?.1.split('<').next();
        // Some compatible servers name their region in every error.
        let is_misdirected = head.status.is_redirection()
            || head.status == StatusCode::BAD_REQUEST
                && ["AuthorizationHeaderMalformed", "IllegalLocationConstraint"]
                    .iter()
                    .any(|it| body.contains(it));
        let is_name = |text: &&str| {
            (1..=64).contains(&text.len())
                && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it))
        };
        in_header
            .or_else(in_body)
            .filter(|it| is_misdirected && is_name(it))
            .map(|it| BucketRegion(it.to_owned()))
    }

    /// Whether the request with this `Authorization` header was for this region already.
    fn has_signed(&self, signature: Option<&HeaderValue>) -> bool {
        let scope = format!("/{}/s3", self.0);
        signature.and_then(|value| value.to_str().ok()).is_some_and(|text| text.contains(&scope))
    }
}

/// Whether an error comes from the configuration: TLS cannot be agreed on, or the URL cannot be followed.
fn is_permanent(error: &(dyn Error + 'static)) -> bool {
    use tokio_rustls::rustls::{AlertDescription, Error as Tls};
    if let Some(tls) = error.downcast_ref::<Tls>() {
        return !matches!(
            tls,
            Tls::DecryptError
                | Tls::AlertReceived(AlertDescription::InternalError | AlertDescription::BadRecordMac)
        );
    }
    // The `source` of an I/O error skips the error that it wraps.
    if let Some(wrapped) = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        return is_permanent(wrapped);
    }
    error.downcast_ref::<reqwest::Error>().is_some_and(|error| error.is_builder() || error.is_redirect())
        || error.source().is_some_and(is_permanent)
}
