//! Enforces grpc-go's keepalive policy: a client that pings too often gets GOAWAY with ENHANCE_YOUR_CALM and
//! `too_many_pings`.
//!
//! hyper acknowledges pings without reporting them, so this layer parses the frame headers between the socket
//! and hyper. The third early ping in a row closes the connection. A ping is early within
//! `--grpc-keepalive-min-time` of the previous one, or within two hours if no stream is open, unless the
//! server has sent part of a response in between.
//!
//! Clients that reset many streams are not disconnected: some cancel hundreds of watches at once. Instead,
//! their frames count against the connection's `intake`, which pauses reading.
//!
//! INVARIANTS
//! * Bytes pass unchanged in both directions until the GOAWAY, and nothing follows it. Only a bandwidth
//!   `probe` may be delayed. It is then inserted between two frames, never inside a header block.
//! * The GOAWAY is sent at a frame boundary, after the acknowledgements of all pings.
//! * HTTP/1 passes through unparsed.

use std::collections::BTreeSet;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use super::intake::Intake;
use super::probe::{self, Probe};

/// The HTTP/2 client connection preface.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Bytes of a frame's header: length, type, flags, stream.
pub(super) const HEADER_BYTES: usize = 9;
/// Minimum time between pings while no stream is open.
const IDLE_MIN_TIME: Duration = Duration::from_secs(2 * 60 * 60);
/// Minimum time between pings if none is configured: in gRPC, zero means this default.
const DEFAULT_MIN_TIME: Duration = Duration::from_secs(5 * 60);
/// Maximum number of consecutive pings that may arrive too early. One more closes the connection.
const STRIKES_MAX: u32 = 2;
const TOO_MANY_PINGS: &[u8] = b"too_many_pings";
const ENHANCE_YOUR_CALM: u32 = 0xb;

const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
pub(super) const CONTINUATION: u8 = 9;
/// The END_STREAM flag of HTTP/2 DATA and HEADERS frames.
pub(super) const END_STREAM: u8 = 1;
/// The END_HEADERS flag of HTTP/2 HEADERS and CONTINUATION frames.
pub(super) const END_HEADERS: u8 = 4;
/// The ACK flag of an HTTP/2 PING frame.
const ACK: u8 = 1;

/// A stream that enforces the keepalive policy on its client.
pub(super) struct Guarded<S> {
    stream: S,
    speaks: Speaks,
    incoming: Frames,
    outgoing: Frames,
    pings: Pings,
    probe: Probe,
    intake: Intake,
    /// The unsent part of the GOAWAY frame, once the client has exceeded the ping limit.
    farewell: Option<Vec<u8>>,
}

/// The client's protocol.
enum Speaks {
    /// Undecided: this many bytes of the preface have arrived.
    Perhaps(usize),
    Http2,
    SomethingElse,
}

impl<S> Guarded<S> {
    pub(super) fn new(stream: S, min_time: Duration, intake: Intake) -> Guarded<S> {
        Guarded {
            stream,
            speaks: Speaks::Perhaps(0),
            incoming: Frames::default(),
            outgoing: Frames::default(),
            pings: Pings::new(min_time),
            probe: Probe::default(),
            intake,
            farewell: None,
        }
    }

    /// Inspects the bytes that were read. Returns how many of them go to hyper now.
    fn sift(&mut self, bytes: &[u8]) -> usize {
        // Only a whole probe at the end of a read is held. A split one, or one followed by more data, is
        // rare, and is acknowledged at once.
        let before = bytes.strip_suffix(probe::FRAME).unwrap_or(bytes);
        self.came(before);
        if before.len() < bytes.len() && self.is_between_frames() && self.probe.keeps() {
            return before.len();
        }
        self.came(&bytes[before.len()..]);
        bytes.len()
    }

    fn is_between_frames(&self) -> bool {
        matches!(self.speaks, Speaks::Http2) && self.farewell.is_none() && self.incoming.is_between()
    }

    fn came(&mut self, mut bytes: &[u8]) {
        if let Speaks::Perhaps(matched) = self.speaks {
            let due = &PREFACE[matched..];
            let len = due.len().min(bytes.len());
            self.speaks = if due[..len] != bytes[..len] {
                Speaks::SomethingElse
            } else if len == due.len() {
                Speaks::Http2
            } else {
                Speaks::Perhaps(matched + len)
            };
            bytes = &bytes[len..];
        }
        if matches!(self.speaks, Speaks::Http2) && self.farewell.is_none() {
            let pings = &mut self.pings;
            let (mut is_too_much, mut has_reset, mut frames) = (false, false, 0);
            self.incoming.pass(bytes, |frame| {
                is_too_much |= pings.incoming(frame, Instant::now);
                has_reset |= frame.kind == RST_STREAM;
                frames += 1;
            });
            self.intake.record(bytes.len(), frames, has_reset);
            if is_too_much {
                self.farewell = Some(goaway(self.pings.newest));
            }
        }
    }

    fn went(&mut self, bytes: &[u8], context: &Context<'_>) {
        let was_due = self.probe.is_due();
        self.probe.went(bytes.len());
        if self.probe.is_due() && !was_due {
            // The same task reads and writes, so this wakes the reader.
            context.waker().wake_by_ref();
        }
        if !matches!(self.speaks, Speaks::SomethingElse) {
            let pings = &mut self.pings;
            self.outgoing.pass(bytes, |frame| pings.outgoing(frame));
        }
    }

    /// Whether a GOAWAY is due and can be sent now: all pings are acknowledged, and the output is at a frame
    /// boundary.
    fn must_end(&self) -> bool {
        self.farewell.is_some() && self.pings.unanswered == 0 && self.outgoing.is_between()
    }
}

impl<S: AsyncWrite + Unpin> Guarded<S> {
    /// Sends the rest of the GOAWAY, and shuts the stream down. Always returns an error.
    fn poll_end(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        while let Some(left) = self.farewell.as_mut().filter(|left| !left.is_empty()) {
            let sent = ready!(Pin::new(&mut self.stream).poll_write(context, left))?;
            left.drain(..sent);
            if sent == 0 {
                break;
            }
        }
        ready!(Pin::new(&mut self.stream).poll_shutdown(context))?;
        Poll::Ready(Err(io::Error::new(
            io::ErrorKind::ConnectionAborted,
            "got too many pings from the client",
        )))
    }
}

/// The GOAWAY frame for too many pings, with `newest` as the last stream ID.
fn goaway(newest: u32) -> Vec<u8> {
    let mut frame = vec![0, 0];
    frame.push(u8::try_from(8 + TOO_MANY_PINGS.len()).expect("a short text"));
    frame.extend([GOAWAY, 0, 0, 0, 0, 0]);
    frame.extend(newest.to_be_bytes());
    frame.extend(ENHANCE_YOUR_CALM.to_be_bytes());
    frame.extend(TOO_MANY_PINGS);
    frame
}

impl<S: AsyncRead + Unpin> Guarded<S> {
    /// Reads from the stream. While a withheld BDP ping is due, stops at the next frame boundary, so that the
    /// ping can be inserted there.
    fn poll_stream(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if !self.probe.is_due() || self.farewell.is_some() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let room = buffer.remaining().min(self.incoming.bytes_to_boundary());
        let mut little = ReadBuf::new(buffer.initialize_unfilled_to(room));
        ready!(Pin::new(&mut self.stream).poll_read(context, &mut little))?;
        let read = little.filled().len();
        buffer.advance(read);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Guarded<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Only HTTP/2 is counted, so nothing else ever pauses.
        ready!(self.intake.poll_ready(context));
        let before = buffer.filled().len();
        loop {
            self.probe.poll_timer(context);
            let is_between_frames = self.is_between_frames();
            if let Some(probe) = self.probe.pass(buffer.remaining(), is_between_frames) {
                buffer.put_slice(probe);
                self.came(probe);
                return Poll::Ready(Ok(()));
            }
            ready!(self.poll_stream(context, buffer))?;
            let read = buffer.filled().len() - before;
            let passing = self.sift(&buffer.filled()[before..]);
            buffer.set_filled(before + passing);
            // An empty read would signal EOF.
            if passing > 0 || read == 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Guarded<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.must_end() {
            return self.poll_end(context);
        }
        let sent = ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
        self.went(&bytes[..sent], context);
        Poll::Ready(Ok(sent))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.must_end() {
            return self.poll_end(context);
        }
        let sent = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, parts))?;
        let mut left = sent;
        for part in parts {
            let len = part.len().min(left);
            self.went(&part[..len], context);
            left -= len;
        }
        Poll::Ready(Ok(sent))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.must_end() {
            return self.poll_end(context).map_ok(|_| ());
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// The relevant fields of a frame header.
#[derive(Debug, Clone, Copy)]
struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
}

/// Parses frame headers from a byte stream that is split at arbitrary points.
#[derive(Debug, Default)]
struct Frames {
    header: [u8; HEADER_BYTES],
    /// Header bytes received so far.
    have: usize,
    /// Bytes of the frame still to come.
    rest: usize,
    /// A header block has begun and not ended: only CONTINUATION may follow (RFC 9113, 4.3).
    in_header_block: bool,
}

impl Frames {
    /// Whether another frame may be inserted here.
    fn is_between(&self) -> bool {
        self.have == 0 && self.rest == 0 && !self.in_header_block
    }

    /// Bytes up to the end of the current frame, or of the next header; never 0.
    fn bytes_to_boundary(&self) -> usize {
        if self.rest > 0 { self.rest } else { HEADER_BYTES - self.have }
    }

    fn pass(&mut self, mut bytes: &[u8], mut seen: impl FnMut(Frame)) {
        while !bytes.is_empty() {
            if self.rest > 0 {
                let skipped = self.rest.min(bytes.len());
                self.rest -= skipped;
                bytes = &bytes[skipped..];
                continue;
            }
            let taken = (HEADER_BYTES - self.have).min(bytes.len());
            self.header[self.have..self.have + taken].copy_from_slice(&bytes[..taken]);
            self.have += taken;
            bytes = &bytes[taken..];
            if self.have == HEADER_BYTES {
                let [a, b, c, kind, flags, stream @ ..] = self.header;
                (self.rest, self.have) = (u32::from_be_bytes([0, a, b, c]) as usize, 0);
                self.in_header_block = matches!(kind, HEADERS | CONTINUATION) && flags & END_HEADERS == 0;
                // The highest bit is reserved.
                seen(Frame { kind, flags, stream: u32::from_be_bytes(stream) & !(1 << 31) });
            }
        }
    }
}

/// The state of the keepalive policy for one connection.
#[derive(Debug)]
struct Pings {
    min_time: Duration,
    open: BTreeSet<u32>,
    /// The highest stream ID that the client has opened.
    newest: u32,
    last: Option<Instant>,
    strikes: u32,
    /// Whether part of a response was sent since the last ping. If so, the next ping does not count as early.
    excused: bool,
    /// Number of client pings that have not been acknowledged yet.
    unanswered: u32,
}

impl Pings {
    fn new(min_time: Duration) -> Pings {
        let min_time = if min_time.is_zero() { DEFAULT_MIN_TIME } else { min_time };
        Pings {
            min_time,
            open: BTreeSet::new(),
            newest: 0,
            last: None,
            strikes: 0,
            excused: false,
            unanswered: 0,
        }
    }

    /// Records a client frame. Returns whether it is a ping that exceeds the limit.
    fn incoming(&mut self, frame: Frame, now: impl FnOnce() -> Instant) -> bool {
        match frame.kind {
            HEADERS if frame.stream > self.newest => {
                self.newest = frame.stream;
                self.open.insert(frame.stream);
                false
            }
            RST_STREAM => {
                self.open.remove(&frame.stream);
                false
            }
            PING if frame.flags & ACK == 0 => {
                self.unanswered += 1;
                self.ping(now())
            }
            _ => false,
        }
    }

    /// Records a server frame.
    fn outgoing(&mut self, frame: Frame) {
        match frame.kind {
            DATA | HEADERS => {
                self.excused = true;
                if frame.flags & END_STREAM != 0 {
                    self.open.remove(&frame.stream);
                }
            }
            RST_STREAM => {
                self.open.remove(&frame.stream);
            }
            PING if frame.flags & ACK != 0 => self.unanswered = self.unanswered.saturating_sub(1),
            _ => {}
        }
    }

    fn ping(&mut self, now: Instant) -> bool {
        let last = self.last.replace(now);
        if std::mem::take(&mut self.excused) {
            self.strikes = 0;
            return false;
        }
        let least = if self.open.is_empty() { IDLE_MIN_TIME } else { self.min_time };
        if last.is_some_and(|last| now.duration_since(last) < least) {
            self.strikes += 1;
        }
        self.strikes > STRIKES_MAX
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn frame(kind: u8, flags: u8, stream: u32) -> Frame {
        Frame { kind, flags, stream }
    }

    /// Plays a story: `p` a ping, `s` a second passes, `m` a minute, `h` an hour, `o` a stream opens, `d` the
    /// server sends part of a response, `c` it ends the newest stream, `r` the client resets it. Returns
    /// which ping exceeded the limit.
    fn too_much_at(story: &str, min_time: Duration) -> Option<usize> {
        let mut pings = Pings::new(min_time);
        let mut now = Instant::now();
        let mut count = 0;
        for step in story.chars() {
            let newest = pings.newest;
            match step {
                'p' => {
                    count += 1;
                    if pings.incoming(frame(PING, 0, 0), || now) {
                        return Some(count);
                    }
                }
                's' => now += SECOND,
                'm' => now += 60 * SECOND,
                'h' => now += 3600 * SECOND,
                'o' => drop(pings.incoming(frame(HEADERS, 0, newest + 2), || now)),
                'r' => drop(pings.incoming(frame(RST_STREAM, 0, newest), || now)),
                'd' => pings.outgoing(frame(DATA, 0, newest)),
                'c' => pings.outgoing(frame(HEADERS, END_STREAM, newest)),
                other => panic!("no such step: {other}"),
            }
        }
        None
    }

    #[test]
    fn pings_are_judged_as_grpc_go_judges_them() {
        for (story, min_time, want, why) in [
            ("pppp", 5, Some(4), "the first is free, the next two are let pass"),
            ("ppp", 5, None, "two strikes"),
            ("pmpmpmp", 5, Some(4), "without a stream two hours are the least"),
            ("phhphhphhp", 5, None, "which these keep"),
            ("opmpmpmpmp", 5, None, "with a stream, the time that is set"),
            ("opspspsp", 5, Some(4), "which these do not keep"),
            ("opspspsp", 1, None, "exactly that time is enough"),
            ("oppdppdppdpp", 5, None, "an answer excuses the ping after it, and all before"),
            ("odcppp", 5, None, "excused, then two strikes"),
            ("odcpppp", 5, Some(4), "and the third"),
            ("oprpmpmp", 5, Some(4), "a stream that was given up is none"),
            ("ocpspmpmp", 5, Some(4), "the end of an answer excuses one too, and then no stream is open"),
            ("opspspsp", 0, Some(4), "no time is gRPC's own five minutes"),
        ] {
            assert_eq!(too_much_at(story, min_time * SECOND), want, "{story}: {why}");
        }
        let mut pings = Pings::new(SECOND);
        for _ in 0..9 {
            assert!(!pings.incoming(frame(PING, ACK, 0), Instant::now), "answers to our own pings are none");
        }
    }

    #[test]
    fn headers_are_read_whatever_the_pieces() {
        let mut bytes = Vec::new();
        for (len, kind, stream) in [(0u8, PING, 0u32), (200, DATA, 1), (3, HEADERS, 1 << 31 | 5)] {
            bytes.extend([0, 0, len, kind, END_HEADERS]);
            bytes.extend(stream.to_be_bytes());
            bytes.extend(vec![9; len.into()]);
        }
        for size in [1, 2, 8, 9, 10, 64, bytes.len()] {
            let mut frames = Frames::default();
            let mut seen = Vec::new();
            for piece in bytes.chunks(size) {
                frames.pass(piece, |frame| seen.push((frame.kind, frame.stream)));
            }
            assert_eq!(seen, [(PING, 0), (DATA, 1), (HEADERS, 5)], "pieces of {size}");
            assert!(frames.is_between(), "pieces of {size}");
        }
        let mut frames = Frames::default();
        frames.pass(&bytes[..12], |_| {});
        assert!(!frames.is_between(), "within the second header");
    }

    #[tokio::test]
    async fn the_goaway_stands_between_two_frames_and_ends_it() {
        let (mut client, server) = tokio::io::duplex(4096);
        let mut guarded = Guarded::new(server, SECOND, Intake::default());
        let ping = [0, 0, 8, PING, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8];
        client.write_all(&[PREFACE, &ping, &ping, &ping, &ping].concat()).await.expect("sent");
        let mut read = vec![0; PREFACE.len() + 4 * ping.len()];
        let pong = [&ping[..4], &[ACK], &ping[5..]].concat();
        guarded.read_exact(&mut read).await.expect("it passes");
        assert!(read.ends_with(&ping), "unchanged");
        for _ in 0..3 {
            guarded.write_all(&pong).await.expect("three are answered");
        }
        guarded.flush().await.expect("one is not");
        guarded.write_all(&pong[..7]).await.expect("half a frame");
        guarded.flush().await.expect("there is the other half");
        guarded.write_all(&pong[7..]).await.expect("that is it");
        let error = guarded.flush().await.expect_err("the end");
        assert_eq!(error.to_string(), "got too many pings from the client");
        drop(guarded);
        let mut sent = Vec::new();
        client.read_to_end(&mut sent).await.expect("closed");
        assert_eq!(sent, [pong.repeat(4), goaway(0)].concat());
        assert!(sent.ends_with(b"\0\0\0\x0btoo_many_pings"), "ENHANCE_YOUR_CALM");
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_passes_between_two_frames_once_enough_was_sent() {
        let keepalive = [0, 0, 8, PING, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let head = [0, 0, 17, DATA, 0, 0, 0, 0, 1];
        let (probe, none) = (probe::FRAME, &[][..]);
        let (mut client, server) = tokio::io::duplex(1 << 20);
        let mut guarded = Guarded::new(server, SECOND, Intake::default());
        // KiB that the server sends, what the client sends then, and what passes.
        for (kib, comes, passes, why) in [
            (0, [PREFACE, probe].concat(), [PREFACE, none], "nothing to measure"),
            (0, keepalive.to_vec(), [&keepalive, none], "other pings overtake it"),
            (31, Vec::new(), [none, none], "not yet"),
            (1, Vec::new(), [probe, none], "now, though nothing comes"),
            (1, probe.to_vec(), [none, none], "it is no end of the stream"),
            (0, head.to_vec(), [&head, none], "a frame begins"),
            (40, Vec::new(), [none, none], "not within a frame"),
            (0, probe.to_vec(), [probe, probe], "a value that looks like one, and then the probe"),
            (32, probe.to_vec(), [probe, none], "a long answer is probed at once"),
            (1, probe.to_vec(), [none, none], "and counted anew"),
            (1, probe.to_vec(), [probe, none], "only one is kept"),
        ] {
            let sent = [&[0, 3, 247, DATA, 0, 0, 0, 0, 1][..], &[0; 1015]].concat().repeat(kib);
            guarded.write_all(&sent).await.expect("there is room");
            client.write_all(&comes).await.expect("there is room");
            let mut passed = Vec::<u8>::new();
            // A buffer may have room for less than a probe.
            let mut buffer = vec![0; if comes.is_empty() { 5 } else { 100 }];
            while let Some(read) = guarded.read(&mut buffer).now_or_never() {
                let read = read.expect("open");
                assert!(read > 0, "{why}");
                passed.extend(&buffer[..read]);
            }
            assert_eq!(passed, passes.concat(), "{why}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_waits_for_the_end_of_a_header_block() {
        let frame = |kind, flags| [0, 0, 1, kind, flags, 0, 0, 0, 1, 7];
        let (first, middle, last) =
            (frame(HEADERS, 0), frame(CONTINUATION, 0), frame(CONTINUATION, END_HEADERS));
        let data = frame(DATA, 0);
        let (mut client, server) = tokio::io::duplex(1 << 20);
        let mut guarded = Guarded::new(server, SECOND, Intake::default());
        for (comes, wait, passes, why) in [
            ([PREFACE, probe::FRAME].concat(), 0, PREFACE.to_vec(), "it is held"),
            (first.to_vec(), 2, first.to_vec(), "it becomes due after HEADERS"),
            (middle.to_vec(), 0, middle.to_vec(), "the block goes on"),
            ([last, data].concat(), 0, [&last, probe::FRAME, &data].concat(), "at the first place allowed"),
        ] {
            client.write_all(&comes).await.expect("there is room");
            let mut passed = Vec::new();
            for wait in [wait, 0] {
                while guarded.read_buf(&mut passed).now_or_never().is_some() {}
                tokio::time::sleep(wait * SECOND).await;
            }
            assert_eq!(passed, passes, "{why}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_passes_on_a_quiet_connection_after_a_second() {
        let (mut client, server) = tokio::io::duplex(4096);
        let mut guarded = Guarded::new(server, SECOND, Intake::default());
        client.write_all(PREFACE).await.expect("there is room");
        guarded.read_exact(&mut [0; PREFACE.len()]).await.expect("it passes");
        for _ in 0..2 {
            let (sent, mut passed) = (Instant::now(), [0; probe::FRAME.len()]);
            client.write_all(probe::FRAME).await.expect("there is room");
            let read = tokio::time::timeout(60 * SECOND, guarded.read_exact(&mut passed));
            read.await.expect("the timer wakes the reader").expect("open");
            assert_eq!((&passed[..], sent.elapsed()), (probe::FRAME, SECOND));
        }
    }

    #[tokio::test]
    async fn what_is_not_http2_passes() {
        let (mut client, server) = tokio::io::duplex(4096);
        let mut guarded = Guarded::new(server, SECOND, Intake::default());
        let ping = [0, 0, 0, PING, 0, 0, 0, 0, 0];
        let text = [b"PRI sm ", ping.repeat(9).as_slice()].concat();
        client.write_all(&text).await.expect("sent");
        let mut read = vec![0; text.len()];
        guarded.read_exact(&mut read).await.expect("it passes");
        guarded.write_all(b"answer").await.expect("it goes on");
    }
}
