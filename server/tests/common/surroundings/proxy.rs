//! A TCP proxy on loopback that adds latency. Delays overlap, as on a long wire, so throughput is not limited
//! by them.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};

const CHUNK_BYTES_MAX: usize = 64 * 1024;
/// Chunks in flight in one direction of a connection; beyond that the sender waits.
const CHUNKS_MAX: usize = 4096;

type Delay = watch::Receiver<Duration>;

/// The proxy runs on a thread of its own, so a test may block. Dropping it closes its connections.
pub struct Proxy {
    address: SocketAddr,
    connect_delay: watch::Sender<Duration>,
    latency: watch::Sender<Duration>,
    runtime: Option<Runtime>,
}

impl Proxy {
    /// Forwards to `port` of 127.0.0.1, at first without delay. While nothing listens there, it accepts
    /// connections and closes them.
    pub fn to(port: u16) -> Proxy {
        let address = SocketAddr::from(([127, 0, 0, 1], super::super::ports::port()));
        let listener = std::net::TcpListener::bind(address).expect("it is reserved");
        listener.set_nonblocking(true).expect("an open socket");
        let [connect_delay, latency] = [Duration::ZERO; 2].map(watch::Sender::new);
        let delays = (connect_delay.subscribe(), latency.subscribe());
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).expect("an open socket");
            loop {
                let (client, _) = listener.accept().await.expect("a connection");
                tokio::spawn(serve(client, port, delays.0.clone(), delays.1.clone()));
            }
        });
        Proxy { address, connect_delay, latency, runtime: Some(runtime) }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets how long an accepted connection waits before it is forwarded. Also applies to those that are
    /// waiting.
    pub fn set_connect_delay(&self, delay: Duration) {
        self.connect_delay.send_replace(delay);
    }

    /// Sets how long bytes take in each direction. Also applies to those in flight.
    pub fn set_latency(&self, latency: Duration) {
        self.latency.send_replace(latency);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // A plain drop panics in an async test.
        self.runtime.take().expect("dropped once").shutdown_background();
    }
}

async fn serve(mut client: TcpStream, port: u16, mut connect_delay: Delay, latency: Delay) -> io::Result<()> {
    wait(Instant::now(), &mut connect_delay).await;
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    // If one direction fails, the other still delivers what is in flight.
    let (sent, received) = tokio::join!(
        forward(from_client, to_server, latency.clone()),
        forward(from_server, to_client, latency)
    );
    sent.and(received)
}

/// Forwards one direction, and then its end.
async fn forward(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, mut latency: Delay) -> io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel(CHUNKS_MAX);
    let read = async move {
        let mut buffer = vec![0; CHUNK_BYTES_MAX];
        loop {
            // A reset is forwarded as the end of the stream.
            let len = from.read(&mut buffer).await.unwrap_or(0);
            if sender.send((Instant::now(), buffer[..len].to_vec())).await.is_err() || len == 0 {
                return Ok(());
            }
        }
    };
    let write = async {
        while let Some((read_at, chunk)) = in_flight.recv().await {
            wait(read_at, &mut latency).await;
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}

/// Waits until the current `delay` has passed since `start`.
async fn wait(start: Instant, delay: &mut Delay) {
    loop {
        let due = start + *delay.borrow_and_update();
        if due <= Instant::now() || !matches!(timeout_at(due, delay.changed()).await, Ok(Ok(()))) {
            return;
        }
    }
}
