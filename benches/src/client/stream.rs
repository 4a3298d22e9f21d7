//! Streams: a watch in two halves, so that requests go out while answers are awaited, and calls with a streamed answer.

use bytes::{Buf, Bytes, BytesMut};
use prost::Message;

use super::connection::{Connection, check_status};
use super::failure::Failure;
use super::wire::{
    RequestUnion, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse, frame, path,
};

/// Takes the next whole gRPC message off `received`; `None` if it has not come yet.
pub(crate) fn next_message(received: &mut BytesMut) -> Option<Bytes> {
    let len = framed_len(received).filter(|len| *len <= received.len())?;
    received.advance(5);
    Some(received.split_to(len - 5).freeze())
}

/// The length of the first gRPC message with its prefix; `None` if the prefix is incomplete.
fn framed_len(received: &[u8]) -> Option<usize> {
    Some(5 + u32::from_be_bytes(received.get(1..5)?.try_into().ok()?) as usize)
}

/// The asking half of a watch stream. Dropping it resets the stream.
pub(crate) struct Requests(h2::SendStream<Bytes>);

impl Requests {
    /// Asks for one more watcher.
    ///
    /// # Errors
    /// [`Failure::Transport`] if the stream is gone.
    pub(crate) fn create(&mut self, create: WatchCreateRequest) -> Result<(), Failure> {
        Ok(self.0.send_data(watch_frame(RequestUnion::CreateRequest(create)), false)?)
    }

    /// Asks up to which revision everything has been sent.
    ///
    /// # Errors
    /// [`Failure::Transport`] if the stream is gone.
    pub(crate) fn ask_progress(&mut self) -> Result<(), Failure> {
        Ok(self.0.send_data(watch_frame(RequestUnion::ProgressRequest(WatchProgressRequest {})), false)?)
    }
}

/// The answers of a stream: the answering half of a watch, or all of a call with a streamed answer.
pub(crate) struct Answers {
    stream: h2::RecvStream,
    received: BytesMut,
}

impl Answers {
    async fn of(response: h2::client::ResponseFuture) -> Result<Answers, Failure> {
        let (head, stream) = response.await?.into_parts();
        if stream.is_end_stream() {
            check_status(&head.headers, None)?;
        }
        Ok(Answers { stream, received: BytesMut::new() })
    }

    /// The next answer, not decoded; `None` once the server has ended the stream well. May be dropped and called again.
    ///
    /// # Errors
    /// As [`Connection::unary`].
    pub(crate) async fn next_bytes(&mut self) -> Result<Option<Bytes>, Failure> {
        loop {
            if let Some(message) = next_message(&mut self.received) {
                return Ok(Some(message));
            }
            let Some(data) = self.next_data().await? else { return Ok(None) };
            if self.received.is_empty() && framed_len(&data) == Some(data.len()) {
                return Ok(Some(data.slice(5..)));
            }
            self.received.extend_from_slice(&data);
        }
    }

    /// The next HTTP/2 data frame, regardless of message boundaries; otherwise as [`Answers::next_bytes`].
    pub(super) async fn next_data(&mut self) -> Result<Option<Bytes>, Failure> {
        let Some(data) = self.stream.data().await.transpose()? else {
            let trailers = self.stream.trailers().await?.unwrap_or_default();
            check_status(&trailers, None)?;
            return Ok(None);
        };
        self.stream.flow_control().release_capacity(data.len())?;
        Ok(Some(data))
    }

    /// The next answer; otherwise as [`Answers::next_bytes`].
    ///
    /// # Errors
    /// As [`Connection::unary`].
    pub(crate) async fn next(&mut self) -> Result<Option<WatchResponse>, Failure> {
        Ok(self.next_bytes().await?.map(WatchResponse::decode).transpose()?)
    }
}

/// Calls a method whose answer is a stream, with a framed request.
///
/// # Errors
/// As [`Connection::unary`].
pub(crate) async fn answers(
    connection: &mut Connection,
    path: &'static str,
    request: Bytes,
) -> Result<Answers, Failure> {
    let (response, _) = connection.start(path, request, true).await?;
    Answers::of(response).await
}

/// Opens a watch stream on `connection` with a first watcher.
///
/// # Errors
/// As [`Connection::unary`].
pub(crate) async fn watch(
    connection: &mut Connection,
    first: WatchCreateRequest,
) -> Result<(Requests, Answers), Failure> {
    let request = watch_frame(RequestUnion::CreateRequest(first));
    let (response, requests) = connection.start(path::WATCH, request, false).await?;
    Ok((Requests(requests), Answers::of(response).await?))
}

fn watch_frame(request: RequestUnion) -> Bytes {
    frame(&WatchRequest { request_union: Some(request) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_cut_out_of_any_chunking() {
        let whole = b"\0\0\0\0\x02ab\0\0\0\0\0\0\0\0\0\x01c";
        for chunk in 1..whole.len() {
            let mut received = BytesMut::new();
            let mut messages = Vec::new();
            for part in whole.chunks(chunk) {
                received.extend_from_slice(part);
                while let Some(message) = next_message(&mut received) {
                    messages.push(message);
                }
            }
            assert_eq!(messages, [&b"ab"[..], b"", b"c"], "chunks of {chunk}");
        }
    }
}
