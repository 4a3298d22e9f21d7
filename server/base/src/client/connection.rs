//! Opens one HTTP/2 connection to an endpoint, as the transport for the generated gRPC clients.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::ClientConfig;
use tonic::body::Body;
use tower::Service;

use super::endpoint::Endpoint;
use super::{ClientError, diagnosis};
use crate::util::task::spawn;

/// The dial timeout, including the TLS handshake.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of the first call. A member that has just started waits 5 s for a quorum before it responds.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval of HTTP/2 keepalive pings. etcd rejects pings that are less than 5 s apart.
const PING_EVERY: Duration = Duration::from_secs(10);
/// The timeout of a keepalive ping. It is long, since the process may be blocked on disk writes meanwhile.
const PING_TIMEOUT: Duration = Duration::from_secs(30);
/// The HTTP/2 flow-control window of one stream.
const WINDOW_BYTES: u32 = 4 << 20;
/// The HTTP/2 flow-control window of the whole connection. It must exceed a stream's window, or a watch that
/// is not being read would block all other responses.
const ALL_WINDOWS_BYTES: u32 = 4 * WINDOW_BYTES;

/// An HTTP/2 connection to one endpoint. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Connection {
    sender: http2::SendRequest<Body>,
    /// The URI scheme and authority that are prepended to each request's path.
    base: String,
    token: Option<HeaderValue>,
}

impl Connection {
    /// Connects, and makes one call to check that the endpoint accepts this client and serves gRPC. `has_tls`
    /// says whether any TLS option is set.
    ///
    /// # Errors
    /// [`ClientError::Options`] if `endpoint` is malformed; otherwise [`ClientError::Unreachable`]. If the check
    /// fails, the error describes the likely cause.
    pub(super) async fn open(
        endpoint: &str,
        has_tls: bool,
        tls: Option<&Arc<ClientConfig>>,
        dial_timeout: Duration,
    ) -> Result<Connection, ClientError> {
        let endpoint = Endpoint::parse(endpoint, has_tls)?;
        let stream = dial(&endpoint, tls, dial_timeout).await?;
        let checked = async {
            let mut connection = Connection::over(stream, endpoint.base.clone()).await?;
            Ok::<_, hyper::Error>(connection.serves_grpc().await?.then_some(connection))
        };
        let cause = match tokio::time::timeout(CHECK_TIMEOUT, checked).await {
            Ok(Ok(Some(connection))) => return Ok(connection),
            Ok(Ok(None)) => diagnosis::NOT_GRPC.to_owned(),
            Ok(Err(error)) => {
                let examined =
                    tokio::time::timeout(CONNECT_TIMEOUT, diagnosis::examine(&endpoint, tls)).await;
                examined.ok().flatten().unwrap_or_else(|| format!("{} ({error})", diagnosis::BROKEN))
            }
            Err(_) => format!("connected, but no response within {CHECK_TIMEOUT:?}"),
        };
        Err(ClientError::Unreachable(cause))
    }

    /// Whether a health check, which needs no login and no leader, gets a gRPC response; its status does not
    /// matter.
    async fn serves_grpc(&mut self) -> Result<bool, hyper::Error> {
        let empty_message = Full::new(Bytes::from_static(&[0; 5]));
        let request = http::Request::post("/grpc.health.v1.Health/Check")
            .header(header::CONTENT_TYPE, "application/grpc")
            .header(header::TE, "trailers")
            .body(Body::new(empty_message))
            .expect("a constant request");
        self.sender.ready().await?;
        let (head, mut body) = self.call(request).await?.into_parts();
        let kind = head.headers.get(header::CONTENT_TYPE);
        if !kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
            return Ok(false);
        }
        // A response that is dropped unread counts as a cancelled call on the server.
        while body.frame().await.transpose()?.is_some() {}
        Ok(true)
    }

    async fn over(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        base: String,
    ) -> Result<Connection, hyper::Error> {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.timer(TokioTimer::new()).keep_alive_interval(PING_EVERY).keep_alive_timeout(PING_TIMEOUT);
        builder.initial_stream_window_size(WINDOW_BYTES).initial_connection_window_size(ALL_WINDOWS_BYTES);
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await?;
        // If the connection fails, pending requests get the error.
        spawn(async { drop(connection.await) });
        Ok(Connection { sender, base, token: None })
    }

    /// Sends the auth `token` with each request from now on.
    pub(super) fn use_token(&mut self, token: &str) -> Result<(), ClientError> {
        let token = HeaderValue::from_str(token);
        self.token = Some(
            token
                .map_err(|_| ClientError::Options("the server returned an invalid auth token".to_owned()))?,
        );
        Ok(())
    }
}

impl Service<http::Request<Body>> for Connection {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, hyper::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        self.sender.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        // Generated clients know only the path.
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        *request.uri_mut() = format!("{}{path}", self.base).parse().expect("a base and a path are a URI");
        if let Some(token) = &self.token {
            request.headers_mut().insert("token", token.clone());
        }
        Box::pin(self.sender.send_request(request))
    }
}

/// Dials `endpoint` within `timeout`. An error describes the likely cause for the user.
async fn dial(
    endpoint: &Endpoint,
    tls: Option<&Arc<ClientConfig>>,
    timeout: Duration,
) -> Result<Box<dyn raft::Connection>, ClientError> {
    match tokio::time::timeout(timeout, endpoint.dial(tls)).await {
        Ok(dialed) => dialed.map_err(|error| ClientError::Unreachable(diagnosis::cause(&error))),
        Err(_) => Err(ClientError::Unreachable(format!("no response within {timeout:?}"))),
    }
}
