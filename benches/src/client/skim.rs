//! Reads the responses of a RangeStream as they arrive, and skips their values.
//!
//! A list of two million pods has 12 GB. Assembling its messages would take CPU time from a server on the
//! same machine.

use bytes::{Buf as _, Bytes};

use super::failure::Failure;
use super::fields::malformed;
use super::stream::Answers;

/// The summary of one response.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Chunk {
    pub(crate) bytes: u64,
    pub(crate) rows: u64,
    /// The revision in the response's header, or 0 if it has no header.
    pub(crate) revision: i64,
    pub(crate) more: bool,
}

/// A position in the responses.
pub(crate) struct Skimmer {
    responses: Answers,
    /// The unread part of the last data frame.
    data: Bytes,
    /// Bytes read so far.
    offset: u64,
    last_key: Vec<u8>,
}

/// The protobuf messages whose fields are parsed.
#[derive(Clone, Copy)]
enum Within {
    StreamResponse,
    RangeResponse,
    Header,
    Row,
}

impl Skimmer {
    pub(crate) fn new(responses: Answers) -> Self {
        Skimmer { responses, data: Bytes::new(), offset: 0, last_key: Vec::new() }
    }

    /// The key of the last row so far.
    pub(crate) fn last_key(&self) -> &[u8] {
        &self.last_key
    }

    /// The next response; `None` at the end of the stream.
    ///
    /// # Errors
    /// As [`Answers::next_bytes`], and for a malformed or truncated response.
    pub(crate) async fn next(&mut self) -> Result<Option<Chunk>, Failure> {
        const VARINT: u64 = 0;
        const DELIMITED: u64 = 2;
        if !self.has_data().await? {
            return Ok(None);
        }
        let mut chunk = Chunk::default();
        self.read(1, |_| {}).await?;
        self.read(4, |part| part.iter().for_each(|byte| chunk.bytes = chunk.bytes << 8 | u64::from(*byte)))
            .await?;
        // The stack of open messages, each with its end offset.
        let mut open = vec![(Within::StreamResponse, self.offset + chunk.bytes)];
        while let Some(&(within, end)) = open.last() {
            if end.checked_sub(self.offset).ok_or_else(malformed)? == 0 {
                open.pop();
                continue;
            }
            let (tag, number) = (self.varint().await?, self.varint().await?);
            let end = self.offset.saturating_add(number);
            match (within, tag >> 3, tag & 7) {
                (Within::StreamResponse, 1, DELIMITED) => open.push((Within::RangeResponse, end)),
                (Within::RangeResponse, 1, DELIMITED) => open.push((Within::Header, end)),
                (Within::RangeResponse, 2, DELIMITED) => {
                    chunk.rows += 1;
                    open.push((Within::Row, end));
                }
                (Within::RangeResponse, 3, VARINT) => chunk.more = number != 0,
                (Within::Header, 3, VARINT) => chunk.revision = number.cast_signed(),
                (Within::Row, 1, DELIMITED) => {
                    let mut key = std::mem::take(&mut self.last_key);
                    key.clear();
                    self.read(number, |part| key.extend_from_slice(part)).await?;
                    self.last_key = key;
                }
                (.., DELIMITED) => self.read(number, |_| {}).await?,
                (.., VARINT) => {}
                _ => return Err(malformed()),
            }
        }
        Ok(Some(chunk))
    }

    async fn varint(&mut self) -> Result<u64, Failure> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            if self.data.is_empty() && !self.has_data().await? {
                break;
            }
            let byte = self.data.get_u8();
            self.offset += 1;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(malformed())
    }

    /// Passes the next `len` bytes to `each`, in parts.
    async fn read(&mut self, mut len: u64, mut each: impl FnMut(&[u8])) -> Result<(), Failure> {
        while len > 0 {
            if !self.has_data().await? {
                return Err(malformed());
            }
            let part = len.min(self.data.len() as u64);
            each(&self.data[..part as usize]);
            self.data.advance(part as usize);
            (len, self.offset) = (len - part, self.offset + part);
        }
        Ok(())
    }

    async fn has_data(&mut self) -> Result<bool, Failure> {
        while self.data.is_empty() {
            // Dropping the frame lets the connection reuse its buffer.
            self.data = Bytes::new();
            let Some(data) = self.responses.next_data().await? else { return Ok(false) };
            self.data = data;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Connection;
    use crate::client::scripted::{Answer, serve};
    use crate::client::stream::answers;
    use crate::client::wire::{
        KeyValue, RangeRequest, RangeResponse, RangeStreamResponse, ResponseHeader, frame, path,
    };

    #[tokio::test(flavor = "local")]
    async fn responses_are_read_across_frames_and_a_truncated_one_fails() {
        let row = |key: &'static str| KeyValue {
            key: key.into(),
            value: vec![7; 200].into(),
            mod_revision: 300,
            ..KeyValue::default()
        };
        let header = Some(ResponseHeader { revision: 1000, ..ResponseHeader::default() });
        let range = RangeResponse { header, kvs: vec![row("first"), row("last")], more: true, count: 9 };
        let message = frame(&RangeStreamResponse { range_response: Some(range) });
        for (frame_bytes, missing) in [(1, 0), (7, 0), (10_000, 0), (7, 100)] {
            let body = [&message[..], &message[..message.len() - missing]].concat();
            let frames = Vec::from_iter(body.chunks(frame_bytes).map(Bytes::copy_from_slice));
            let mut connection =
                Connection::open(&serve(move |_, _| Answer::body(frames.clone())).await).await.unwrap();
            let responses =
                answers(&mut connection, path::RANGE_STREAM, frame(&RangeRequest::default())).await.unwrap();
            let mut skimmer = Skimmer::new(responses);
            let want = Some(Chunk { bytes: message.len() as u64 - 5, rows: 2, revision: 1000, more: true });
            assert_eq!(skimmer.next().await.unwrap(), want);
            assert_eq!(skimmer.last_key(), b"last");
            if missing > 0 {
                assert!(skimmer.next().await.is_err());
            } else {
                assert_eq!([skimmer.next().await.unwrap(), skimmer.next().await.unwrap()], [want, None]);
            }
        }
    }
}
