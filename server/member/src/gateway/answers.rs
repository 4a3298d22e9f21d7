//! Converts the responses and errors of a gRPC call to HTTP responses with JSON bodies.
//!
//! A long unary response is first read to its end ([`Spools`]). It is then converted while it is sent (see
//! `long`), one top-level field at a time.

use std::sync::Arc;

use axum::body::Body as Text;
use axum::response::Response;
use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _, stream};
use http::{HeaderName, HeaderValue, StatusCode, header};
use http_body_util::BodyExt as _;
use prost_reflect::MessageDescriptor;
use raft::Store;
use serde::Serialize;
use tonic::body::Body;
use tonic::{Code, Status};

use super::{PREFIX_BYTES, json, long};
use crate::api::{Readers, Spools};
use crate::protocol::error::status;

/// The longest message that is converted to JSON on the shard's thread, bytes.
const SHORT_BYTES: usize = 128 * 1024;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// The response header in which etcd's gateway passes on the gRPC call's content type.
const CALL_KIND: (HeaderName, HeaderValue) =
    (HeaderName::from_static("grpc-metadata-content-type"), HeaderValue::from_static("application/grpc"));

/// Splits a gRPC response body into messages.
pub(super) struct Messages {
    body: Body,
    /// The bytes that have arrived, and were not taken yet.
    pub(super) come: BytesMut,
    /// The call's final status, once it is known.
    end: Option<Status>,
}

impl Messages {
    pub(super) fn of(response: http::Response<Body>) -> Messages {
        let (head, body) = response.into_parts();
        Messages { body, come: BytesMut::new(), end: Status::from_header_map(&head.headers) }
    }

    /// The next message, or the call's error; `None` at the end.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        loop {
            if let Some(len) = self.next_len() {
                if self.come.len() >= PREFIX_BYTES + len {
                    self.come.advance(PREFIX_BYTES);
                    return Some(Ok(self.come.split_to(len).freeze()));
                }
                self.come.reserve(PREFIX_BYTES + len - self.come.len());
                // Yield, since many more chunks may be ready at once.
                tokio::task::yield_now().await;
            }
            if let Err(end) = self.read().await {
                self.end = Some(Status::ok(""));
                return (end.code() != Code::Ok).then_some(Err(end));
            }
        }
    }

    /// The length of the next message, if its prefix has arrived.
    fn next_len(&self) -> Option<usize> {
        Some(self.come.get(1..PREFIX_BYTES)?.iter().fold(0, |len, &byte| len << 8 | usize::from(byte)))
    }

    /// Adds the body's next frame to [`Messages::come`].
    ///
    /// # Errors
    /// The call's final status, after the last frame.
    pub(super) async fn read(&mut self) -> Result<(), Status> {
        if let Some(end) = &self.end {
            return Err(end.clone());
        }
        match self.body.frame().await {
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) if self.come.is_empty() => self.come = data.into(),
                Ok(data) => self.come.extend_from_slice(&data),
                Err(frame) => {
                    let end = frame.trailers_ref().and_then(Status::from_header_map);
                    self.end = Some(end.unwrap_or_else(|| Status::ok("")));
                }
            },
            Some(Err(status)) => self.end = Some(status),
            None => self.end = Some(Status::ok("")),
        }
        Ok(())
    }
}

/// Converts messages of one type to JSON.
pub(super) struct Writer {
    pub(super) kind: MessageDescriptor,
    readers: Readers,
}

impl Writer {
    pub(super) fn new(kind: MessageDescriptor, readers: Readers) -> Writer {
        Writer { kind, readers }
    }

    /// Appends a message to `text`. A long one is converted on the thread for long reads, so that it does not
    /// delay the shard's other clients.
    pub(super) async fn write(&self, message: Bytes, text: &mut Vec<u8>) -> Result<(), Status> {
        if message.len() <= SHORT_BYTES {
            return json::write(&self.kind, message, text);
        }
        let (kind, mut written) = (self.kind.clone(), std::mem::take(text));
        let writing = async move { Ok(json::write(&kind, message, &mut written).map(|()| written)) };
        *text = self.readers.finish(writing).await.map_err(|error| status(&error))??;
        Ok(())
    }
}

/// An error in JSON.
#[derive(Serialize)]
struct Failed<'a> {
    #[serde(skip_serializing_if = "is_ok")]
    code: i32,
    #[serde(skip_serializing_if = "str::is_empty")]
    message: &'a str,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks so")]
fn is_ok(code: &i32) -> bool {
    *code == 0
}

impl<'a> From<&'a Status> for Failed<'a> {
    fn from(status: &'a Status) -> Self {
        Failed { code: status.code() as i32, message: status.message() }
    }
}

/// The HTTP response for a call that failed, or was never made.
pub(super) fn refused(status: &Status) -> Response {
    let text = serde_json::to_vec(&Failed::from(status)).expect("plain data");
    let mut response = Response::new(Text::from(text));
    *response.status_mut() = http_status(status.code());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, JSON);
    if status.code() == Code::Unauthenticated
        && let Ok(message) = HeaderValue::from_str(status.message())
    {
        headers.insert(header::WWW_AUTHENTICATE, message);
    }
    response
}

/// The HTTP response for a unary call.
pub(super) async fn whole(
    mut messages: Messages,
    writer: Writer,
    store: &Store,
    spools: &Spools,
) -> Response {
    while messages.next_len().is_none() && messages.read().await.is_ok() {}
    if let Some(len) = messages.next_len().filter(|len| *len > SHORT_BYTES) {
        messages.come.advance(PREFIX_BYTES);
        if messages.come.len() < len {
            messages.body = match spools.buffer(store.engine(), messages.body, len).await {
                Ok(body) => body,
                Err(status) => return refused(&status),
            };
        }
        let budget = Arc::clone(store.answers());
        let mut response = Response::new(Text::from_stream(long::chunks(messages, len, writer, budget)));
        response.headers_mut().extend([(header::CONTENT_TYPE, JSON), CALL_KIND]);
        return response;
    }
    let mut text = Vec::new();
    while let Some(message) = messages.next().await {
        let written = match message {
            Ok(message) => writer.write(message, &mut text).await,
            Err(status) => Err(status),
        };
        if let Err(status) = written {
            return refused(&status);
        }
    }
    let mut response = Response::new(Text::from(text));
    response.headers_mut().extend([(header::CONTENT_TYPE, JSON), CALL_KIND]);
    response
}

/// The HTTP response for a streaming call. Each message is sent as it arrives.
pub(super) async fn streamed(messages: Messages, writer: Writer) -> Response {
    let mut lines = lines(messages, writer).boxed();
    // If the first item is an error, it determines the HTTP status.
    let first = lines.next().await;
    let status = first.as_ref().map_or(StatusCode::OK, |(code, _)| http_status(*code));
    let lines = stream::iter(first).chain(lines).map(|(_, line)| Ok::<_, std::convert::Infallible>(line));
    let mut response = Response::new(Text::from_stream(lines));
    *response.status_mut() = status;
    response.headers_mut().extend([(header::CONTENT_TYPE, JSON), CALL_KIND]);
    response
}

/// Converts each message to a JSON line, and an error to a final line. Yields each line with its gRPC status
/// code.
pub(super) fn lines(messages: Messages, writer: Writer) -> impl Stream<Item = (Code, Bytes)> + Send {
    stream::unfold((messages, writer), async |(mut messages, writer)| {
        let mut line = br#"{"result":"#.to_vec();
        let written = match messages.next().await? {
            Ok(message) => writer.write(message, &mut line).await,
            Err(status) => Err(status),
        };
        let code = match written {
            Ok(()) => Code::Ok,
            Err(status) => {
                line = br#"{"error":"#.to_vec();
                serde_json::to_writer(&mut line, &Failed::from(&status)).expect("memory takes it");
                status.code()
            }
        };
        line.extend_from_slice(b"}\n");
        Some(((code, line.into()), (messages, writer)))
    })
}

/// The HTTP status for a gRPC code, as in grpc-gateway.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::from_u16(499).expect("a status"),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
