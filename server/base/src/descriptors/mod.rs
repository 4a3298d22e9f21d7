//! Shares the process's file descriptor limit among storage and the connections of all ports. Storage has
//! priority, then peers, then all other connections.
//!
//! Storage and outgoing connections open descriptors without reserving them here. Instead, a task counts the
//! open descriptors periodically, and more often as free ones get scarce. Accepted connections may use the
//! remainder, minus a headroom for the files that are opened before the next count.
//!
//! READING ORDER: `process` reads the limit and the usage from the kernel. `ledger` decides which connections
//! to admit or close. `accepted` wraps a connection so that any thread can close it. This file combines them.
//!
//! This module is independent of HTTP, TLS and the kinds of files that storage opens.
//!
//! INVARIANT: a connection is in the ledger for as long as its socket is open, even after an HTTP upgrade,
//! such as to a WebSocket.

mod accepted;
mod ledger;
mod process;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::runtime::stream::Stream;
use crate::util::task::spawn;
use accepted::Shared;
pub use accepted::{Accepted, Slot};
pub use ledger::Class;
use ledger::{Entry, Ledger, Verdict};
pub use process::raise_limit;

/// Minimum time between two warnings about a shortage of file descriptors.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Admits and evicts the connections of all listeners.
pub struct Budget {
    ledger: Mutex<Ledger<Arc<Shared>>>,
    /// Wakes the listeners that wait for a descriptor.
    freed: Notify,
    /// Wakes the counting task, whose next count may be due sooner.
    taken: Notify,
    warned_at: Mutex<Option<Instant>>,
}

impl Budget {
    /// Creates a budget, and spawns the task that counts open descriptors until the current runtime ends.
    pub fn start() -> Arc<Budget> {
        let budget = Arc::new(Budget {
            ledger: Mutex::new(Ledger::new(process::usage())),
            freed: Notify::new(),
            taken: Notify::new(),
            warned_at: Mutex::new(None),
        });
        spawn(Arc::clone(&budget).keep_counting());
        budget
    }

    /// Records that the store is open. Until then, each connection class may use only its reserved
    /// descriptors, because a store opens all its files at once.
    pub fn store_opened(&self) {
        self.ledger.lock().has_store = true;
        self.recount();
    }

    /// Admits a connection from `host`, evicting another if necessary. Only [`Class::Client`] ever waits.
    pub async fn admit(self: &Arc<Self>, stream: Stream, class: Class, host: Option<IpAddr>) -> Accepted {
        let shared = Arc::new(Shared::new(stream));
        loop {
            let freed = self.freed.notified();
            let verdict = self.ledger.lock().admit(class, Entry { host, connection: Arc::clone(&shared) });
            let Verdict::Admitted { id, displaced } = verdict else {
                self.warn("new client connections wait");
                freed.await;
                continue;
            };
            self.close(displaced);
            self.taken.notify_one();
            return Accepted::new(Arc::clone(self), id, shared);
        }
    }

    fn promote(&self, id: u64) {
        let excess = self.ledger.lock().promote(id);
        self.close(excess);
    }

    fn release(&self, id: u64) {
        self.ledger.lock().remove(id);
        self.freed.notify_waiters();
    }

    async fn keep_counting(self: Arc<Self>) {
        let mut counted_at = Instant::now();
        loop {
            let due = counted_at + self.ledger.lock().count_interval();
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(due) => {
                    self.recount();
                    counted_at = Instant::now();
                }
                () = self.taken.notified() => {}
            }
        }
    }

    fn recount(&self) {
        // Counted under the lock, so that connections that close meanwhile are not mistaken for files.
        let excess = self.ledger.lock().update(process::usage());
        self.close(excess);
        self.freed.notify_waiters();
    }

    fn close(&self, connections: impl IntoIterator<Item = Arc<Shared>>) {
        for connection in connections {
            connection.close();
            self.warn("closing connections");
        }
    }

    fn warn(&self, action: &str) {
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
            return;
        }
        *warned_at = Some(Instant::now());
        let ledger = self.ledger.lock();
        let (limit, files, [unidentified, metrics, clients, peers]) =
            (ledger.limit, ledger.files, ledger.counts());
        drop(ledger);
        tracing::warn!(
            action,
            limit,
            files,
            peers,
            clients,
            metrics,
            unidentified,
            "too many connections; find their source, or raise the open file limit (LimitNOFILE, ulimit -n)"
        );
    }
}
