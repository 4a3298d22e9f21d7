//! Feeds arbitrary bytes to either end of a connection, for `raft::fuzz`.
//!
//! PROPERTY: however the bytes are split into reads, exactly the frames before the first invalid one are
//! delivered, none without a valid hello, and the connection ends with its input. The accepting end consumes
//! cancellations instead of delivering them, and a malformed one is an invalid frame.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use tokio::io::{AsyncWriteExt as _, DuplexStream};

use super::Lane;
use super::frame::Outgoing;
use super::hello::{Known, Us};
use super::link::{Keeper, Link};
use super::port::{ALIVE, CANCEL, HELLO, serve};
use crate::types::{Connection, Dialer, HOME, codec};

const HEADER_BYTES: usize = 17;
const SILENCE: Duration = Duration::from_secs(1);
/// More than any input, so that writes never wait.
const PIPE_BYTES: usize = 1 << 24;
/// Requests that the dialling end has sent.
const CALLS: u64 = 3;

/// The kind and body of a message.
pub(crate) type Message = (u8, Bytes);

/// What member 1 sends to member 2: a hello and `requests`.
pub fn requests(requests: &[Message]) -> Vec<u8> {
    let urls = Arc::new(|| vec!["http://one:2380".to_owned()]);
    stream(Us { urls, ..us(1) }.hello(2), requests)
}

/// What member 2 sends to member 1: a welcome and `responses`.
pub fn responses(responses: &[Message]) -> Vec<u8> {
    stream(us(2).judge(&us(1).hello(2)).1, responses)
}

/// Recomputes the checksum of every complete frame.
pub fn seal(mut bytes: &mut [u8]) {
    while let Some(len) = frame_bytes(bytes) {
        let (frame, rest) = std::mem::take(&mut bytes).split_at_mut(len);
        let crc = crc32fast::hash(&frame[8..]);
        frame[4..8].copy_from_slice(&crc.to_le_bytes());
        bytes = rest;
    }
}

/// Sends `bytes` to the accepting end in chunks; returns the requests that it delivers.
pub async fn accept(bytes: &[u8], chunk_bytes: usize) -> Vec<Message> {
    let (near, far) = tokio::io::duplex(PIPE_BYTES);
    let (us, delivered) = (us(2), Mutex::new(Vec::new()));
    let echo = |_, kind, body: Bytes| {
        delivered.lock().push((kind, body.clone()));
        std::future::ready(vec![body])
    };
    let serving = serve(Box::new(near), &us, SILENCE, echo, |_| std::future::pending());
    let (served, _far) =
        tokio::join!(tokio::time::timeout(SILENCE * 2, serving), send(far, bytes, chunk_bytes));
    served.expect("it ends with its input").expect_err("the end of the input is an error");
    let sent = after_hello(bytes, |hello| us.judge(hello).0.is_ok());
    let delivered = delivered.into_inner();
    let expected = sent
        .iter()
        .map(|(_, message)| message)
        .take_while(|(kind, body)| *kind != CANCEL || codec::decode::<Vec<u64>>(body).is_some())
        .filter(|(kind, _)| *kind != CANCEL);
    assert!(delivered.iter().eq(expected), "{delivered:?} of {sent:?}");
    delivered
}

/// Sends `bytes` to the dialling end in chunks; returns the responses that it delivers.
pub async fn dial(bytes: &[u8], chunk_bytes: usize) -> Vec<Bytes> {
    let (near, far) = tokio::io::duplex(PIPE_BYTES);
    let once = Mutex::new(Some(Box::new(near) as Box<dyn Connection>));
    let dialer = Dialer::new(move |_| {
        Box::pin(std::future::ready(once.lock().take().ok_or(std::io::ErrorKind::ConnectionRefused.into())))
    });
    let (urls, lane) = (Arc::new(|_| Vec::new()), Lane::Control);
    let keeper = Keeper {
        us: us(1),
        to: 2,
        lane,
        group: HOME,
        control: None,
        dialer,
        urls,
        silence: SILENCE,
        seed: 1,
    };
    let (link, keeping) = Link::new(keeper);
    let calls = futures_util::future::join_all((0..CALLS).map(|_| link.send(1, Vec::new())));
    let calling =
        async { tokio::join!(tokio::time::timeout(SILENCE * 2, calls), send(far, bytes, chunk_bytes)).0 };
    let results = tokio::select! {
        biased;
        () = keeping => unreachable!("the link is in use"),
        results = calling => results.expect("every call ends with the connection"),
    };
    let delivered: Vec<_> = results.into_iter().map(|result| result.expect("it has a result").ok()).collect();
    let mut want = vec![None; delivered.len()];
    let sent = after_hello(bytes, |welcome| us(1).welcomed(2, welcome).is_ok());
    for (id, (_, body)) in sent.into_iter().filter(|(_, (kind, _))| *kind != ALIVE) {
        // A response to no call, or a second one, ends the connection.
        let Some(slot @ None) = want.get_mut(id.wrapping_sub(1) as usize) else { break };
        *slot = Some(body);
    }
    assert_eq!(delivered, want);
    delivered.into_iter().flatten().collect()
}

fn us(member_id: u64) -> Us {
    let known = |id, store| match id {
        1 | 2 => Known::Member(id),
        3 => Known::Removed,
        _ => Known::Member(store),
    };
    Us { known: Arc::new(known), met: Arc::new(Some), ..Us::trusting(7, member_id, member_id) }
}

fn stream(hello: Vec<u8>, messages: &[Message]) -> Vec<u8> {
    let mut outgoing = Outgoing::default();
    for (id, (kind, body)) in (0..).zip([(HELLO, hello.into())].iter().chain(messages)) {
        outgoing.push(id, *kind, std::slice::from_ref(body));
    }
    outgoing.seal();
    outgoing.copy_to_bytes(outgoing.remaining()).to_vec()
}

/// Writes the first frame, waits for the other end to handle it, writes the rest and closes this direction.
async fn send(mut pipe: DuplexStream, bytes: &[u8], chunk_bytes: usize) -> DuplexStream {
    let (hello, rest) = bytes.split_at(frame_bytes(bytes).unwrap_or(bytes.len()));
    for part in [hello, rest] {
        for chunk in part.chunks(chunk_bytes.max(part.len() / 32).max(1)) {
            // The other end may have rejected the connection.
            let _ = pipe.write_all(chunk).await;
            tokio::task::yield_now().await;
        }
        // Time is paused: this returns once the other end is idle.
        tokio::time::sleep(SILENCE / 3).await;
    }
    let _ = pipe.shutdown().await;
    pipe
}

/// The model: the valid frames behind a hello that `admits` accepts, with their ids.
fn after_hello(mut bytes: &[u8], admits: impl FnOnce(&[u8]) -> bool) -> Vec<(u64, Message)> {
    let mut frames = std::iter::from_fn(|| {
        let mut frame = &bytes.split_off(..frame_bytes(bytes)?)?[4..];
        let is_intact = frame.get_u32_le() == crc32fast::hash(frame);
        is_intact.then(|| (frame.get_u64_le(), (frame.get_u8(), Bytes::copy_from_slice(frame))))
    });
    match frames.next() {
        Some((_, (HELLO, body))) if body.len() <= 16 * 1024 && admits(&body) => frames.collect(),
        _ => Vec::new(),
    }
}

/// The length of the first frame, if it is complete.
fn frame_bytes(bytes: &[u8]) -> Option<usize> {
    let len = HEADER_BYTES + u32::from_le_bytes(*bytes.first_chunk()?) as usize;
    (len <= bytes.len()).then_some(len)
}

#[cfg(test)]
#[tokio::test(start_paused = true)]
async fn a_cancellation_is_consumed_and_a_malformed_one_ends_the_connection() {
    let request = |body: &'static str| (1, Bytes::from(body));
    let (valid, malformed) = ((CANCEL, codec::encode(&vec![1u64, 9])), (CANCEL, Bytes::new()));
    let bytes = requests(&[request("a"), valid, request("b"), malformed, request("c")]);
    for chunk_bytes in [1, bytes.len()] {
        assert_eq!(accept(&bytes, chunk_bytes).await, [request("a"), request("b")]);
    }
}
