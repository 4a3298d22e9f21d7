//! Fetches a page such as `/metrics` from a client port. It needs no login, and uses HTTP/1.1, which a member
//! also serves while it sheds its gRPC clients.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{StatusCode, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, timeout_at};
use tower::BoxError;

use super::endpoint::Endpoint;
use super::{ClientOptions, diagnosis};
use crate::util::task::spawn;

const PAGE_BYTES_MAX: usize = 16 << 20;

/// Why a page could not be fetched.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PageError {
    #[error("{0}")]
    Failed(String),
    #[error("it accepts connections, but does not respond within {:.1} s", .0.as_secs_f64())]
    Hung(Duration),
}

/// The status and the text of `path` at `endpoint`, within `limit`.
///
/// # Errors
/// [`PageError`].
pub async fn page(
    options: &ClientOptions,
    endpoint: &str,
    path: &str,
    limit: Duration,
) -> Result<(StatusCode, String), PageError> {
    let failed = |error: &dyn std::fmt::Display| PageError::Failed(error.to_string());
    let mut tls = options.only(endpoint).tls().map_err(|error| failed(&error))?;
    tls.iter_mut().for_each(|tls| Arc::make_mut(tls).alpn_protocols = vec![b"http/1.1".to_vec()]);
    let endpoint = Endpoint::parse(endpoint, options.has_tls()).map_err(|error| failed(&error))?;
    let deadline = Instant::now() + limit;
    let connected = timeout_at(deadline, endpoint.connect()).await;
    let stream =
        connected.map_err(|_| failed(&"the connection timed out"))?.map_err(|error| failed(&error))?;
    let fetch = async {
        let stream = endpoint.secure(stream, tls.as_ref()).await.map_err(|error| diagnosis::cause(&error))?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        spawn(async { drop(connection.await) });
        let host = endpoint.base.split_once("://").map_or("", |(_, host)| host);
        let request = http::Request::get(path).header(header::HOST, host).body(Empty::<Bytes>::new())?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, PAGE_BYTES_MAX).collect().await?.to_bytes();
        Ok::<_, BoxError>((head.status, String::from_utf8_lossy(&body).into_owned()))
    };
    timeout_at(deadline, fetch).await.map_err(|_| PageError::Hung(limit))?.map_err(|error| failed(&error))
}
