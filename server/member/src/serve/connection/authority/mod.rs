//! Replaces an `:authority` that is not a valid URI authority, before h2 resets the stream for it.
//!
//! gRPC's C core sends a socket's path or a list of addresses there, and etcd's Go client 3.5.0 sends
//! `#initially=[...]`. etcd accepts such requests.
//!
//! A connection's first request determines whether its headers are rewritten. If its authority is valid, or
//! it cannot be read, the connection passes unchanged and is not looked at again. Otherwise every header
//! block is decoded and encoded again (`block`), since HPACK's dynamic table makes each block depend on
//! earlier ones.
//!
//! INVARIANTS
//! * Only header blocks change, and they are not subject to flow control.
//! * At most one header block and one read are buffered.

mod block;
#[cfg(test)]
mod tests;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, ReadBuf};

use super::HEADER_LIST_BYTES;
use super::filtered::ReadFilter;
use super::intake::Intake;
use super::pings::{CONTINUATION, END_HEADERS, END_STREAM, HEADER_BYTES, HEADERS, PREFACE};
use block::Transcoder;

/// Maximum frame size: HTTP/2's default, which the server does not raise.
const FRAME_BYTES_MAX: usize = 16 * 1024;
/// The PADDED flag of an HTTP/2 HEADERS frame.
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

/// A read filter that gives every request of a connection a valid authority.
pub(super) struct Repaired {
    /// The filter's state; `None` once the connection is known to need no repair.
    filter: Option<Box<Filter>>,
    /// Filtered bytes that h2 has not read yet.
    output: Bytes,
}

struct Filter {
    input: BytesMut,
    /// The part of the preface that has not been received yet.
    preface: &'static [u8],
    /// Number of input bytes that remain to be passed through unchanged, from the current frame or the
    /// preface.
    passing: usize,
    /// The fragments of the current header block, from the frames in `input[..scanned]`.
    block: Vec<u8>,
    scanned: usize,
    /// Rewrites the header blocks; `None` before the first request.
    transcoder: Option<Transcoder>,
    intake: Intake,
}

enum Step {
    Output(Bytes),
    NeedsInput,
    NeedsNoRepair,
}

impl Repaired {
    pub(super) fn new(intake: Intake) -> Self {
        let (input, block) = Default::default();
        let filter =
            Filter { input, preface: PREFACE, passing: 0, block, scanned: 0, transcoder: None, intake };
        Repaired { filter: Some(Box::new(filter)), output: Bytes::new() }
    }
}

impl Filter {
    fn step(&mut self) -> io::Result<Step> {
        if self.input.is_empty() {
            // An idle connection holds no buffer.
            self.input = BytesMut::new();
            return Ok(Step::NeedsInput);
        }
        if !self.preface.is_empty() {
            self.passing = self.preface.len().min(self.input.len());
            let Some(rest) = self.preface.strip_prefix(&self.input[..self.passing]) else {
                return Ok(Step::NeedsNoRepair);
            };
            self.preface = rest;
        } else if self.passing == 0 {
            let Some(head) = Head::parse(&self.input) else { return Ok(Step::NeedsInput) };
            if head.kind == HEADERS {
                return match self.header_block(head) {
                    // Nothing has been rewritten yet, so leave the error to h2.
                    Err(_) if self.transcoder.is_none() => Ok(Step::NeedsNoRepair),
                    step => step,
                };
            }
            self.passing = HEADER_BYTES + head.len;
        }
        let len = self.passing.min(self.input.len());
        self.passing -= len;
        Ok(Step::Output(self.input.split_to(len).freeze()))
    }

    /// Continues parsing the header block at the start of the input. `first` is the header of the block's
    /// first frame.
    fn header_block(&mut self, first: Head) -> io::Result<Step> {
        loop {
            let Some(head) = Head::parse(&self.input[self.scanned..]) else { return Ok(Step::NeedsInput) };
            if self.scanned > 0 && (head.kind, head.stream) != (CONTINUATION, first.stream) {
                return Err(invalid("interrupted header block"));
            }
            let end = self.scanned + HEADER_BYTES + head.len;
            if head.len > FRAME_BYTES_MAX || end > HEADER_LIST_BYTES as usize {
                return Err(invalid("header block is too large"));
            }
            let Some(payload) = self.input.get(end - head.len..end) else { return Ok(Step::NeedsInput) };
            self.block.extend(head.fragment(payload).ok_or_else(|| invalid("malformed HEADERS frame"))?);
            self.scanned = end;
            if head.flags & END_HEADERS != 0 {
                break;
            }
        }
        let block = std::mem::take(&mut self.block);
        if self.transcoder.is_none() && !block::needs_repair(&block)? {
            return Ok(Step::NeedsNoRepair);
        }
        let (block, work_bytes) = self.transcoder.get_or_insert_with(Transcoder::new).repair(&block)?;
        self.intake.record(work_bytes, 0, false);
        drop(self.input.split_to(std::mem::take(&mut self.scanned)));
        Ok(Step::Output(first.frames(&block).into()))
    }
}

/// The header of a frame.
#[derive(Clone, Copy)]
struct Head {
    len: usize,
    kind: u8,
    flags: u8,
    stream: [u8; 4],
}

impl Head {
    fn parse(bytes: &[u8]) -> Option<Head> {
        let [a, b, c, kind, flags, stream @ ..] = *bytes.first_chunk::<HEADER_BYTES>()?;
        Some(Head { len: u32::from_be_bytes([0, a, b, c]) as usize, kind, flags, stream })
    }

    /// The payload without padding and priority, which h2 ignores.
    fn fragment(self, mut payload: &[u8]) -> Option<&[u8]> {
        let has = |flag: u8| self.kind == HEADERS && self.flags & flag != 0;
        if has(PADDED) {
            let (padding, rest) = payload.split_first()?;
            payload = &rest[..rest.len().checked_sub(usize::from(*padding))?];
        }
        payload.get(if has(PRIORITY) { PRIORITY_BYTES } else { 0 }..)
    }

    /// Encodes `block` as HEADERS and CONTINUATION frames, with the stream ID and `END_STREAM` flag of this
    /// frame header.
    fn frames(self, mut block: &[u8]) -> Vec<u8> {
        let mut frames = Vec::with_capacity(HEADER_BYTES + block.len());
        let (mut kind, mut flags) = (HEADERS, self.flags & END_STREAM);
        loop {
            let (fragment, rest) = block.split_at(block.len().min(FRAME_BYTES_MAX));
            frames.extend(&(fragment.len() as u32).to_be_bytes()[1..]);
            frames.extend([kind, if rest.is_empty() { flags | END_HEADERS } else { flags }]);
            frames.extend(self.stream);
            frames.extend(fragment);
            if rest.is_empty() {
                return frames;
            }
            (kind, flags, block) = (CONTINUATION, 0, rest);
        }
    }
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

impl ReadFilter for Repaired {
    fn poll_read(
        &mut self,
        mut stream: Pin<&mut impl AsyncRead>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.output.is_empty() {
            let Some(filter) = &mut self.filter else {
                return stream.as_mut().poll_read(context, buffer);
            };
            if filter.transcoder.is_some() {
                ready!(filter.intake.poll_ready(context));
            }
            match filter.step()? {
                Step::Output(bytes) => self.output = bytes,
                Step::NeedsNoRepair => {
                    self.output = std::mem::take(&mut filter.input).freeze();
                    self.filter = None;
                }
                Step::NeedsInput => {
                    let before = buffer.filled().len();
                    ready!(stream.as_mut().poll_read(context, buffer))?;
                    if buffer.filled().len() == before {
                        return Poll::Ready(Ok(()));
                    }
                    filter.input.extend_from_slice(&buffer.filled()[before..]);
                    buffer.set_filled(before);
                }
            }
        }
        buffer.put_slice(&self.output.split_to(self.output.len().min(buffer.remaining())));
        Poll::Ready(Ok(()))
    }
}
