//! Distributes accepted connections among the shards, and serves those of one shard. A shard is a subset of
//! the client connections whose tasks run one at a time. There is at most one shard per core.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinSet;

use super::connection::Connections;
use super::connection::listener::Security;
use super::member::Member;
use super::request::front::{Front, Parts, Surface};
use super::request::slow::Remote;
use crate::descriptors::Accepted;
use crate::protocol::limits::watch_quota;
use crate::util::flag::Flag;

/// How long requests in flight have to finish at shutdown.
const DRAIN: Duration = Duration::from_secs(3);

/// The memory of closed connections is returned to the OS once no connection has opened or closed for this
/// long.
const RELEASE_AFTER: Duration = Duration::from_secs(2);

/// A shard that was busy for longer than this during `RELEASE_AFTER` releases no memory. The release would
/// stall its clients for a tenth of a second, and a busy thread frees unused memory as it allocates anyway.
const WORK_MAX: Duration = Duration::from_millis(100);

/// From this many shards on, the home shard serves no clients. Ordering and applying a write is about a sixth
/// of a leader's work for it, so that alone then makes the home shard the busiest.
const RESERVED_HOME_SHARDS_MIN: usize = 6;

/// An accepted connection, on its way to a shard.
pub(super) struct Arrival {
    pub(super) socket: Accepted,
    pub(super) remote: Remote,
    pub(super) surface: Surface,
    pub(super) security: Security,
}

/// The sending side of a shard's connection queue. The queue is bounded by the process's file descriptor
/// limit.
#[derive(Debug, Clone)]
pub(super) struct ShardSender {
    arrivals: mpsc::UnboundedSender<Arrival>,
    /// Connections that were assigned to the shard and have not closed.
    open: Arc<AtomicUsize>,
}

/// The receiving side of a shard's connection queue; see [`ShardSender`].
pub(super) struct Arrivals {
    queue: mpsc::UnboundedReceiver<Arrival>,
    open: Arc<AtomicUsize>,
    /// Notified when a connection that may have run on this shard's thread closes, so that the thread can
    /// release its memory.
    departed: Arc<Notify>,
    /// The home shard's `departed`; `None` in the home shard itself.
    home: Option<Arc<Notify>>,
}

impl Arrivals {
    /// Creates the connection queue of another shard. `self` must belong to the home shard.
    pub(super) fn next_queue(&self) -> (ShardSender, Arrivals) {
        let (sender, arrivals) = connection_queue();
        (sender, Arrivals { home: Some(Arc::clone(&self.departed)), ..arrivals })
    }
}

/// Creates the connection queue of a home shard.
pub(super) fn connection_queue() -> (ShardSender, Arrivals) {
    let (arrivals, queue) = mpsc::unbounded_channel();
    let open = Arc::new(AtomicUsize::new(0));
    (
        ShardSender { arrivals, open: Arc::clone(&open) },
        Arrivals { queue, open, departed: Arc::default(), home: None },
    )
}

/// Assigns a connection to the shard with the fewest open connections. A tie goes to the home shard, which is
/// first and has the shortest request path, and then to the last, since raft groups take the first ones.
pub(super) fn give(senders: &[ShardSender], arrival: Arrival) {
    let home = senders.first().filter(|_| senders.len() < RESERVED_HOME_SHARDS_MIN);
    let candidates = home.into_iter().chain(senders.iter().skip(1).rev());
    let emptiest = candidates.min_by_key(|sender| sender.open.load(Ordering::Relaxed));
    if let Some(sender) = emptiest {
        sender.open.fetch_add(1, Ordering::Relaxed);
        // If the shard has exited, the connection is dropped and closes.
        let _ = sender.arrivals.send(arrival);
    }
}

/// Serves arriving connections until the member stops, then drains requests in flight for a few seconds at
/// most. Calls `release_memory` once connections have closed, none has for a while, and the shard is idle.
pub(super) fn serve(
    member: &Member,
    arrivals: Arrivals,
    release_memory: fn(),
) -> impl Future<Output = ()> + use<> {
    serve_with(member.parts(), member.connections(), arrivals, member.stopping(), release_memory)
}

/// Serves arriving connections until `over` is raised, even while the member stops.
pub(super) fn serve_until(
    member: &Member,
    arrivals: Arrivals,
    over: Flag,
) -> impl Future<Output = ()> + use<> {
    serve_with(member.parts(), member.connections(), arrivals, over, || {})
}

async fn serve_with(
    parts: Arc<Parts>,
    connections: Connections,
    mut arrivals: Arrivals,
    mut stopping: Flag,
    release_memory: fn(),
) {
    let mut served = JoinSet::new();
    let worked = || Handle::current().metrics().worker_total_busy_duration(0);
    let mut some_ended = false;
    let mut worked_before = worked();
    loop {
        tokio::select! {
            arrival = arrivals.queue.recv() => {
                let Some(Arrival { socket, remote, surface, security }) = arrival else { break };
                let (executor, parts) = (&parts.executor, Arc::clone(&parts));
                let client = parts.clients.next(remote);
                let connections = connections.shed_by(parts.shedding_at(surface));
                let (in_use, unused) = oneshot::channel();
                let front = move |session| {
                    let in_use = Some(Arc::new(in_use));
                    let (watches, registration) = (watch_quota(), Arc::default());
                    Front { parts, surface, remote, client, session, registration, watches, in_use }
                };
                let connection = connections.serve(socket, security, remote, front, stopping.clone());
                let open = Arc::clone(&arrivals.open);
                let (mut running, ended) = oneshot::channel::<()>();
                executor.spawn(Box::pin(async move {
                    tokio::select! {
                        biased;
                        () = connection => {}
                        // The connection is aborted.
                        () = running.closed() => {}
                    }
                }));
                served.spawn(async move {
                    let _ = ended.await;
                    // The connection may live on as a WebSocket.
                    let _ = unused.await;
                    open.fetch_sub(1, Ordering::Relaxed);
                });
            }
            // Reap finished tasks, so that they do not accumulate.
            Some(_) = served.join_next() => {
                arrivals.home.iter().chain([&arrivals.departed]).for_each(|shard| shard.notify_one());
            }
            () = arrivals.departed.notified() => {
                some_ended = true;
                worked_before = worked();
            }
            () = tokio::time::sleep(RELEASE_AFTER), if some_ended => {
                let so_far = worked();
                if so_far.saturating_sub(worked_before) < WORK_MAX {
                    some_ended = false;
                    release_memory();
                }
                worked_before = so_far;
            }
            () = stopping.raised() => break,
        }
    }
    let drained = async { while served.join_next().await.is_some() {} };
    if tokio::time::timeout(DRAIN, drained).await.is_err() {
        tracing::warn!("closing connections that are still open at the shutdown deadline");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::descriptors::{Budget, Class};
    use crate::runtime::stream::Stream;

    /// Opens `count` connections, and returns how many each shard then has.
    async fn connect(senders: &[ShardSender], count: usize) -> Vec<usize> {
        let budget = Budget::start();
        for _ in 0..count {
            let (socket, _) = tokio::net::UnixStream::pair().expect("a pair");
            let socket = budget.admit(Stream::unix(socket), Class::Client, None).await;
            give(
                senders,
                Arrival { socket, remote: Remote::Unix, surface: Surface::Client, security: Security::Clear },
            );
        }
        senders.iter().map(|sender| sender.open.load(Ordering::Relaxed)).collect()
    }

    #[tokio::test]
    async fn the_emptiest_shard_is_given_the_next() {
        let (senders, queues): (Vec<_>, Vec<_>) = (0..3).map(|_| connection_queue()).unzip();
        assert_eq!(connect(&senders, 1).await, [1, 0, 0], "the home shard on a tie");
        assert_eq!(connect(&senders, 3).await, [2, 1, 1]);
        queues[1].open.fetch_sub(1, Ordering::Relaxed);
        assert_eq!(connect(&senders, 1).await, [2, 1, 1], "one ended on a shard, so it is given the next");
    }

    #[tokio::test]
    async fn among_many_shards_the_home_shard_gets_no_client() {
        let (senders, _queues): (Vec<_>, Vec<_>) = (0..6).map(|_| connection_queue()).unzip();
        assert_eq!(connect(&senders, 7).await, [0, 1, 1, 1, 2, 2]);
    }
}
