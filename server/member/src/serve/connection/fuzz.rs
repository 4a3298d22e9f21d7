//! Fuzzes the layers between a socket and hyper, which parse HTTP/2's frame headers.
//!
//! INPUT: steps of two bytes, `op` and `n`. `op` selects one of four actions: the client sends the next `n`
//! bytes of the input; the server reads into a buffer of `n + 1` bytes; the server writes a frame; or time
//! passes.
//!
//! PROPERTIES
//! * The server reads what the client sent. Only grpc-go's bandwidth probes (pings that `probe` delays) may
//!   be reordered. A probe is never lost, and never lands inside a frame or a header block.
//! * The client reads what the server wrote. If the server's writes fail, a GOAWAY follows the last complete
//!   frame.

use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::buffer::Spare;
use super::gather::Gathered;
use super::intake::Intake;
use super::pings::Guarded;
use super::probe::FRAME as PROBE;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const SEND: u8 = 0;
const READ: u8 = 1;
const WRITE: u8 = 2;
const WAIT: u8 = 3;
/// What [`WRITE`] chooses from: type, flags and length of a frame.
const FRAMES: [(u8, u8, usize); 6] = [(6, 1, 8), (0, 0, 33_000), (0, 1, 5), (1, 4, 3), (3, 0, 4), (8, 0, 4)];
/// Bytes after which the server writes no more.
const WRITTEN_BYTES_MAX: usize = 200_000;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let send = |bytes: &[u8]| [&[SEND, bytes.len() as u8], bytes, &[READ, 255]].concat();
    let (ping, pong) = (send(&frame(6, 0, 8)), vec![WRITE, 0]);
    let probed = [
        send(&[PREFACE, &frame(4, 0, 0), PROBE].concat()),
        send(&frame(1, 0, 3)),
        vec![WRITE, 1, READ, 4],
        send(&[frame(9, 4, 2), frame(0, 1, 6)].concat()),
        vec![READ, 4, WRITE, 0, WRITE, 2, READ, 255],
        send(&[&frame(3, 0, 4), PROBE].concat()),
        vec![WAIT, 20, READ, 255],
    ];
    let pings = [send(PREFACE), [ping, pong].concat().repeat(4), vec![WRITE, 5]];
    vec![probed.concat(), pings.concat()]
}

/// Returns whether the client has sent the preface and complete frames.
pub(crate) fn check(input: &[u8]) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    // Without tokio's budget, a read that is pending has nothing to read.
    runtime.expect("it needs nothing of the system").block_on(tokio::task::unconstrained(play(input)))
}

async fn play(mut input: &[u8]) -> bool {
    let (mut client, socket) = tokio::io::duplex(1 << 24);
    let intake = Intake::default();
    let stream =
        Guarded::new(Gathered::new(socket, Spare::default(), None), Duration::from_secs(5), intake.clone());
    let mut server = Server { stream, intake, read: Vec::new(), written: Vec::new(), has_failed: false };
    let mut sent = Vec::new();
    while let Some(&[op, n]) = input.split_off(..2) {
        match op % 4 {
            SEND => {
                let bytes = input.split_off(..input.len().min(n.into())).expect("it is there");
                client.write_all(bytes).await.expect("there is room");
                sent.extend_from_slice(bytes);
            }
            READ => _ = server.read(usize::from(n) + 1),
            WRITE if server.written.len() < WRITTEN_BYTES_MAX => server.write(n).await,
            WRITE => {}
            _ => tokio::time::sleep(Duration::from_millis(100) * n.into()).await,
        }
    }
    // The first round may leave a probe held.
    for _ in 0..2 {
        tokio::time::sleep(Duration::from_secs(2)).await;
        while server.read(4096) {}
    }
    let ((want, probes, is_between), (got, passed, _)) =
        (without_probes(&sent), without_probes(&server.read));
    assert!(got == want, "sent {sent:?}, read {:?}", server.read);
    assert!(passed == probes || passed + 1 == probes, "{passed} of {probes} probes passed");
    if passed < probes && is_between {
        // Only for a client that pings too often, which gets its GOAWAY once all pings are acknowledged.
        for _ in 0..sent.len() / 9 {
            server.write(0).await;
        }
        assert!(server.has_failed, "a probe was lost");
    }
    let Server { stream, written, has_failed, .. } = server;
    drop(stream);
    let mut received = Vec::new();
    client.read_to_end(&mut received).await.expect("it is closed");
    let rest = received.strip_prefix(&written[..]).expect("complete frames, unchanged");
    assert!(if has_failed { rest.len() == 31 && rest[3] == 7 } else { rest.is_empty() }, "then {rest:?}");
    is_between
}

struct Server {
    stream: Guarded<Gathered<DuplexStream>>,
    intake: Intake,
    read: Vec<u8>,
    /// The frames that were written successfully.
    written: Vec<u8>,
    has_failed: bool,
}

impl Server {
    /// Reads once; returns whether there was anything.
    fn read(&mut self, len: usize) -> bool {
        let mut buffer = vec![0; len];
        self.intake.begin_turn();
        let Some(read) = self.stream.read(&mut buffer).now_or_never() else { return false };
        let read = read.expect("the pipe does not fail");
        assert!(read > 0, "the client has not closed the connection");
        self.read.extend_from_slice(&buffer[..read]);
        true
    }

    /// Writes a frame in two parts, and reads in between if `n` is large.
    async fn write(&mut self, n: u8) {
        if self.has_failed {
            return;
        }
        let (kind, flags, len) = FRAMES[usize::from(n) % FRAMES.len()];
        let frame = frame(kind, flags, len);
        let (first, second) = frame.split_at(1 + usize::from(n) % 11);
        self.has_failed = self.stream.write_all(first).await.is_err();
        if !self.has_failed {
            _ = n >= 128 && self.read(256);
            self.stream.write_all(second).await.expect("a frame is not interrupted");
            self.written.extend_from_slice(&frame);
            self.has_failed = self.stream.flush().await.is_err();
        }
    }
}

fn frame(kind: u8, flags: u8, len: usize) -> Vec<u8> {
    [&(len as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], &vec![0; len]].concat()
}

/// The model: the bytes without the probes outside header blocks, how many those were, and whether another
/// could follow.
fn without_probes(bytes: &[u8]) -> (Vec<u8>, usize, bool) {
    let Some(mut rest) = bytes.strip_prefix(PREFACE) else { return (bytes.to_vec(), 0, false) };
    let (mut kept, mut probes, mut in_block) = (PREFACE.to_vec(), 0, false);
    while let [a, b, c, kind, flags, ..] = *rest
        && let Some(frame) = rest.split_off(..9 + u32::from_be_bytes([0, a, b, c]) as usize)
    {
        if frame == PROBE && !in_block {
            probes += 1;
        } else {
            kept.extend_from_slice(frame);
        }
        in_block = matches!(kind, 1 | 9) && flags & 4 == 0;
    }
    kept.extend_from_slice(rest);
    (kept, probes, rest.is_empty() && !in_block)
}
