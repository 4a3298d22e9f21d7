//! Parses the JSON values of a request body incrementally, and converts them to gRPC messages.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use http_body::Frame;
use http_body_util::StreamBody;
use prost_reflect::MessageDescriptor;
use tonic::Status;
use tonic::body::Body;

use super::{PREFIX_BYTES, Piece, json};
use crate::protocol::error::status;

/// Splits a request body into JSON values, and converts each to a gRPC message.
pub(super) struct Values {
    pieces: BoxStream<'static, Piece>,
    kind: MessageDescriptor,
    /// Largest JSON value, bytes.
    bytes_max: usize,
    /// The part of the next JSON value that has been received so far.
    come: BytesMut,
    /// Whether `come` may hold a complete value. Avoids parsing a long value again for every chunk.
    may_be_whole: bool,
}

impl Values {
    /// Creates a parser for messages of `kind`, each of at most `message_bytes_max` bytes.
    pub(super) fn new(
        pieces: BoxStream<'static, Piece>,
        kind: MessageDescriptor,
        message_bytes_max: usize,
    ) -> Values {
        // Base64 adds a third. Numbers grow more, but a message of only numbers is never that long.
        let bytes_max = message_bytes_max.saturating_mul(2);
        let pieces = pieces.fuse().boxed();
        Values { pieces, kind, bytes_max, come: BytesMut::new(), may_be_whole: false }
    }

    /// Reads and converts the first message of the body. Its JSON text is charged to the memory budget
    /// through `charge` until it is converted.
    pub(super) async fn into_first(
        mut self,
        charge: Option<impl FnMut(usize) -> raft::Result<()> + Send + 'static>,
    ) -> Option<Result<Bytes, Status>> {
        if let Some(mut charge) = charge {
            // The buffer grows by doubling.
            let charged = move |piece: Piece| {
                piece
                    .and_then(|piece| charge(2 * piece.len()).map(|()| piece).map_err(|error| status(&error)))
            };
            self.pieces = self.pieces.map(charged).boxed();
        }
        self.next().await
    }

    /// The next message with its prefix; `None` after the last.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        loop {
            if self.may_be_whole {
                match json::first_value(&self.come) {
                    Ok(None) => self.may_be_whole = false,
                    Ok(Some(len)) => return Some(self.take(len)),
                    Err(status) => return Some(Err(status)),
                }
            }
            match self.pieces.next().await {
                Some(Ok(piece)) if self.come.len() + piece.len() > self.bytes_max => {
                    return Some(Err(Status::resource_exhausted(format!(
                        "the request is larger than {} bytes",
                        self.bytes_max
                    ))));
                }
                Some(Ok(piece)) => {
                    // A message ends with a brace, and any other input is recognizable from its first bytes.
                    self.may_be_whole = self.come.is_empty() || piece.contains(&b'}');
                    self.come.extend_from_slice(&piece);
                }
                Some(Err(status)) => return Some(Err(status)),
                None => return self.last(),
            }
        }
    }

    fn take(&mut self, len: usize) -> Result<Bytes, Status> {
        let value = self.come.split_to(len);
        json::read(&self.kind, &value).map(|message| framed(&message))
    }

    /// Handles the remaining bytes at the end of the body.
    fn last(&mut self) -> Option<Result<Bytes, Status>> {
        match json::first_value(&self.come) {
            Ok(Some(len)) => Some(self.take(len)),
            Ok(None) => {
                let is_cut_off = self.come.iter().any(|byte| !byte.is_ascii_whitespace());
                self.come.advance(self.come.len());
                is_cut_off.then(|| Err(Status::invalid_argument("unexpected EOF")))
            }
            Err(status) => Some(Err(status)),
        }
    }

    /// The request body of a client-streaming call. It ends before the first invalid message.
    pub(super) fn into_body(self) -> Body {
        let messages = stream::unfold(self, async |mut values| {
            let message = values.next().await?.ok()?;
            Some((Ok::<_, Status>(Frame::data(message)), values))
        });
        Body::new(StreamBody::new(messages.fuse()))
    }
}

/// Adds the gRPC prefix to a message.
pub(super) fn framed(message: &[u8]) -> Bytes {
    let mut framed = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    framed.put_u8(0);
    framed.put_u32(u32::try_from(message.len()).expect("it came from less than its limit"));
    framed.put_slice(message);
    framed.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::grpc::Method;

    #[tokio::test]
    async fn text_is_charged_to_the_memory_budget() {
        let mut left = 100_usize;
        let charge =
            move |bytes| left.checked_sub(bytes).map(|rest| left = rest).ok_or(raft::Error::TooManyRequests);
        for (spaces, fits) in [(48, true), (49, false)] {
            let pieces = stream::iter([Ok(" ".repeat(spaces).into()), Ok("{}".into())]).boxed();
            let values = Values::new(pieces, json::method(Method::KvPut).input(), 1000);
            assert_eq!(values.into_first(Some(charge)).await.unwrap().is_ok(), fits, "{spaces}");
        }
    }

    #[tokio::test]
    async fn values_come_however_they_are_cut() {
        let text = br#" {"key":"Zm9v"}{} {"lease":"7"} "#;
        for size in [1, 2, 3, 7, text.len()] {
            let pieces: Vec<Piece> =
                text.chunks(size).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
            let mut values =
                Values::new(stream::iter(pieces).boxed(), json::method(Method::KvPut).input(), 1000);
            let mut found = Vec::new();
            while let Some(message) = values.next().await {
                found.push(message.expect("a message").to_vec());
            }
            assert_eq!(
                found,
                [&b"\0\0\0\0\x05\x0a\x03foo"[..], b"\0\0\0\0\0", b"\0\0\0\0\x02\x18\x07"],
                "{size}"
            );
        }
    }

    #[tokio::test]
    async fn what_is_cut_off_or_too_long_is_refused() {
        for (text, want) in [
            (r#"{"key":"Zm9v""#.to_owned(), tonic::Code::InvalidArgument),
            ("{]".to_owned(), tonic::Code::InvalidArgument),
            (format!(r#"{{"key":"{}"}}"#, "Zm9v".repeat(1000)), tonic::Code::ResourceExhausted),
        ] {
            let pieces = vec![Ok(Bytes::from(text.clone()))];
            let mut values =
                Values::new(stream::iter(pieces).boxed(), json::method(Method::KvPut).input(), 1000);
            assert_eq!(
                values.next().await.expect("something").expect_err("refused").code(),
                want,
                "{text:.20}"
            );
        }
    }
}
