//! Body wrappers that observe a call: they capture the first message of its request and response, and count
//! messages.
//!
//! Nothing is copied: frames are retained by reference, up to a size limit. The callers interpret them.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf as _, Bytes};
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use prometheus::IntCounter;
use smallvec::SmallVec;
use tokio::time::Instant;
use tonic::Status;
use tower::BoxError;

use super::linger::Lingering;
use crate::api::position::Position;

/// Maximum size of a message that is retained, in bytes. For a longer message, only the length is recorded.
const KEPT_BYTES_MAX: usize = 64 * 1024;
/// Length of a gRPC message prefix: the compression flag and the message length.
const PREFIX_BYTES: usize = 5;

/// The first message of a body, retained up to a size limit.
#[derive(Debug, Default)]
pub(super) struct Kept {
    frames: SmallVec<[Bytes; 1]>,
    /// Bytes in `frames`.
    bytes: usize,
    /// Bytes seen so far, retained or not.
    passed: usize,
    /// When the message was completely received.
    whole: Option<Instant>,
}

impl Kept {
    pub(super) fn push(&mut self, frame: &Bytes) {
        // Always keep the first frame, whatever its size: it has the message's length.
        if self.frames.is_empty() || self.bytes < KEPT_BYTES_MAX {
            self.bytes += frame.len();
            self.frames.push(frame.clone());
        }
        self.passed += frame.len();
        if self.whole.is_none() && self.len().is_some_and(|len| self.passed >= PREFIX_BYTES + len) {
            self.whole = Some(Instant::now());
        }
    }

    /// When the message was completely received, if it has been.
    pub(super) fn whole(&self) -> Option<Instant> {
        self.whole
    }

    /// The message's length; `None` before its prefix has arrived.
    pub(super) fn len(&self) -> Option<usize> {
        let prefix = self.frames.first()?.get(1..PREFIX_BYTES)?;
        Some(prefix.iter().fold(0, |len, &byte| len << 8 | usize::from(byte)))
    }

    /// The message, if all of it is kept and it is not compressed.
    pub(super) fn message(&self) -> Option<Bytes> {
        let len = self.len()?;
        if self.bytes < PREFIX_BYTES + len || self.frames.first()?.first() != Some(&0) {
            return None;
        }
        let mut all =
            if self.frames.len() == 1 { self.frames[0].clone() } else { self.frames.concat().into() };
        all.advance(PREFIX_BYTES);
        all.truncate(len);
        Some(all)
    }
}

/// Where the body of a request comes from.
#[derive(Debug)]
pub(super) enum Source {
    Wire(Lingering),
    /// A body from the JSON gateway, or one wrapped by `Unread` (to drain it) or `Charged` (to count it
    /// against the memory budget).
    Boxed(tonic::body::Body),
}

impl Source {
    pub(super) fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match self {
            Source::Wire(body) => Pin::new(body).poll_frame(context).map_err(BoxError::from),
            Source::Boxed(body) => Pin::new(body).poll_frame(context).map_err(BoxError::from),
        }
    }

    pub(super) fn is_end_stream(&self) -> bool {
        match self {
            Source::Wire(body) => body.is_end_stream(),
            Source::Boxed(body) => body.is_end_stream(),
        }
    }
}

/// A request body that retains its first message in a shared `Kept`, and can count its messages.
#[derive(Debug)]
pub(super) struct Noted {
    body: Source,
    kept: Option<Arc<Mutex<Kept>>>,
    counted: Option<Counted>,
}

impl Noted {
    pub(super) fn new(body: Source, kept: Option<Arc<Mutex<Kept>>>, counted: Option<Counted>) -> Noted {
        Noted { body, kept, counted }
    }
}

impl Body for Noted {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let polled = self.body.poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(data) = frame.data_ref()
        {
            if let Some(kept) = &self.kept {
                kept.lock().push(data);
            }
            if let Some(counted) = &mut self.counted {
                counted.pass(data);
            }
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match &self.body {
            Source::Wire(body) => body.size_hint(),
            Source::Boxed(body) => body.size_hint(),
        }
    }
}

/// A response body that reports its data and its final status to a `Watcher`.
pub(super) struct Watched<W: Watcher> {
    body: tonic::body::Body,
    watcher: W,
}

/// The observer of a [`Watched`] body. It is dropped when the body ends, or the client disconnects.
pub(super) trait Watcher: Unpin {
    fn pass(&mut self, data: &Bytes);

    /// Receives the call's final status. Not called if the client disconnects.
    fn end(&mut self, _: &Status) {}
}

impl<W: Watcher> Watched<W> {
    pub(super) fn new(body: tonic::body::Body, watcher: W) -> Watched<W> {
        Watched { body, watcher }
    }
}

impl<W: Watcher> Body for Watched<W> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                if let Some(data) = frame.data_ref() {
                    self.watcher.pass(data);
                } else if let Some(status) = frame.trailers_ref().and_then(Status::from_header_map) {
                    self.watcher.end(&status);
                }
            }
            Poll::Ready(Some(Err(status))) => self.watcher.end(status),
            Poll::Ready(None) | Poll::Pending => {}
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Counts messages by their prefixes, regardless of frame boundaries.
#[derive(Debug)]
pub(super) struct Counted {
    counter: IntCounter,
    position: Position,
}

impl Counted {
    pub(super) fn new(counter: IntCounter) -> Counted {
        Counted { counter, position: Position::default() }
    }
}

impl Watcher for Counted {
    fn pass(&mut self, data: &Bytes) {
        self.counter.inc_by(self.position.advance(data));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(len: usize) -> Vec<u8> {
        let mut message = vec![0];
        message.extend(u32::try_from(len).expect("short").to_be_bytes());
        message.extend(std::iter::repeat_n(7, len));
        message
    }

    #[test]
    fn messages_are_counted_wherever_frames_cut_them() {
        let all: Vec<u8> = [message(0), message(3), message(300), message(0), message(1)].concat();
        for size in [1, 2, 3, 5, 7, 64, all.len()] {
            let counter = IntCounter::new("a", "b").expect("a name");
            let mut counted = Counted::new(counter.clone());
            for frame in all.chunks(size) {
                counted.pass(&Bytes::copy_from_slice(frame));
            }
            assert_eq!(counter.get(), 5, "frames of {size}");
        }
        let counter = IntCounter::new("a", "b").expect("a name");
        Counted::new(counter.clone()).pass(&Bytes::from(message(9)[..10].to_vec()));
        assert_eq!(counter.get(), 0, "one that has not all come is not counted");
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_is_there_once_its_last_byte_came() {
        let all = message(10);
        let mut kept = Kept::default();
        kept.push(&Bytes::copy_from_slice(&all[..12]));
        assert_eq!(kept.whole(), None);
        tokio::time::advance(std::time::Duration::from_secs(3)).await;
        kept.push(&Bytes::copy_from_slice(&all[12..]));
        let whole = Some(Instant::now());
        tokio::time::advance(std::time::Duration::from_secs(1)).await;
        kept.push(&Bytes::new());
        assert_eq!(kept.whole(), whole);
    }

    #[test]
    fn what_is_kept_of_a_message() {
        let kept = |frames: &[&[u8]]| {
            let mut kept = Kept::default();
            for frame in frames {
                kept.push(&Bytes::copy_from_slice(frame));
            }
            (kept.len(), kept.message().map(|message| message.len()))
        };
        let (small, large) = (message(10), message(KEPT_BYTES_MAX * 2));
        let compressed: Vec<u8> = [&[1], &small[1..]].concat();
        for (frames, want, why) in [
            (vec![], (None, None), "nothing came"),
            (vec![&small[..]], (Some(10), Some(10)), "in one frame"),
            (vec![&small[..7], &small[7..]], (Some(10), Some(10)), "in two"),
            (vec![&small[..7]], (Some(10), None), "not all came"),
            (vec![&compressed[..]], (Some(10), None), "compressed"),
            (large.chunks(16_384).collect(), (Some(KEPT_BYTES_MAX * 2), None), "too long to be kept"),
        ] {
            assert_eq!(kept(&frames), want, "{why}");
        }
    }
}
