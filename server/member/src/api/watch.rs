//! The `etcdserverpb.Watch` service.
//!
//! Each stream has one [`Session`], which waits for a client request, a response from the store, or the end
//! of the stream. The connection polls it when it can send.
//!
//! An event that goes to many watchers is encoded once, and their responses share the bytes. A very large
//! response is one message that is sent in chunks, its length first. For both reasons the service encodes its
//! messages itself, without generated code.

use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, Stream, StreamExt as _};
use http_body::{Body as HttpBody, Frame};
use http_body_util::StreamBody;
use prost::Message as _;
use prost::encoding;
use raft::policy::Client;
use raft::{Budget, Event, EventPieces, Events, WatchAnswer, WatchCreate, WatchQuota, WatchStream};
use tonic::body::Body;
use tonic::codec::{Codec as _, CompressionEncoding};
use tonic::metadata::MetadataMap;
use tonic::{Code, Status, Streaming};

use super::Context;
use super::call::{self, Call, Endings};
use super::framing::{self, PREFIX_BYTES};
use crate::auth::Credentials;
use crate::metrics::grpc::Method;
use crate::protocol::codec::CountingCodec;
use crate::protocol::error::{Refusal, status, worded_by_tonic};
use crate::protocol::pb::etcdserverpb::watch_create_request::FilterType;
use crate::protocol::pb::etcdserverpb::watch_request::RequestUnion;
use crate::protocol::pb::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};
use crate::protocol::pb::mvccpb;
use crate::protocol::traffic::wire_bytes;
use crate::protocol::translate;

/// The protobuf field number of `WatchResponse.events`, the last field of that message.
const EVENTS: u32 = 11;
/// Maximum size of the protobuf tag and length that precede an event.
const EVENT_HEAD_MAX: usize = 6;

/// Serves a Watch stream. Each request message may be up to `largest` bytes long.
pub(super) async fn answer<B>(
    context: Arc<Context>,
    request: http::Request<B>,
    largest: usize,
    quota: WatchQuota,
) -> http::Response<Body>
where
    B: HttpBody + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>> + Send,
{
    match begin(&context, request, largest, quota) {
        Ok((session, compression)) => {
            let items = stream::unfold(Some(Box::new(session)), Session::answer).boxed();
            let frames = frames(items, compression, Arc::clone(context.store.answers()));
            framing::response(Body::new(StreamBody::new(frames)), compression)
        }
        Err(refused) => refused.into_http(),
    }
}

fn begin<B>(
    context: &Arc<Context>,
    request: http::Request<B>,
    largest: usize,
    quota: WatchQuota,
) -> Result<(Session, Option<CompressionEncoding>), Status>
where
    B: HttpBody + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>> + Send,
{
    let (head, body) = request.into_parts();
    let compression = call::compression(&head.headers)?;
    let decoder = CountingCodec::<WatchResponse, WatchRequest>::default().decoder();
    let requests = Streaming::new_request(decoder, body, compression, Some(largest));
    let credentials = head.extensions.get().cloned().unwrap_or_default();
    let call = context.begin(Method::WatchWatch, &MetadataMap::from_headers(head.headers))?;
    let session = Session {
        endings: context.endings(call.needs_leader),
        context: Arc::clone(context),
        call,
        credentials,
        client: call::client(&head.extensions),
        requests: Some(requests),
        watch: context.asked_by(&head.extensions).watch_stream().with_quota(quota),
        rest: None,
    };
    Ok((session, compression))
}

/// A unit of output on a watch stream.
#[derive(Debug)]
enum Item {
    /// A whole response.
    Answer(Answer),
    /// An encoded chunk of a large response.
    Piece(Bytes),
}

/// A response that is not yet encoded.
#[derive(Debug)]
struct Answer {
    /// All fields except the events.
    fields: WatchResponse,
    events: Events,
}

/// The size in bytes up to which a body frame takes further watch responses that are ready.
const FRAME_BYTES: usize = 32 * 1024;
/// Maximum bytes to preallocate for a frame. A longer frame holds one large response, and reserves its exact
/// size: growing a buffer by a few bytes would double it, and that memory would be held until the client
/// reads.
const FRAME_BYTES_AHEAD: usize = FRAME_BYTES + 4 * 1024;

/// Sizes at which events shared with other watchers are sent without a copy. Smaller ones are copied, since a
/// separate frame would cost more. Larger ones are copied too, since the slowest watcher would keep the
/// shared buffer alive.
const SHARED_BYTES: Range<usize> = 4 * 1024..4 * FRAME_BYTES;

/// Batches `items` into HTTP body frames. Each frame holds the responses that are ready when the connection
/// polls; the last carries the gRPC status.
fn frames(
    mut items: BoxStream<'static, Result<Item, Status>>,
    compression: Option<CompressionEncoding>,
    budget: Arc<Budget>,
) -> impl Stream<Item = Result<Frame<Bytes>, Status>> + Send {
    let mut buffer = BytesMut::new();
    // Length of the longest recent frame. It is preallocated, since growing a buffer copies it.
    let mut usual = 0;
    // Length of the last response. A frame ends if another such would not fit, and a large one gets its exact size.
    let mut last = 0;
    // Shared events that complete the last message in the buffer.
    let mut shared = None;
    let mut ended = None;
    let mut is_over = false;
    stream::poll_fn(move |task| {
        while ended.is_none() && shared.is_none() && (buffer.is_empty() || buffer.len() + last < FRAME_BYTES)
        {
            match items.poll_next_unpin(task) {
                Poll::Ready(Some(Ok(Item::Answer(answer)))) => {
                    if buffer.is_empty() && 2 * last < FRAME_BYTES {
                        buffer.reserve(usual.min(FRAME_BYTES_AHEAD));
                    }
                    let before = buffer.len();
                    shared = put(answer, compression, &mut buffer);
                    last = buffer.len() - before;
                }
                Poll::Ready(Some(Ok(Item::Piece(piece)))) if buffer.is_empty() => {
                    return Poll::Ready(Some(Ok(Frame::data(piece))));
                }
                Poll::Ready(Some(Ok(Item::Piece(piece)))) => buffer.put(piece),
                Poll::Ready(Some(Err(status))) => ended = Some(status),
                Poll::Ready(None) => ended = Some(Status::ok("")),
                Poll::Pending if buffer.is_empty() => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        let frame = if buffer.is_empty() {
            shared.take()
        } else {
            usual = buffer.len().max(usual - usual / 8);
            Some(std::mem::take(&mut buffer).freeze())
        };
        if let Some(frame) = frame {
            // Small frames are frequent and short-lived, so they do not count against the budget.
            let frame = if frame.len() < FRAME_BYTES / 2 { frame } else { budget.hold_piece(frame) };
            return Poll::Ready(Some(Ok(Frame::data(frame))));
        }
        if std::mem::replace(&mut is_over, true) {
            return Poll::Ready(None);
        }
        Poll::Ready(ended.as_ref().map(framing::trailers))
    })
}

/// Appends `answer` to `buffer` as a gRPC message. If its events can be sent without a copy, returns them
/// instead of appending them.
fn put(answer: Answer, compression: Option<CompressionEncoding>, buffer: &mut BytesMut) -> Option<Bytes> {
    let start = buffer.len();
    buffer.put_bytes(0, PREFIX_BYTES);
    let shared = put_answer(answer, compression.is_none(), buffer);
    let len = buffer.len() - start - PREFIX_BYTES + shared.as_ref().map_or(0, Bytes::len);
    wire_bytes().sent.inc_by(len as u64);
    let len = u32::try_from(len).expect("what is longer comes in pieces");
    buffer[start + 1..start + PREFIX_BYTES].copy_from_slice(&len.to_be_bytes());
    if compression.is_some() {
        let message = buffer.split_off(start).freeze();
        buffer.put(framing::packed(message, compression));
    }
    shared
}

/// Appends a response. If `may_share`, shared events that are worth a separate frame are returned instead of
/// appended.
fn put_answer(answer: Answer, may_share: bool, buffer: &mut BytesMut) -> Option<Bytes> {
    match answer.events {
        Events::Shared(shared) => {
            let encoded = shared.encodings(|event, buffer| {
                encoding::message::encode(EVENTS, &self::event(event), buffer);
            });
            if let [all] = encoded[..]
                && may_share
                && SHARED_BYTES.contains(&all.len())
            {
                answer.fields.encode_raw(buffer);
                return Some(all.clone());
            }
            // Reserve once, since growing a buffer copies it.
            let events: usize = encoded.iter().map(|bytes| bytes.len()).sum();
            buffer.reserve(answer.fields.encoded_len() + events);
            answer.fields.encode_raw(buffer);
            for bytes in encoded {
                buffer.put_slice(bytes);
            }
        }
        Events::Own(events) => {
            let events: Vec<mvccpb::Event> = events.into_iter().map(event).collect();
            let bytes: usize = events.iter().map(|event| event.encoded_len() + EVENT_HEAD_MAX).sum();
            buffer.reserve(answer.fields.encoded_len() + bytes);
            answer.fields.encode_raw(buffer);
            for event in &events {
                encoding::message::encode(EVENTS, event, buffer);
            }
        }
    }
    None
}

/// The remainder of a response that is sent in chunks.
struct Rest {
    events: EventPieces,
    /// The encoded size of the events that remain to be sent.
    to_come: u64,
}

/// The state of a watch stream.
struct Session {
    context: Arc<Context>,
    call: Call,
    credentials: Credentials,
    client: Client,
    /// The client's requests. `None` once the client has closed its side of the stream; its watches continue.
    requests: Option<Streaming<WatchRequest>>,
    watch: WatchStream,
    /// The remainder of a partly sent response. It must be sent before any other response.
    rest: Option<Rest>,
    endings: Endings,
}

impl Session {
    /// Returns the next item and the remaining stream state. The stream ends after an error.
    async fn answer(session: Option<Box<Session>>) -> Option<(Result<Item, Status>, Option<Box<Session>>)> {
        let mut session = session?;
        match session.item().await {
            Ok(item) => Some((Ok(item), Some(session))),
            Err(status) => {
                session.call.end(status.code());
                Some((Err(status), None))
            }
        }
    }

    async fn item(&mut self) -> Result<Item, Status> {
        if let Some(piece) = self.piece().await? {
            return Ok(Item::Piece(piece));
        }
        let mut answer = self.next().await?;
        let rest = answer.rest.take();
        let answer = response(self.context.header(answer.revision), answer);
        let Some(events) = rest else { return Ok(Item::Answer(answer)) };
        let to_come = events.measure(event_len).await.map_err(|error| status(&error))?;
        let mut begun = BytesMut::new();
        put_answer(answer, false, &mut begun);
        let mut message = framing::prefixed(begun.len() as u64 + to_come, begun.len())?;
        message.put(begun);
        self.rest = Some(Rest { events, to_come });
        Ok(Item::Piece(message.freeze()))
    }

    /// The next chunk of the response in progress, if any.
    async fn piece(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(rest) = &mut self.rest else { return Ok(None) };
        let budget = self.context.store.answers();
        let events = rest.events.next(budget.piece_bytes()).await.map_err(|error| status(&error))?;
        let Some(events) = events else {
            assert_eq!(rest.to_come, 0, "bytes of events that were told and are not there");
            self.rest = None;
            return Ok(None);
        };
        let mut piece = BytesMut::new();
        for event in events {
            encoding::message::encode(EVENTS, &self::event(event), &mut piece);
        }
        let len = piece.len() as u64;
        assert!(len <= rest.to_come, "{len} bytes of events where {} were told", rest.to_come);
        rest.to_come -= len;
        Ok(Some(budget.hold_piece(piece.freeze())))
    }

    async fn next(&mut self) -> Result<WatchAnswer, Status> {
        loop {
            let request = async {
                match &mut self.requests {
                    Some(requests) => requests.message().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                answer = self.watch.next() => return answer.map_err(|error| ending(&error)),
                request = request => match request {
                    Ok(Some(request)) => self.take(request),
                    Ok(None) => self.requests = None,
                    Err(status) => return Err(broken(status)),
                },
                ending = self.endings.reached() => return Err(ending.into()),
            }
            // A request may have no response, and a stream's window holds 100,000 of them.
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Passes a request to the store. An unknown request type is ignored, as in etcd.
    fn take(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => {
                let refusal = self.refusal(&request);
                if refusal.is_none() {
                    self.context.warn_if_far(request.start_revision);
                }
                self.watch.create(create(request, refusal));
            }
            Some(RequestUnion::CancelRequest(request)) => self.watch.cancel(request.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => self.watch.progress(),
            None => tracing::debug!("unknown watch request type"),
        }
    }

    /// The reason why the client may not watch these keys, if any. The store checks again whenever permissions
    /// change, but ignores the expiry of a token.
    fn refusal(&self, request: &WatchCreateRequest) -> Option<&'static str> {
        let store = self.context.asked_with(&self.credentials, self.client);
        // An empty key means the smallest key.
        let key = if request.key.is_empty() { &[0][..] } else { &request.key };
        store.check_read(key, &request.range_end).err().map(|error| refusal_text(&error))
    }
}

/// The status that ends a stream after an error of the store. If its credentials have ended, the code makes
/// etcd's clients log in again, and resume the watches that they may still have.
fn ending(error: &raft::Error) -> Status {
    match error {
        raft::Error::InvalidToken | raft::Error::AuthRevisionOld | raft::Error::UserEmpty => {
            Status::unavailable(
                "keelson: the credentials of this watch stream are no longer valid; log in again",
            )
        }
        _ => status(error),
    }
}

/// The status that ends a stream after an error in reading its requests.
fn broken(status: Status) -> Status {
    if status.code() == Code::Cancelled {
        return Refusal::WatchCanceled.into();
    }
    worded_by_tonic(&status).map_or(status, Status::from)
}

/// An auth error as Go formats it. etcd puts this text in the response, and clients compare it.
fn refusal_text(error: &raft::Error) -> &'static str {
    match error {
        raft::Error::InvalidToken => {
            "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
        }
        raft::Error::AuthRevisionOld => {
            "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old"
        }
        raft::Error::UserEmpty => "rpc error: code = InvalidArgument desc = etcdserver: user name is empty",
        _ => "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
    }
}

fn create(request: WatchCreateRequest, refusal: Option<&'static str>) -> WatchCreate {
    let filtered = |kind: FilterType| request.filters.contains(&(kind as i32));
    WatchCreate {
        no_put: filtered(FilterType::Noput),
        no_delete: filtered(FilterType::Nodelete),
        key: request.key,
        range_end: request.range_end,
        start_revision: request.start_revision,
        progress_notify: request.progress_notify,
        prev_kv: request.prev_kv,
        watch_id: request.watch_id,
        fragment: request.fragment,
        refusal,
    }
}

fn response(header: Option<ResponseHeader>, answer: WatchAnswer) -> Answer {
    let fields = WatchResponse {
        header,
        watch_id: answer.watch_id,
        created: answer.created,
        canceled: answer.canceled,
        compact_revision: answer.compact_revision,
        cancel_reason: answer.cancel_reason.to_owned(),
        fragment: answer.fragment,
        events: Vec::new(),
    };
    Answer { fields, events: answer.events }
}

/// The encoded size in bytes of an event within a watch response.
fn event_len(event: Event) -> usize {
    encoding::message::encoded_len(EVENTS, &self::event(event))
}

fn event(event: Event) -> mvccpb::Event {
    let kind = if event.delete { mvccpb::event::EventType::Delete } else { mvccpb::event::EventType::Put };
    mvccpb::Event {
        r#type: kind as i32,
        kv: Some(translate::pair(event.kv)),
        prev_kv: event.prev_kv.map(translate::pair),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_that_there_are_not_filter_nothing() {
        for (filters, want, why) in [
            (vec![], (false, false), "none"),
            (vec![0], (true, false), "no puts"),
            (vec![1, 1], (false, true), "one twice"),
            (vec![0, 1], (true, true), "both"),
            (vec![7], (false, false), "an unknown one"),
        ] {
            let made = create(WatchCreateRequest { filters, ..Default::default() }, None);
            assert_eq!((made.no_put, made.no_delete), want, "{why}");
        }
    }
}
