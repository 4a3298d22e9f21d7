//! Links and ports over connections in memory.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::mpsc;

use super::link::Keeper;
use super::port::serve;
use super::*;
use crate::types::{Connection, Dialer, HOME};

const SILENCE: Duration = Duration::from_secs(1);

fn us(member_id: u64) -> Us {
    let known = |id, store| if id < 3 { Known::Member(store) } else { Known::Removed };
    Us { known: Arc::new(known), ..Us::trusting(7, member_id, member_id) }
}

/// Serves `far` as member 2. No member leaves.
async fn serve_with<A>(far: DuplexStream, answer: impl Fn(u64, u8, Bytes) -> A + Sync) -> io::Result<()>
where
    A: Future<Output = Vec<Bytes>> + Send,
{
    serve(Box::new(far), &us(2), SILENCE, answer, |_| std::future::pending()).await
}

async fn echo(_: u64, _: u8, body: Bytes) -> Vec<Bytes> {
    vec![body]
}

/// A link from member 1 to member 2, and where the far ends of its connections arrive.
fn link() -> (Link, mpsc::UnboundedReceiver<DuplexStream>) {
    link_on(Lane::Control, None)
}

/// The same on any lane; `control` is the link for control.
fn link_on(lane: Lane, control: Option<&Link>) -> (Link, mpsc::UnboundedReceiver<DuplexStream>) {
    let (arrive, arrivals) = mpsc::unbounded_channel();
    let dialer = Dialer::new(move |urls| {
        assert_eq!(urls, ["http://two"]);
        let (near, far) = tokio::io::duplex(16 * 1024);
        let arrived = arrive.send(far);
        Box::pin(async move {
            arrived.map_err(|_| io::Error::from(io::ErrorKind::ConnectionRefused))?;
            Ok(Box::new(near) as Box<dyn Connection>)
        })
    });
    let urls = Arc::new(|_| vec!["http://two".to_owned()]);
    let control = control.map(Link::connected);
    let keeper =
        Keeper { us: us(1), to: 2, lane, group: HOME, control, dialer, urls, silence: SILENCE, seed: 1 };
    let (link, kept) = Link::new(keeper);
    tokio::spawn(kept);
    (link, arrivals)
}

/// A link whose first connection is served with `answer`.
fn link_to<A>(answer: impl Fn(u64, u8, Bytes) -> A + Send + Sync + 'static) -> Link
where
    A: Future<Output = Vec<Bytes>> + Send + 'static,
{
    let (link, mut arrivals) = link();
    tokio::spawn(async move { serve_with(arrivals.recv().await.expect("it dials"), answer).await });
    link
}

#[tokio::test(start_paused = true)]
async fn answers_find_their_requests_whatever_their_order() {
    let link = link_to(|from, kind, body| async move {
        assert_eq!((from, kind), (1, 9));
        // The larger, the later.
        tokio::time::sleep(Duration::from_millis(body.len() as u64)).await;
        vec![body]
    });
    let sent: Vec<_> =
        [3_000, 100_000, 1, 0].map(|len| (len, link.send(9, vec![Bytes::from(vec![7; len])]))).into();
    for (len, answer) in sent {
        let answer = answer.await.expect("the link lives").expect("a long wait is no silence");
        assert_eq!(answer.len(), len);
    }
}

#[tokio::test(start_paused = true)]
async fn requests_begin_in_the_order_in_which_they_were_sent() {
    let order = Arc::new(Mutex::new(Vec::new()));
    let begun = Arc::clone(&order);
    let link = link_to(move |_, _, body| {
        let begun = Arc::clone(&begun);
        async move {
            begun.lock().push(body.len());
            tokio::task::yield_now().await;
            vec![]
        }
    });
    let sent: Vec<_> = (0..3_000).map(|len| link.send(1, vec![Bytes::from(vec![0; len])])).collect();
    for answer in sent {
        answer.await.expect("the link lives").expect("an answer");
    }
    assert!(order.lock().is_sorted(), "{:?}", order.lock());
}

#[tokio::test(start_paused = true)]
async fn what_never_left_is_told_from_what_may_have_arrived() {
    let (link, mut arrivals) = link();
    let served = Arc::new(AtomicUsize::new(0));
    let far = arrivals.recv().await.expect("it dials");
    let (count, stop) = (Arc::clone(&served), tokio::sync::Notify::new());
    let stop = Arc::new(stop);
    let stopped = Arc::clone(&stop);
    tokio::spawn(async move {
        let never = |_, _, _| {
            count.fetch_add(1, Ordering::SeqCst);
            stopped.notify_one();
            std::future::pending()
        };
        tokio::select! {
            _ = serve_with(far, never) => {}
            // It dies with a request under way.
            () = tokio::time::sleep(Duration::from_secs(10)) => {}
        }
    });
    let under_way = link.send(1, vec![]);
    stop.notified().await;
    assert_eq!(under_way.await.expect("told"), Err(CallError::Unanswered));
    assert_eq!(served.load(Ordering::SeqCst), 1);
    // Nobody takes the next connection; while it waits for a hello, requests wait with it.
    drop(arrivals);
    tokio::time::sleep(Duration::from_millis(5)).await;
    assert_eq!(link.call(1, vec![]).await, Err(CallError::Unsent));
}

/// Answers the hello of a connection as member 2 does, and nothing after it.
async fn welcome(far: &mut DuplexStream) {
    let incoming = super::frame::Incoming::new(&mut *far).next().await.expect("a hello");
    let (_, welcome) = us(2).judge(&incoming.body);
    let mut outgoing = super::frame::Outgoing::default();
    outgoing.push(0, 0, &[welcome.into()]);
    super::link::write(far, &mut outgoing).await.expect("it reads");
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_falls_silent_is_dialled_anew() {
    let (link, mut arrivals) = link();
    let mut first = arrivals.recv().await.expect("it dials");
    // The first connection is answered as far as the hello, and then by nobody: a member that was stopped.
    let waiting = link.send(1, vec![]);
    welcome(&mut first).await;
    let began = tokio::time::Instant::now();
    assert_eq!(waiting.await.expect("told"), Err(CallError::Unanswered));
    assert!(began.elapsed() <= SILENCE * 3 / 2, "after {:?}", began.elapsed());
    tokio::spawn(serve_with(arrivals.recv().await.expect("it dials again"), echo));
    assert_eq!(link.call(1, vec![Bytes::from_static(b"x")]).await, Ok(Bytes::from_static(b"x")));
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_to_a_member_that_lost_its_power_is_not_used() {
    let (control, mut controls) = link();
    let controlling = tokio::spawn(serve_with(controls.recv().await.expect("it dials"), echo));
    assert_eq!(control.call(1, vec![]).await, Ok(Bytes::new()));
    let (requests, mut arrivals) = link_on(Lane::Requests, Some(&control));
    // Nobody closes this one.
    let mut dead = arrivals.recv().await.expect("it dials");
    welcome(&mut dead).await;
    assert_eq!(control.call(1, vec![]).await, Ok(Bytes::new()));
    controlling.abort();
    let again = tokio::time::timeout(SILENCE, arrivals.recv()).await.expect("before anybody asks");
    tokio::spawn(serve_with(again.expect("it dials again"), echo));
    assert_eq!(requests.call(1, vec![]).await, Ok(Bytes::new()));
    drop(dead);
}

#[tokio::test(start_paused = true)]
async fn an_idle_control_connection_notices_a_member_that_lost_its_power() {
    let (mut control, mut arrivals) = link();
    let mut dead = arrivals.recv().await.expect("it dials");
    welcome(&mut dead).await;
    tokio::time::sleep(SILENCE / 10).await;
    assert!(control.connected_since().is_some());
    tokio::time::timeout(SILENCE * 3, control.until_lost()).await.expect("before any request");
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_that_is_older_than_the_control_connection_is_checked() {
    let (control, mut controls) = link();
    let (mut requests, mut arrivals) = link_on(Lane::Requests, Some(&control));
    // The member loses its power before the control connection is made, and restarts.
    let mut dead = arrivals.recv().await.expect("it dials");
    welcome(&mut dead).await;
    tokio::time::sleep(SILENCE / 10).await;
    assert!(requests.connected_since().is_some());
    tokio::spawn(serve_with(controls.recv().await.expect("it dials"), echo));
    tokio::time::timeout(SILENCE * 3, requests.until_lost()).await.expect("before any request");
}

#[tokio::test(start_paused = true)]
async fn a_flood_is_not_taken_in() {
    let taken = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&taken);
    let link = link_to(move |_, _, body| {
        count.fetch_add(body.len(), Ordering::SeqCst);
        std::future::pending()
    });
    let mebibyte = Bytes::from(vec![7; 1 << 20]);
    // The sender refuses what it cannot get rid of, so it is asked again and again.
    let mut unanswered = Vec::new();
    for _ in 0..40 {
        unanswered.extend((0..10).map(|_| link.send(1, vec![mebibyte.clone()])));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let taken = taken.load(Ordering::SeqCst);
    assert!((64 << 20..=65 << 20).contains(&taken), "{taken} bytes are under way");
}

/// Carries bytes one way. `time` tells how long a read of that many bytes is held back.
async fn carry(
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    time: impl Fn(u64) -> Duration,
) {
    let mut bytes = vec![0; 10_000];
    while let Ok(read @ 1..) = from.read(&mut bytes).await {
        tokio::time::sleep(time(read as u64)).await;
        if to.write_all(&bytes[..read]).await.is_err() {
            return;
        }
    }
}

/// The end of `far` behind a network that [`carry`] slows down in both directions.
fn slowed(far: DuplexStream, time: impl Fn(u64) -> Duration + Copy + Send + 'static) -> DuplexStream {
    let (near, served) = tokio::io::duplex(16 * 1024);
    let (far, near) = (tokio::io::split(far), tokio::io::split(near));
    tokio::spawn(carry(far.0, near.1, time));
    tokio::spawn(carry(near.0, far.1, time));
    served
}

#[tokio::test(start_paused = true)]
async fn a_message_that_takes_long_to_carry_arrives() {
    let (link, mut arrivals) = link();
    tokio::spawn(async move {
        while let Some(far) = arrivals.recv().await {
            let len = |_, _, body: Bytes| async move { vec![Bytes::from(body.len().to_string())] };
            // 1,000 bytes a millisecond.
            tokio::spawn(serve_with(slowed(far, Duration::from_micros), len));
        }
    });
    for len in [500_000, 3_000_000] {
        let answer = link.call(1, vec![Bytes::from(vec![7; len])]).await;
        assert_eq!(answer, Ok(Bytes::from(len.to_string())), "{len} bytes, and never a break");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_connections_come_up_and_stay() {
    for (setup_ms, latency_ms) in [(1_300, 0), (9_000, 0), (0, 600), (0, 2_000)] {
        let (link, mut arrivals) = link();
        let [setup, latency] = [setup_ms, latency_ms].map(Duration::from_millis);
        tokio::spawn(async move {
            while let Some(far) = arrivals.recv().await {
                tokio::spawn(async move {
                    tokio::time::sleep(setup).await;
                    serve_with(slowed(far, move |_| latency), echo).await
                });
            }
        });
        assert_eq!(link.call(1, vec![]).await, Err(CallError::Unsent), "a request does not wait that long");
        tokio::time::sleep(setup + 2 * latency).await;
        let since = link.connected_since().expect("the first attempt succeeds");
        tokio::time::sleep(30 * SILENCE).await;
        assert_eq!(link.call(1, vec![]).await, Ok(Bytes::new()));
        assert_eq!(link.connected_since(), Some(since), "{setup:?}, {latency:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_was_lost_delays_no_other() {
    let (link, mut arrivals) = link();
    let _lost = arrivals.recv().await.expect("it dials");
    let next = tokio::time::timeout(SILENCE * 3 / 2, arrivals.recv()).await;
    let mut next = next.expect("before the first has timed out").expect("it dials");
    welcome(&mut next).await;
    tokio::time::sleep(SILENCE / 10).await;
    assert!(link.connected_since().is_some());
}
