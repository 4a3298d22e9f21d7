//! The simulated network: TCP-like byte streams between hosts.
//!
//! Data travels in segments, each with its own delay. As in TCP, each direction of a stream delivers in
//! order, so packet loss shows up as delay. One direction between two hosts can be cut, which holds its
//! segments until the link is restored. The streams to a host can be limited to a rate. Each has that rate to
//! itself, as under fair queueing, so that heartbeats pass a stream that is saturated.
//!
//! A killed process resets its streams. A machine that loses power sends nothing: its peers wait until it is
//! back and responds to their data with a reset.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::dice::Dice;
use super::system;
use super::trace::Trace;

pub(super) type Host = usize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Port {
    Client,
    Peer,
}

/// The flow control window: the maximum of sent but unread bytes in each direction.
const WINDOW_BYTES: usize = 256 * 1024;
/// The maximum segment size.
const SEGMENT_BYTES: usize = 16 * 1024;
/// The maximum segment size on a stream with a limited rate.
const SLOW_SEGMENT_BYTES: usize = 2 * 1024;
/// The range of the extra delay for a lost and retransmitted segment.
const RESENT_MS: (u64, u64) = (200, 600);

/// The latency and packet loss of the simulated network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Delays {
    /// Shortest delay of a segment, milliseconds; at least 1.
    pub min_ms: u64,
    /// Longest delay of a segment that is not lost, milliseconds.
    pub max_ms: u64,
    /// One in so many segments is lost and sent again; 0 for none.
    pub lost_one_in: u64,
}

/// A handle to the network. Clones share its state.
#[derive(Debug, Clone)]
pub(super) struct Network(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    dice: Dice,
    delays: Delays,
    /// The delay before a new connection's first segment, as with a slow resolver.
    connect_delay: Duration,
    trace: Trace,
    streams: BTreeMap<u64, [End; 2]>,
    next_stream: u64,
    /// The segments in flight, by arrival time and sequence number.
    flying: BTreeMap<(u64, u64), Segment>,
    next_segment: u64,
    /// The number of faults that cut each link, as (from, to); never 0. Segments on these links are held in
    /// `waiting`.
    cut: BTreeMap<(Host, Host), usize>,
    waiting: Vec<Segment>,
    listeners: BTreeMap<(Host, Port), Backlog>,
    /// The bytes per second of each stream to a host, if they are limited.
    rates: BTreeMap<Host, u64>,
    /// Hosts without power.
    dark: BTreeSet<Host>,
    /// Maps a removed host to the host that takes its client connections.
    redirects: BTreeMap<Host, Host>,
}

#[derive(Debug, Default)]
struct Backlog {
    arrived: VecDeque<u64>,
    waker: Option<Waker>,
}

/// One end of a stream, with its receive buffer and wakers.
#[derive(Debug)]
struct End {
    host: Host,
    state: State,
    received: VecDeque<Bytes>,
    finished: bool,
    /// Bytes sent by this end that the other has not read.
    unread: usize,
    /// When the last segment sent by this end is due.
    last_due: u64,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Connecting,
    Open,
    Refused,
    Reset,
    /// The process has dropped this end, or has exited.
    Gone,
}

#[derive(Debug)]
struct Segment {
    stream: u64,
    /// The end of the stream that receives the segment.
    to: usize,
    what: What,
}

#[derive(Debug)]
enum What {
    Connect(Port),
    Accept,
    Refuse,
    Data(Bytes),
    Finish,
    Reset,
}

impl End {
    fn new(host: Host) -> End {
        End {
            host,
            state: State::Connecting,
            received: VecDeque::new(),
            finished: false,
            unread: 0,
            last_due: 0,
            reader: None,
            writer: None,
        }
    }

    fn wake(&mut self) {
        for waker in [self.reader.take(), self.writer.take()].into_iter().flatten() {
            waker.wake();
        }
    }

    fn end(&mut self, state: State) {
        if self.state != State::Gone {
            self.state = state;
        }
        self.received.clear();
        self.wake();
    }
}

impl Network {
    pub(super) fn new(dice: Dice, delays: Delays, trace: Trace) -> Network {
        Network(Arc::new(Mutex::new(Inner {
            dice,
            delays,
            connect_delay: Duration::ZERO,
            trace,
            streams: BTreeMap::new(),
            next_stream: 0,
            flying: BTreeMap::new(),
            next_segment: 0,
            cut: BTreeMap::new(),
            waiting: Vec::new(),
            listeners: BTreeMap::new(),
            rates: BTreeMap::new(),
            dark: BTreeSet::new(),
            redirects: BTreeMap::new(),
        })))
    }

    /// Delivers the segments whose arrival time has come.
    pub(super) fn deliver(&self) {
        let now = system::now_ms();
        let mut inner = self.0.lock();
        loop {
            let Some(first) = inner.flying.first_entry() else { return };
            if first.key().0 > now {
                return;
            }
            let segment = first.remove();
            inner.arrive(segment);
        }
    }

    /// Begins or ends a cut of the direction from one host to another. Cuts may overlap, and the link heals when
    /// the last one ends.
    pub(super) fn set_cut(&self, from: Host, to: Host, cut: bool) {
        let mut inner = self.0.lock();
        let cuts = inner.cut.entry((from, to)).or_default();
        *cuts = cuts.checked_add_signed(if cut { 1 } else { -1 }).expect("a cut ends only once");
        if *cuts > 0 {
            return;
        }
        inner.cut.remove(&(from, to));
        for segment in std::mem::take(&mut inner.waiting) {
            inner.arrive(segment);
        }
    }

    /// Closes the host's listeners and streams. With `dark` the host loses power, so its peers get no reset.
    pub(super) fn kill(&self, host: Host, dark: bool) {
        let mut inner = self.0.lock();
        inner.listeners.retain(|(of, _), _| *of != host);
        if dark {
            inner.dark.insert(host);
        }
        let of_host: Vec<(u64, usize)> = inner
            .streams
            .iter()
            .flat_map(|(stream, ends)| {
                let mine = (0..2).filter(|end| ends[*end].host == host && ends[*end].state != State::Gone);
                mine.map(|end| (*stream, end)).collect::<Vec<_>>()
            })
            .collect();
        for (stream, end) in of_host {
            let ends = inner.streams.get_mut(&stream).expect("just found");
            ends[end].end(State::Gone);
            if !dark {
                inner.send(stream, 1 - end, What::Reset);
            }
        }
    }

    /// New connections of clients to `gone` reach `other` from now on.
    pub(super) fn redirect_clients(&self, gone: Host, other: Host) {
        self.0.lock().redirects.insert(gone, other);
    }

    /// The host has power again. A peer that has filled its window meanwhile can send nothing new, but TCP
    /// retransmits, and gets the reset.
    pub(super) fn light(&self, host: Host) {
        let mut inner = self.0.lock();
        if !inner.dark.remove(&host) {
            return;
        }
        let is_stalled = |ends: &[End; 2], peer: usize| {
            ends[1 - peer].host == host
                && ends[peer].state == State::Open
                && ends[peer].unread >= WINDOW_BYTES
        };
        let stalled: Vec<(u64, usize)> = inner
            .streams
            .iter()
            .filter_map(|(stream, ends)| Some((*stream, (0..2).find(|peer| is_stalled(ends, *peer))?)))
            .collect();
        for (stream, peer) in stalled {
            inner.send(stream, peer, What::Reset);
        }
    }

    /// Resets every stream of `host`. The host stays up.
    pub(super) fn reset_all(&self, host: Host) {
        let mut inner = self.0.lock();
        let with_host: Vec<u64> = inner
            .streams
            .iter()
            .filter(|(_, ends)| ends.iter().any(|end| end.host == host))
            .map(|(stream, _)| *stream)
            .collect();
        for stream in with_host {
            for end in 0..2 {
                inner.send(stream, end, What::Reset);
            }
        }
    }

    pub(super) fn set_delays(&self, delays: Delays) {
        self.0.lock().delays = delays;
    }

    /// Limits the bytes per second of each stream to `host`. `None` ends the limit, and delivers the segments
    /// that it has queued.
    pub(super) fn set_rate(&self, host: Host, rate: Option<u64>) {
        let Inner { rates, streams, flying, .. } = &mut *self.0.lock();
        if let Some(rate) = rate {
            rates.insert(host, rate);
            return;
        }
        rates.remove(&host);
        let now = system::now_ms();
        for ((mut due, number), segment) in std::mem::take(flying) {
            if let Some(ends) = streams.get_mut(&segment.stream).filter(|ends| ends[segment.to].host == host)
            {
                due = due.min(now);
                ends[1 - segment.to].last_due = due;
            }
            flying.insert((due, number), segment);
        }
    }

    /// Delays every new connection from now on.
    pub(super) fn set_connect_delay(&self, delay: Duration) {
        self.0.lock().connect_delay = delay;
    }

    pub(super) fn connect_delay(&self) -> Duration {
        self.0.lock().connect_delay
    }

    pub(super) fn listen(&self, host: Host, port: Port) -> Listener {
        self.0.lock().listeners.insert((host, port), Backlog::default());
        Listener { network: self.clone(), at: (host, port) }
    }

    /// Connects `from` to a port of `to`.
    ///
    /// # Errors
    /// `ConnectionRefused` if nothing listens on the port. There is no timeout.
    pub(super) async fn connect(&self, from: Host, to: Host, port: Port) -> io::Result<Stream> {
        let delay = self.connect_delay();
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let stream = {
            let mut inner = self.0.lock();
            let to = inner.redirects.get(&to).copied().filter(|_| port == Port::Client).unwrap_or(to);
            let number = inner.next_stream;
            inner.next_stream += 1;
            inner.streams.insert(number, [End::new(from), End::new(to)]);
            inner.send(number, 1, What::Connect(port));
            Stream { network: self.clone(), number, end: 0 }
        };
        std::future::poll_fn(|context| -> Poll<io::Result<()>> {
            let mut inner = self.0.lock();
            let Some(end) = inner.end(stream.number, 0) else {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            };
            match end.state {
                State::Connecting => {
                    end.reader = Some(context.waker().clone());
                    Poll::Pending
                }
                State::Open => Poll::Ready(Ok(())),
                State::Refused => Poll::Ready(Err(io::ErrorKind::ConnectionRefused.into())),
                State::Reset | State::Gone => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            }
        })
        .await?;
        Ok(stream)
    }
}

impl Inner {
    fn end(&mut self, stream: u64, end: usize) -> Option<&mut End> {
        self.streams.get_mut(&stream).map(|ends| &mut ends[end])
    }

    fn rate_to(&self, stream: u64, to: usize) -> Option<u64> {
        self.rates.get(&self.streams.get(&stream)?[to].host).copied()
    }

    /// Sends a segment to the end `to` of a stream.
    fn send(&mut self, stream: u64, to: usize, what: What) {
        let Delays { min_ms, max_ms, lost_one_in } = self.delays;
        let mut delay = self.dice.between(min_ms, max_ms);
        if lost_one_in > 0 && self.dice.one_in(lost_one_in) {
            delay += self.dice.between(RESENT_MS.0, RESENT_MS.1);
        }
        let transmit_ms = match (&what, self.rate_to(stream, to)) {
            (What::Data(bytes), Some(rate)) => 1_000 * bytes.len() as u64 / rate,
            _ => 0,
        };
        let sender = self.end(stream, 1 - to).expect("a stream is kept while something may be sent on it");
        let due = (system::now_ms() + delay.max(1)).max(sender.last_due) + transmit_ms;
        sender.last_due = due;
        self.flying.insert((due, self.next_segment), Segment { stream, to, what });
        self.next_segment += 1;
    }

    fn arrive(&mut self, segment: Segment) {
        let Segment { stream, to, .. } = segment;
        let Some(ends) = self.streams.get_mut(&stream) else { return };
        let hosts = (ends[1 - to].host, ends[to].host);
        if self.cut.contains_key(&hosts) {
            self.waiting.push(segment);
            return;
        }
        let (kind, len, crc) = match &segment.what {
            What::Data(bytes) => ("data", bytes.len(), crc32fast::hash(bytes)),
            What::Connect(_) => ("connect", 0, 0),
            What::Accept => ("accept", 0, 0),
            What::Refuse => ("refuse", 0, 0),
            What::Finish => ("finish", 0, 0),
            What::Reset => ("reset", 0, 0),
        };
        let (from, at) = hosts;
        self.trace.line("net", format_args!("{from}>{at} #{stream} {kind} {len} {crc:08x}"));
        if self.dark.contains(&at) {
            return;
        }
        let end = &mut ends[to];
        match segment.what {
            What::Connect(port) => {
                if let Some(backlog) = self.listeners.get_mut(&(at, port)) {
                    end.state = State::Open;
                    backlog.arrived.push_back(stream);
                    if let Some(waker) = backlog.waker.take() {
                        waker.wake();
                    }
                    self.send(stream, 1 - to, What::Accept);
                } else {
                    end.state = State::Gone;
                    self.send(stream, 1 - to, What::Refuse);
                }
            }
            _ if end.state == State::Gone => {
                // This end is closed. Data gets a reset, and other segments are dropped.
                if matches!(segment.what, What::Data(_)) {
                    self.send(stream, 1 - to, What::Reset);
                } else {
                    self.forget(stream);
                }
            }
            What::Accept => {
                end.state = State::Open;
                end.wake();
            }
            What::Refuse => end.end(State::Refused),
            What::Data(bytes) => {
                end.received.push_back(bytes);
                end.wake();
            }
            What::Finish => {
                end.finished = true;
                end.wake();
            }
            What::Reset => end.end(State::Reset),
        }
    }

    /// Drops the stream if both its ends are closed.
    fn forget(&mut self, stream: u64) {
        if self.streams.get(&stream).is_some_and(|ends| ends.iter().all(|end| end.state == State::Gone)) {
            self.streams.remove(&stream);
        }
    }
}

/// Accepts connections on a port, until its process is killed.
#[derive(Debug)]
pub(super) struct Listener {
    network: Network,
    at: (Host, Port),
}

impl Listener {
    pub(super) async fn accept(&self) -> Stream {
        let number = std::future::poll_fn(|context| {
            let mut inner = self.network.0.lock();
            let Some(backlog) = inner.listeners.get_mut(&self.at) else { return Poll::Pending };
            match backlog.arrived.pop_front() {
                Some(stream) => Poll::Ready(stream),
                None => {
                    backlog.waker = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        });
        Stream { network: self.network.clone(), number: number.await, end: 1 }
    }
}

/// One end of a connection.
#[derive(Debug)]
pub(super) struct Stream {
    network: Network,
    number: u64,
    end: usize,
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut inner = self.network.0.lock();
        let Some(ends) = inner.streams.get_mut(&self.number) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        let end = &mut ends[self.end];
        if matches!(end.state, State::Reset | State::Gone) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let Some(first) = end.received.front_mut() else {
            if end.finished {
                return Poll::Ready(Ok(()));
            }
            end.reader = Some(context.waker().clone());
            return Poll::Pending;
        };
        let len = first.len().min(buffer.remaining());
        buffer.put_slice(&first[..len]);
        first.advance(len);
        if first.is_empty() {
            end.received.pop_front();
        }
        let sender = &mut ends[1 - self.end];
        sender.unread -= len;
        if let Some(writer) = sender.writer.take() {
            writer.wake();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut inner = self.network.0.lock();
        let segment_bytes =
            inner.rate_to(self.number, 1 - self.end).map_or(SEGMENT_BYTES, |_| SLOW_SEGMENT_BYTES);
        let Some(end) = inner.end(self.number, self.end) else {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        };
        if matches!(end.state, State::Reset | State::Gone) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let room = WINDOW_BYTES.saturating_sub(end.unread);
        if room == 0 {
            end.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let len = bytes.len().min(room).min(segment_bytes);
        end.unread += len;
        let data = Bytes::copy_from_slice(&bytes[..len]);
        inner.send(self.number, 1 - self.end, What::Data(data));
        Poll::Ready(Ok(len))
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.network.0.lock();
        let open = inner.end(self.number, self.end).is_some_and(|end| end.state == State::Open);
        if open {
            inner.send(self.number, 1 - self.end, What::Finish);
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    /// Closes both directions by resetting the connection.
    fn drop(&mut self) {
        let mut inner = self.network.0.lock();
        let Some(end) = inner.end(self.number, self.end) else { return };
        let was = std::mem::replace(&mut end.state, State::Gone);
        if matches!(was, State::Open | State::Connecting) {
            inner.send(self.number, 1 - self.end, What::Reset);
        } else {
            inner.forget(self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::super::process::Process;
    use super::*;

    const DELAYS: Delays = Delays { min_ms: 1, max_ms: 5, lost_one_in: 4 };

    /// Runs the network and `processes` through the period `ms`.
    fn run(network: &Network, processes: &[Process], ms: std::ops::Range<u64>) {
        for now in ms {
            system::set_ms(now);
            network.deliver();
            processes.iter().for_each(|process| process.tick(now));
        }
    }

    #[test]
    fn streams_carry_bytes_in_order_over_loss_and_cuts_and_end_with_their_hosts() {
        system::begin(3);
        let network = Network::new(Dice::new(3), DELAYS, Trace::new(None));
        let listener = network.listen(1, Port::Client);
        let server = Process::start(0, async move {
            loop {
                let mut stream = listener.accept().await;
                tokio::spawn(async move {
                    let mut bytes = [0; 1000];
                    while let Ok(len) = stream.read(&mut bytes).await {
                        if len == 0 || stream.write_all(&bytes[..len]).await.is_err() {
                            return;
                        }
                    }
                });
            }
        });
        let report = Arc::new(Mutex::new(Vec::new()));
        let (told, dialled) = (Arc::clone(&report), network.clone());
        let client = Process::start(0, async move {
            assert_eq!(
                dialled.connect(0, 2, Port::Client).await.unwrap_err().kind(),
                io::ErrorKind::ConnectionRefused
            );
            let (mut reader, mut writer) =
                tokio::io::split(dialled.connect(0, 1, Port::Client).await.unwrap());
            let sent: Vec<u8> = (0..300_000u32).map(|n| (n % 251) as u8).collect();
            let expected = sent.clone();
            let writing = async move {
                writer.write_all(&sent).await.unwrap();
                writer
            };
            let reading = async move {
                let mut back = vec![0; expected.len()];
                reader.read_exact(&mut back).await.unwrap();
                assert_eq!(back, expected);
                reader
            };
            let (_writer, mut reader) = tokio::join!(writing, reading);
            told.lock().push("echoed");
            assert_eq!(reader.read(&mut [0; 1]).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
            told.lock().push("reset");
            assert!(dialled.connect(0, 1, Port::Client).await.is_err());
            told.lock().push("refused");
        });
        let processes = [server, client];
        run(&network, &processes, 0..20);
        [true, true, false].into_iter().for_each(|cut| network.set_cut(1, 0, cut));
        run(&network, &processes, 20..3_000);
        assert!(report.lock().is_empty(), "one of the two cuts lasts");
        network.set_cut(1, 0, false);
        run(&network, &processes, 3_000..30_000);
        assert_eq!(*report.lock(), ["echoed"]);
        let [server, client] = processes;
        network.kill(1, false);
        server.kill();
        run(&network, &[client], 30_000..32_000);
        assert_eq!(*report.lock(), ["echoed", "reset", "refused"]);
    }
}
