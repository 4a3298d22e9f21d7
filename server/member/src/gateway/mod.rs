//! The JSON gateway: `POST /v3/kv/range` and the like, for clients without gRPC.
//!
//! Each request becomes an in-process gRPC call, with the same checks, limits, metrics and logs as one from
//! the network. Paths, JSON and errors are those of etcd's grpc-gateway.
//!
//! * `routes`: the path of each method.
//! * `json`: converts messages to and from JSON.
//! * `requests`: parses the request body; `answers`: writes the response, one line for each message of a
//!   stream. `long`: converts a long response in chunks.
//! * `socket`: the same over a WebSocket.
//!
//! The conversion is driven by protobuf descriptors, with no code for individual methods.

mod answers;
mod json;
mod long;
mod requests;
mod routes;
mod socket;

use std::sync::Arc;

use axum::extract::{FromRequestParts as _, WebSocketUpgrade};
use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, header};
use tonic::Status;
use tonic::body::Body;

use answers::{Messages, Writer, refused};
use requests::Values;
use routes::Route;

use crate::api::deadline::duration as timeout_of_header;
use crate::api::{Readers, Spools};
use crate::runtime::executor::Executor;

/// The prefix of HTTP headers that become gRPC metadata.
const METADATA_PREFIX: &str = "grpc-metadata-";
/// Marks a call as made by a gateway, so that the connection's certificate is not taken as the caller's
/// identity.
const ACCEPT: HeaderName = HeaderName::from_static("grpcgateway-accept");

/// The call's timeout.
const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// Length of a gRPC message prefix: the compression flag and the message length.
const PREFIX_BYTES: usize = 5;

/// Makes in-process gRPC calls. The connection's server puts it into the extensions of each request. The
/// connection counts as open while any clone exists.
#[derive(Clone)]
pub(crate) struct Calls {
    /// Largest request message, bytes.
    pub(crate) message_bytes_max: usize,
    /// Creates the handle that charges a request's bytes to the memory budget. Returns `None` if there is no
    /// budget.
    pub(crate) charge: Arc<dyn Fn() -> Option<raft::MemoryCharge> + Send + Sync>,
    /// Has the memory budget for responses that clients have not read yet, and the directory for `spools`.
    pub(crate) store: raft::Store,
    /// Buffers long responses on disk.
    pub(crate) spools: Spools,
    /// Runs the conversion of long messages to JSON.
    pub(crate) readers: Readers,
    /// Whether the client would authenticate by its certificate's common name. Gateway calls do not carry
    /// that name, so the request is rejected.
    pub(crate) loses_name: bool,
    /// Runs the tasks that make calls.
    pub(crate) executor: Executor,
    /// Makes one in-process gRPC call.
    pub(crate) make: Arc<dyn Fn(Request<Body>) -> BoxFuture<'static, http::Response<Body>> + Send + Sync>,
}

/// Serves a request to any path below `/v3/` or `/v3beta/`.
pub(crate) async fn answer(request: axum::extract::Request) -> Response {
    let (mut head, body) = request.into_parts();
    let Some(calls) = head.extensions.remove::<Calls>() else {
        return refused(&Status::unimplemented("Not Implemented"));
    };
    let Some(route) = routes::find(head.uri.path()) else {
        return refused(&Status::not_found("Not Found"));
    };
    let headers = metadata(&head.headers);
    if let Some(timeout) = headers.get(TIMEOUT)
        && timeout_of_header(timeout.as_bytes()).is_none()
    {
        let timeout = String::from_utf8_lossy(timeout.as_bytes());
        return refused(&Status::invalid_argument(format!("invalid grpc-timeout: {timeout}")));
    }
    if let Ok(upgrade) = WebSocketUpgrade::from_request_parts(&mut head, &()).await {
        return socket::answer(upgrade, route, calls, headers, &head.headers);
    }
    if head.method != Method::POST {
        return refused(&Status::unimplemented("Method Not Allowed"));
    }
    let pieces =
        body.into_data_stream().map(|piece| piece.map_err(|error| Status::unknown(error.to_string())));
    let values = Values::new(pieces.boxed(), route.call.input(), calls.message_bytes_max);
    let writer = Writer::new(route.call.output(), calls.readers.clone());
    let (store, spools) = (calls.store.clone(), calls.spools.clone());
    let messages = match call(route, calls, headers, values).await {
        Ok(messages) => messages,
        Err(status) => return refused(&status),
    };
    if route.method.is_unary() {
        answers::whole(messages, writer, &store, &spools).await
    } else {
        answers::streamed(messages, writer).await
    }
}

/// Makes the gRPC call, with `values` as its request messages.
async fn call(
    route: &'static Route,
    calls: Calls,
    headers: HeaderMap,
    values: Values,
) -> Result<Messages, Status> {
    let body = if route.method.has_one_request() {
        // An empty body means an empty message.
        let charge = (calls.charge)().map(|charge| move |bytes| charge.add(bytes));
        let message = values.into_first(charge).await.transpose()?.unwrap_or_else(|| requests::framed(&[]));
        Body::new(http_body_util::Full::new(message))
    } else {
        values.into_body()
    };
    let mut request = Request::new(body);
    *request.method_mut() = Method::POST;
    *request.uri_mut() = http::Uri::from_static(route.method.path());
    *request.headers_mut() = headers;
    Ok(Messages::of((calls.make)(request).await))
}

/// Converts a request's HTTP headers to gRPC metadata.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        let name = match name.as_str().strip_prefix(METADATA_PREFIX) {
            Some(own) => HeaderName::from_bytes(own.as_bytes()).ok(),
            None => Some(name.clone()).filter(|name| name == header::AUTHORIZATION || name == TIMEOUT),
        };
        if let Some(name) = name {
            metadata.append(name, value.clone());
        }
    }
    metadata.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    metadata.insert(ACCEPT, HeaderValue::from_static("*/*"));
    // The gateway decodes the responses itself, so turn compression off.
    metadata.remove("grpc-accept-encoding");
    metadata.remove("grpc-encoding");
    metadata
}

/// A chunk of a body.
type Piece = Result<Bytes, Status>;
