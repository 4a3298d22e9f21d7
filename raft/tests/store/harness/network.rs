//! Connections between members, in memory: they can be cut, delayed, held up in one direction, and repeated.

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

/// Who hears whom.
#[derive(Clone, Default)]
pub(crate) struct Network(Arc<Mutex<Wires>>);

#[derive(Default)]
struct Wires {
    /// Members that are up, by their URLs.
    listening: BTreeMap<String, (u64, Store)>,
    /// Raised to end all connections of a member.
    cuts: BTreeMap<u64, watch::Sender<bool>>,
    /// From whom to whom nothing gets through. What was sent arrives afterwards, unless the connection ends before.
    held: watch::Sender<BTreeSet<(u64, u64)>>,
    /// One-way delay of the connections of a member.
    delays: watch::Sender<BTreeMap<u64, Duration>>,
    /// What was said on each connection by who dialled it: from, to, bytes. Only if it is wanted.
    recorded: Option<Vec<(u64, u64, Said)>>,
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
                () = store.serve_peer(far) => {}
                () = carry(near_reader, far_writer, (from, to), held.clone(), &delay, said) => {}
                () = carry(far_reader, near_writer, (to, from), held, &delay, None) => {}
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

    /// Lets nothing through from one member to another, or all of it again.
    pub(crate) fn hold(&self, from: u64, to: u64, hold: bool) {
        self.0.lock().held.send_modify(|held| {
            if hold {
                held.insert((from, to))
            } else {
                held.remove(&(from, to))
            };
        });
    }

    /// Delays all bytes to and from a member. Between two such members, the longer delay applies.
    pub(crate) fn delay(&self, member: u64, one_way: Duration) {
        self.0.lock().delays.send_modify(|delays| _ = delays.insert(member, one_way));
    }

    /// From now on connections are recorded from their beginning.
    pub(crate) fn record(&self) {
        self.0.lock().recorded = Some(Vec::new());
    }

    /// What `from` said to `to` on each connection that was recorded.
    pub(crate) fn said(&self, from: u64, to: u64) -> Vec<Vec<u8>> {
        let wires = self.0.lock();
        let recorded = wires.recorded.iter().flatten();
        recorded.filter(|(f, t, _)| (*f, *t) == (from, to)).map(|(_, _, said)| said.lock().clone()).collect()
    }

    /// Says `hello` to a member on a connection of its own, and once that is answered the rest; ends when the member ends it,
    /// or after `patience`. Gives whether the member did, and how many bytes came back.
    pub(crate) async fn say(&self, to: u64, hello: &[u8], rest: &[u8], patience: Duration) -> (bool, usize) {
        let store = self.0.lock().listening.values().find(|(id, _)| *id == to).expect("it is up").1.clone();
        let (near, far) = tokio::io::duplex(256 * 1024);
        let serving = tokio::spawn(async move { store.serve_peer(far).await });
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
            // It may end the connection before it has heard all.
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
        if writer.write_all(&bytes).await.is_err() {
            return;
        }
    }
}
