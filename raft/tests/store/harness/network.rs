//! An in-memory peer network. Connections can be cut, delayed, throttled, stalled in one direction, and replayed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raft::{Connection, Dialer, Store};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The unit in which a throttled connection delivers.
const PACKET_BYTES: usize = 1024;

/// A shared handle to the connections between members and their faults.
#[derive(Clone, Default)]
pub(crate) struct Network(Arc<Mutex<Wires>>);

#[derive(Default)]
struct Wires {
    /// Members that are up, by their URLs.
    listening: BTreeMap<String, (u64, Store)>,
    /// Raised to end all connections of a member.
    cuts: BTreeMap<u64, watch::Sender<bool>>,
    /// Stalled links, as (from, to). Their bytes arrive after the stall, unless the connection closes first.
    held: watch::Sender<BTreeSet<(u64, u64)>>,
    /// One-way delay of the connections of a member.
    delays: watch::Sender<BTreeMap<u64, Duration>>,
    /// Bytes per second that each connection carries to or from a member. Unlisted members have no limit.
    rates: watch::Sender<BTreeMap<Direction, u32>>,
    /// If recording is on, the bytes that the dialer sent on each connection, as (from, to, bytes).
    recorded: Option<Vec<(u64, u64, Said)>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Direction {
    To(u64),
    From(u64),
}

type Said = Arc<Mutex<Vec<u8>>>;

impl Network {
    pub(super) fn dialer(&self, from: u64) -> Dialer {
        let network = self.clone();
        Dialer::new(move |urls| {
            let connected = network.connect(from, &urls);
            Box::pin(async move { Ok(Box::new(connected?) as Box<dyn Connection>) })
        })
    }

    pub(crate) fn listen(&self, url: String, id: u64, store: Store) {
        self.0.lock().listening.insert(url, (id, store));
    }

    pub(crate) fn close(&self, url: &str) {
        self.0.lock().listening.remove(url);
    }

    fn connect(&self, from: u64, urls: &[String]) -> io::Result<DuplexStream> {
        let mut wires = self.0.lock();
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        let Some((to, store)) = urls.iter().find_map(|url| wires.listening.get(url)).cloned() else {
            return Err(refused);
        };
        let mut cut =
            |member| wires.cuts.entry(member).or_insert_with(|| watch::Sender::new(false)).subscribe();
        let (mut near_cut, mut far_cut) = (cut(from), cut(to));
        if *near_cut.borrow() || *far_cut.borrow() {
            return Err(refused);
        }
        let (held, delays) = (wires.held.subscribe(), wires.delays.subscribe());
        let delay = move || [from, to].iter().filter_map(|member| delays.borrow().get(member).copied()).max();
        let rates = wires.rates.subscribe();
        let said = wires.recorded.as_mut().map(|recorded| {
            let said = Said::default();
            recorded.push((from, to, Arc::clone(&said)));
            said
        });
        drop(wires);
        let (near, wire) = tokio::io::duplex(256 * 1024);
        let (far_wire, far) = tokio::io::duplex(256 * 1024);
        let (near_reader, near_writer) = tokio::io::split(wire);
        let (far_reader, far_writer) = tokio::io::split(far_wire);
        tokio::spawn(async move {
            tokio::select! {
                () = store.serve_peer(far, || ()) => {}
                () = carry(near_reader, far_writer, (from, to), held.clone(), &delay, &rates, said) => {}
                () = carry(far_reader, near_writer, (to, from), held, &delay, &rates, None) => {}
                _ = near_cut.wait_for(|cut| *cut) => {}
                _ = far_cut.wait_for(|cut| *cut) => {}
            }
        });
        Ok(near)
    }

    /// Cuts a member off from all others, or connects it again.
    pub(crate) fn cut(&self, member: u64, cut: bool) {
        let mut wires = self.0.lock();
        wires.cuts.entry(member).or_insert_with(|| watch::Sender::new(false)).send_replace(cut);
    }

    /// Stalls or resumes the traffic from one member to another.
    pub(crate) fn hold(&self, from: u64, to: u64, hold: bool) {
        self.0.lock().held.send_modify(|held| {
            if hold {
                held.insert((from, to))
            } else {
                held.remove(&(from, to))
            };
        });
    }

    /// Stalls or resumes the traffic from each of `from` to each of `to`.
    pub(crate) fn hold_all(&self, from: &[u64], to: &[u64], hold: bool) {
        from.iter().for_each(|from| to.iter().for_each(|to| self.hold(*from, *to, hold)));
    }

    /// Stalls or resumes the traffic between `one` and each of `others`, in both directions.
    pub(crate) fn separate(&self, one: u64, others: &[u64], hold: bool) {
        self.hold_all(&[one], others, hold);
        self.hold_all(others, &[one], hold);
    }

    /// Delays all bytes to and from a member. Between two such members, the longer delay applies.
    pub(crate) fn delay(&self, member: u64, one_way: Duration) {
        self.0.lock().delays.send_modify(|delays| _ = delays.insert(member, one_way));
    }

    /// Limits the bytes per second that each connection carries to a member, or ends the limit.
    pub(crate) fn throttle(&self, member: u64, rate: Option<u32>) {
        self.set_rate(Direction::To(member), rate);
    }

    /// Limits the bytes per second that each connection carries from a member, or ends the limit.
    pub(crate) fn throttle_from(&self, member: u64, rate: Option<u32>) {
        self.set_rate(Direction::From(member), rate);
    }

    fn set_rate(&self, direction: Direction, rate: Option<u32>) {
        self.0.lock().rates.send_modify(|rates| {
            rates.remove(&direction);
            rates.extend(rate.map(|rate| (direction, rate)));
        });
    }

    /// Records all connections that are opened from now on.
    pub(crate) fn record(&self) {
        self.0.lock().recorded = Some(Vec::new());
    }

    /// The bytes that `from` sent to `to` on each recorded connection.
    pub(crate) fn said(&self, from: u64, to: u64) -> Vec<Vec<u8>> {
        let wires = self.0.lock();
        let recorded = wires.recorded.iter().flatten();
        recorded.filter(|(f, t, _)| (*f, *t) == (from, to)).map(|(_, _, said)| said.lock().clone()).collect()
    }

    /// Connects to a member, sends `hello`, waits for the response, and sends `rest`. Then waits up to
    /// `patience` for the member to close the connection. Returns whether it did, and the number of bytes
    /// received.
    pub(crate) async fn say(&self, to: u64, hello: &[u8], rest: &[u8], patience: Duration) -> (bool, usize) {
        let store = self.0.lock().listening.values().find(|(id, _)| *id == to).expect("it is up").1.clone();
        let (near, far) = tokio::io::duplex(256 * 1024);
        let serving = tokio::spawn(async move { store.serve_peer(far, || ()).await });
        let (mut reader, mut writer) = tokio::io::split(near);
        let answered = AtomicUsize::new(0);
        let welcome = Notify::new();
        let listening = async {
            let mut buffer = vec![0; 64 * 1024];
            loop {
                match reader.read(&mut buffer).await {
                    Ok(0) | Err(_) => return,
                    Ok(read) => {
                        answered.fetch_add(read, Ordering::Relaxed);
                        welcome.notify_one();
                    }
                }
            }
        };
        let speaking = async {
            // The member may close the connection before it has read everything.
            let _ = writer.write_all(hello).await;
            welcome.notified().await;
            let _ = writer.write_all(rest).await;
            std::future::pending::<()>().await;
        };
        let ended = tokio::select! {
            () = listening => true,
            () = speaking => false,
            () = tokio::time::sleep(patience) => false,
        };
        serving.abort();
        (ended, answered.into_inner())
    }
}

/// Carries bytes one way until the connection ends.
async fn carry(
    mut reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    way: (u64, u64),
    mut held: watch::Receiver<BTreeSet<(u64, u64)>>,
    delay: impl Fn() -> Option<Duration>,
    rates: &watch::Receiver<BTreeMap<Direction, u32>>,
    said: Option<Said>,
) {
    let mut buffer = vec![0; 64 * 1024];
    let mut delayed = VecDeque::<(Instant, Vec<u8>)>::new();
    loop {
        let arrival = delayed.front().map(|(at, _)| *at);
        let bytes = tokio::select! {
            biased;
            () = tokio::time::sleep_until(arrival.unwrap_or_else(Instant::now)), if arrival.is_some() => {
                delayed.pop_front().expect("it has arrived").1
            }
            read = reader.read(&mut buffer) => {
                let Ok(read @ 1..) = read else { return };
                if let Some(delay) = delay() {
                    delayed.push_back((Instant::now() + delay, buffer[..read].to_vec()));
                    continue;
                }
                buffer[..read].to_vec()
            }
        };
        if held.wait_for(|held| !held.contains(&way)).await.is_err() {
            return;
        }
        if let Some(said) = &said {
            said.lock().extend_from_slice(&bytes);
        }
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let directions = [Direction::From(way.0), Direction::To(way.1)];
            let rate = directions.iter().filter_map(|direction| rates.borrow().get(direction).copied()).min();
            let len = if rate.is_some() { rest.len().min(PACKET_BYTES) } else { rest.len() };
            if let Some(rate) = rate {
                tokio::time::sleep(Duration::from_secs(len as u64) / rate).await;
            }
            if writer.write_all(&rest[..len]).await.is_err() {
                return;
            }
            rest = &rest[len..];
        }
    }
}
