//! Implements `KV/Range` and `KV/RangeStream`, whose responses may be as large as the store.
//!
//! Range responds with one message. RangeStream responds with several, and adapts the number of keys in each
//! so that its size approaches the request limit, as etcd does. Only the last has the header, `count` and
//! `more`. A count, a single key, or a result that is not in key order is one message. If that message is
//! large, it is built on the thread for long reads.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use raft::policy::Client;
use raft::request::At;
use raft::{RangePieces, RangeRead};
use tonic::body::Body;
use tonic::{Code, Status};

use super::call::Call;
use super::read_ahead::ReadAhead;
use super::rows::{self, Begun, Failure, Form, Piece, Rest};
use super::unary::{AdmittedRequest, Answered, Received, Reply, Until, Whole};
use super::{Context, framing};
use crate::metrics::grpc::Method;
use crate::protocol::error::{Refusal, status};
use crate::protocol::pb::etcdserverpb::RangeRequest;
use crate::protocol::translate;

/// Maximum number of rows in the first message of a RangeStream response.
const FIRST_CHUNK_ROWS: usize = 10;

/// Serves Range. The request may be up to `largest` bytes long.
pub(super) async fn answer<B: Received>(
    context: Arc<Context>,
    request: Request<B>,
    largest: usize,
    client: Client,
) -> Answered {
    Ok(match receive(&context, Method::KvRange, request, largest).await {
        Ok(AdmittedRequest { request, extensions, mut reply }) => {
            let mut store = context.store_for(&extensions, client);
            reply.call.account(&mut store, &request);
            context.warn_if_far(request.revision);
            let range = translate::range(request);
            if store.is_long(&range) {
                let readers = context.readers.clone();
                let answer = async move {
                    let read = store.range_read(range).await;
                    Ok(respond(context, reply, read, usize::MAX).await)
                };
                readers.read(answer).await.unwrap_or_else(|error| status(&error).into_http())
            } else {
                let read = store.range_read(range).await;
                drop(store);
                respond(context, reply, read, usize::MAX).await
            }
        }
        Err(status) => status.into_http(),
    })
}

/// Serves RangeStream. The request may be up to `largest` bytes long.
pub(super) async fn answer_stream<B: Received>(
    context: Arc<Context>,
    request: Request<B>,
    largest: usize,
    client: Client,
) -> Answered {
    Ok(match receive(&context, Method::KvRangeStream, request, largest).await {
        Ok(AdmittedRequest { request, extensions, mut reply }) => {
            let mut store = context.store_for(&extensions, client);
            reply.call.account(&mut store, &request);
            context.warn_if_far(request.revision);
            let read = store.range_stream(translate::range(request)).await;
            drop(store);
            respond(context, reply, read, FIRST_CHUNK_ROWS).await
        }
        Err(status) => status.into_http(),
    })
}

/// Receives a range request with [`AdmittedRequest::receive`], and rejects it if it is linearizable and this
/// member is a learner.
async fn receive<B: Received>(
    context: &Context,
    method: Method,
    request: Request<B>,
    largest: usize,
) -> Result<AdmittedRequest<RangeRequest>, Status> {
    let admitted: AdmittedRequest<RangeRequest> =
        AdmittedRequest::receive(context, method, request, largest, Until::Message).await?;
    if !admitted.request.serializable && context.store.is_learner() {
        let refusal = Refusal::NotForLearner;
        admitted.reply.call.end(refusal.code());
        return Err(refusal.into());
    }
    Ok(admitted)
}

/// Responds with the result of `read`. The first message has up to `chunk_rows` rows.
async fn respond(
    context: Arc<Context>,
    Reply { call, compression }: Reply,
    read: raft::Result<At<RangeRead>>,
    chunk_rows: usize,
) -> Response<Body> {
    let form = Form { is_chunk: chunk_rows != usize::MAX, compression };
    let begun = async {
        let At { revision, answer } = read.map_err(|error| status(&error))?;
        match answer {
            RangeRead::Whole(answer) => {
                let answer = translate::range_answer(context.header(revision), answer);
                Ok((rows::whole(&answer, form)?, None))
            }
            RangeRead::Pieces(pieces) => {
                let ahead = ReadAhead::new(&context.workers, context.store.answers());
                // Both are boxed, so that the future of a get stays small.
                let mut rows = Box::new(Rows {
                    pieces,
                    revision,
                    form,
                    chunk_rows,
                    rest: None,
                    ended: false,
                    ahead,
                    failure: None,
                });
                let first = Box::pin(rows.next(&context)).await?.expect("there is always a message");
                Ok::<_, Status>((first, (!rows.has_ended()).then_some(rows)))
            }
        }
    };
    let body = match begun.await {
        Ok((message, None)) => {
            call.sent(&message);
            call.end(Code::Ok);
            Body::new(Whole::Message(message))
        }
        Ok((first, Some(rows))) => {
            call.sent(&first);
            let first = context.store.answers().hold_piece(first);
            let first = stream::once(async { Ok(Frame::data(first)) });
            let rest = stream::unfold(Some((rows, context, call)), next_frame);
            Body::new(StreamBody::new(first.chain(rest).boxed()))
        }
        Err(refused) => {
            call.fail(&refused);
            return refused.into_http();
        }
    };
    framing::response(body, compression)
}

type UnderWay = Option<(Box<Rows>, Arc<Context>, Call)>;

/// Returns the next response frame and the remaining stream state. The last frame carries the call's status.
async fn next_frame(under_way: UnderWay) -> Option<(Result<Frame<Bytes>, Status>, UnderWay)> {
    let (mut rows, context, call) = under_way?;
    let ended = match rows.next(&context).await {
        Ok(Some(piece)) => {
            call.sent(&piece);
            let piece = context.store.answers().hold_piece(piece);
            return Some((Ok(Frame::data(piece)), Some((rows, context, call))));
        }
        Ok(None) => Status::ok(""),
        Err(failed) => failed,
    };
    call.end(ended.code());
    Some((framing::trailers(&ended), None))
}

/// The state of a range response that is sent in chunks.
struct Rows {
    pieces: Box<RangePieces>,
    /// The store's revision when the read was opened.
    revision: i64,
    form: Form,
    /// Maximum number of rows in the next message.
    chunk_rows: usize,
    /// The unread remainder of the current message.
    rest: Option<Rest>,
    /// Whether the last message has been started.
    ended: bool,
    /// Chunks that were read but not yet sent.
    ahead: ReadAhead<Result<Bytes, Failure>>,
    /// An error to report after the chunks in `ahead`.
    failure: Option<Failure>,
}

impl Rows {
    fn has_ended(&self) -> bool {
        !self.has_unread() && self.ahead.is_empty() && self.failure.is_none()
    }

    fn has_unread(&self) -> bool {
        self.failure.is_none() && (!self.ended || self.rest.is_some())
    }

    /// Returns the next chunk of the response body, or `None` at the end. After a failure, pads the current
    /// message before it returns the error.
    async fn next(&mut self, context: &Context) -> Result<Option<Bytes>, Status> {
        match self.next_encoded(context).await {
            Some(Ok(bytes)) => return Ok(Some(bytes)),
            Some(Err(failure)) => {
                self.ahead.clear();
                self.failure = Some(failure);
            }
            None => {}
        }
        self.failure.as_mut().map(Failure::fill).transpose()
    }

    /// Returns the next encoded chunk, and reads ahead if there is room. `None` once no more chunks can be
    /// read.
    async fn next_encoded(&mut self, context: &Context) -> Option<Result<Bytes, Failure>> {
        while self.has_unread() && self.ahead.has_room() {
            match self.read(context).await {
                // A copy costs less than a handover to another core.
                Ok(piece) if self.ahead.is_empty() && !piece.is_compressed() => return Some(piece.encode()),
                Ok(piece) => self.ahead.push(piece.bytes(), move || piece.encode()),
                Err(failure) => self.failure = Some(failure),
            }
        }
        let mut encoded = self.ahead.pop_ready();
        while encoded.is_none() && !self.ahead.is_empty() {
            encoded = self.pieces.paced(|| self.ahead.step()).await;
        }
        encoded
    }

    /// Reads the next chunk, of the current message or of a new one.
    async fn read(&mut self, context: &Context) -> Result<Piece, Failure> {
        let budget = context.store.answers();
        if let Some(rest) = self.rest.take() {
            let (piece, rest) = rest.next(&mut self.pieces, budget).await?;
            self.rest = rest;
            return Ok(piece);
        }
        self.pieces.cut(self.chunk_rows);
        let begun = rows::begin(&mut self.pieces, context.header(self.revision), self.form, budget).await;
        let Begun { piece, len, rest, is_last } = begun.map_err(|status| Failure { missing: 0, status })?;
        self.chunk_rows = adjusted(self.chunk_rows, len, context.limits.max_request_bytes as u64);
        (self.rest, self.ended) = (rest, is_last);
        Ok(piece)
    }
}

/// Computes the row limit that brings the next message close to `target` bytes, given that the previous one
/// had `rows` rows in `len` bytes.
fn adjusted(rows: usize, len: u64, target: u64) -> usize {
    if len < target / 2 {
        rows.saturating_mul(2)
    } else if len > target * 2 {
        (rows / 2).max(1)
    } else {
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_grow_and_shrink_towards_the_limit() {
        for (rows, len, want, why) in [
            (10, 499, 20, "short of half"),
            (10, 500, 10, "half"),
            (10, 2000, 10, "twice"),
            (10, 2001, 5, "more than twice"),
            (1, 9000, 1, "a row is the least"),
        ] {
            assert_eq!(adjusted(rows, len, 1000), want, "{why}");
        }
    }
}
