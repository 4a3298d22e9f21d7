//! `KV/Range` and `KV/RangeStream`, whose answers may be as large as the store.
//!
//! The answer to Range is one message. That to RangeStream is chunks of rows, whose number grows or shrinks towards the
//! request limit, as etcd cuts them; only the last has a header, the count, and whether there are more. What needs all rows
//! at once comes as one chunk: a count, one key, an order by something else than the key; if those are many, it is made apart from all
//! else.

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
use super::rows::{self, Begun, Form, Rest};
use super::unary::{Answered, Asked, Received, Reply, Until, Whole};
use super::{Context, framing, translate};
use crate::metrics::grpc::Method;
use crate::protocol::error::{Refusal, status};
use crate::protocol::pb::etcdserverpb::RangeRequest;

/// Rows of the first chunk of a stream.
const FIRST_CHUNK_ROWS: usize = 10;

/// Answers Range; the request may be `largest` bytes long.
pub(super) async fn answer<B: Received>(
    context: Arc<Context>,
    request: Request<B>,
    largest: usize,
    client: Client,
) -> Answered {
    Ok(match receive(&context, Method::KvRange, request, largest).await {
        Ok(Asked { request, extensions, mut reply }) => {
            let mut store = context.store_for(&extensions, client);
            reply.call.account(&mut store, &request);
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

/// As [`answer`], of RangeStream.
pub(super) async fn answer_stream<B: Received>(
    context: Arc<Context>,
    request: Request<B>,
    largest: usize,
    client: Client,
) -> Answered {
    Ok(match receive(&context, Method::KvRangeStream, request, largest).await {
        Ok(Asked { request, extensions, mut reply }) => {
            let mut store = context.store_for(&extensions, client);
            reply.call.account(&mut store, &request);
            let read = store.range_stream(translate::range(request)).await;
            drop(store);
            respond(context, reply, read, FIRST_CHUNK_ROWS).await
        }
        Err(status) => status.into_http(),
    })
}

/// As [`Asked::receive`]; a learner refuses what must not be old.
async fn receive<B: Received>(
    context: &Context,
    method: Method,
    request: Request<B>,
    largest: usize,
) -> Result<Asked<RangeRequest>, Status> {
    let asked: Asked<RangeRequest> =
        Asked::receive(context, method, request, largest, Until::Message).await?;
    if !asked.request.serializable && context.store.is_learner() {
        let refusal = Refusal::NotForLearner;
        asked.reply.call.end(refusal.code());
        return Err(refusal.into());
    }
    Ok(asked)
}

/// Answers with what was read, in messages of `chunk_rows` rows to begin with.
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
                let mut rows = Rows { pieces, revision, form, chunk_rows, rest: None, ended: false };
                let first = rows.next(&context).await?.expect("there is always a message");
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
            let first = stream::once(async { Ok(Frame::data(first)) });
            let rest = stream::unfold(Some((rows, context, call)), next_frame);
            Body::new(StreamBody::new(first.chain(rest).boxed()))
        }
        Err(refused) => {
            call.end(refused.code());
            return refused.into_http();
        }
    };
    framing::response(body, compression)
}

type UnderWay = Option<(Rows, Arc<Context>, Call)>;

/// The next frame of an answer, and what is left of it; the last has the status of the call.
async fn next_frame(under_way: UnderWay) -> Option<(Result<Frame<Bytes>, Status>, UnderWay)> {
    let (mut rows, context, call) = under_way?;
    let ended = match rows.next(&context).await {
        Ok(Some(piece)) => {
            call.sent(&piece);
            return Some((Ok(Frame::data(piece)), Some((rows, context, call))));
        }
        Ok(None) => Status::ok(""),
        Err(failed) => failed,
    };
    call.end(ended.code());
    Some((framing::trailers(&ended), None))
}

/// A range on its way out.
struct Rows {
    pieces: Box<RangePieces>,
    /// The newest revision when it was opened.
    revision: i64,
    form: Form,
    /// Rows of the next message.
    chunk_rows: usize,
    /// What is still to come of the message under way.
    rest: Option<Rest>,
    /// The last message was begun.
    ended: bool,
}

impl Rows {
    fn has_ended(&self) -> bool {
        self.ended && self.rest.is_none()
    }

    /// The next piece of a message; `None` after the last.
    async fn next(&mut self, context: &Context) -> Result<Option<Bytes>, Status> {
        if let Some(rest) = &mut self.rest {
            if let Some(piece) = rest.next(&mut self.pieces, context.store.answers()).await? {
                return Ok(Some(piece));
            }
            self.rest = None;
        }
        if self.ended {
            return Ok(None);
        }
        self.pieces.cut(self.chunk_rows);
        let (header, budget) = (context.header(self.revision), context.store.answers());
        let begun = rows::begin(&mut self.pieces, header, self.form, budget);
        let Begun { bytes, len, rest, is_last } = begun.await?;
        self.chunk_rows = adjusted(self.chunk_rows, len, context.limits.max_request_bytes as u64);
        (self.rest, self.ended) = (rest, is_last);
        Ok(Some(bytes))
    }
}

/// Rows of the chunk after one of `rows` rows and `len` bytes.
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
