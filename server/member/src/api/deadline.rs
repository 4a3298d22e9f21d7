//! Enforces the client's `grpc-timeout`: a call that exceeds it ends with `DEADLINE_EXCEEDED`.
//!
//! A call without a deadline costs one header lookup. An expired call leaves no state behind. A write in
//! flight may or may not take effect, as after a disconnect.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Frame, SizeHint};
use tokio::time::{Instant, Sleep};
use tonic::Status;
use tonic::body::Body;

use super::position::Position;
use crate::protocol::error::Refusal;

/// The timeout header. Its value is at most eight digits and a unit.
const TIMEOUT: &str = "grpc-timeout";
const DIGITS_MAX: usize = 8;

/// The time by which a call must end.
#[derive(Debug)]
pub(crate) struct Deadline {
    at: Instant,
    passes: Pin<Box<Sleep>>,
}

impl Deadline {
    /// The deadline of a call that has just arrived, if it has one.
    ///
    /// # Errors
    /// [`Refusal::Timeout`] if the header is malformed.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Option<Deadline>, Refusal> {
        let Some(value) = headers.get(TIMEOUT) else { return Ok(None) };
        let timeout = duration(value.as_bytes())
            .ok_or_else(|| Refusal::Timeout(String::from_utf8_lossy(value.as_bytes()).into_owned()))?;
        // A deadline that overflows the clock never expires.
        let deadline = Instant::now().checked_add(timeout);
        Ok(deadline.map(|at| Deadline { at, passes: Box::pin(tokio::time::sleep_until(at)) }))
    }

    /// Returns `Poll::Ready` once the deadline has passed.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // The timer's resolution is one millisecond.
        if self.at <= Instant::now() { Poll::Ready(()) } else { self.passes.as_mut().poll(context) }
    }
}

/// Parses a `grpc-timeout` value; `None` if it is malformed.
pub(crate) fn duration(text: &[u8]) -> Option<Duration> {
    let (unit, digits) = text.split_last()?;
    if digits.is_empty() || digits.len() > DIGITS_MAX || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let count = digits.iter().fold(0, |count, digit| count * 10 + u64::from(digit - b'0'));
    match unit {
        b'H' => Some(Duration::from_secs(count * 3600)),
        b'M' => Some(Duration::from_secs(count * 60)),
        b'S' => Some(Duration::from_secs(count)),
        b'm' => Some(Duration::from_millis(count)),
        b'u' => Some(Duration::from_micros(count)),
        b'n' => Some(Duration::from_nanos(count)),
        _ => None,
    }
}

/// A response body that is cut off at a deadline. A message that has begun is completed first: grpc-go
/// reports a status within a message as `Internal: unexpected EOF`.
pub(crate) struct Limited {
    /// The wrapped body; `None` once the deadline has passed.
    body: Option<Body>,
    deadline: Deadline,
    position: Position,
}

impl Limited {
    pub(crate) fn new(body: Body, deadline: Deadline) -> Limited {
        Limited { body: Some(body), deadline, position: Position::default() }
    }
}

impl http_body::Body for Limited {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let limited = &mut *self;
        let Some(body) = &mut limited.body else { return Poll::Ready(None) };
        if limited.position.is_within_message() || limited.deadline.poll(context).is_pending() {
            let frame = ready!(Pin::new(body).poll_frame(context));
            if let Some(Ok(frame)) = &frame
                && let Some(data) = frame.data_ref()
            {
                limited.position.advance(data);
            }
            return Poll::Ready(frame);
        }
        limited.body = None;
        let mut trailers = HeaderMap::new();
        Status::from(Refusal::DeadlineExceeded).add_header(&mut trailers)?;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_read_as_grpc_writes_them() {
        for (text, want, why) in [
            ("1n", Some(Duration::from_nanos(1)), "the least"),
            ("500m", Some(Duration::from_millis(500)), "milliseconds are small"),
            ("2M", Some(Duration::from_secs(120)), "minutes are large"),
            ("99999999H", Some(Duration::from_secs(99_999_999 * 3600)), "the most"),
            ("0S", Some(Duration::ZERO), "no time at all"),
            ("100000000S", None, "nine digits"),
            ("-1S", None, "below zero"),
            ("S", None, "no number"),
            ("10", None, "no unit"),
            ("", None, "nothing"),
        ] {
            assert_eq!(duration(text.as_bytes()), want, "{text}: {why}");
        }
    }
}
