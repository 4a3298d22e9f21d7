//! A deduplicating work queue with retry backoff, for controllers.
//!
//! A reconciler does not handle individual events: it brings the object that a key names to its desired
//! state. So the queue holds keys, and however often a key is added before a worker has it, the worker gets
//! it once:
//!
//! ```
//! # async fn reconcile(_node: &str) -> Result<(), ()> { Ok(()) }
//! # tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
//! let queue = workqueue::Queue::new(workqueue::Limits::default());
//! queue.add("node-a");
//! queue.add("node-a");
//! # queue.shut_down();
//! while let Some(node) = queue.get().await {
//!     match reconcile(&node).await {
//!         Ok(()) => queue.forget(&node),
//!         Err(()) => queue.add_rate_limited(node),
//!     }
//!     queue.done(&node);
//! }
//! # })
//! ```
//!
//! Method names, semantics and [metrics](Metrics) follow client-go's `workqueue`, which Kubernetes'
//! controllers use.
//!
//! The crate knows nothing of what the keys name. It starts no task, and time is tokio's.
//!
//! Reading order: `items` (the state machine), `limits` (retry backoff), `metrics`, and this file, which adds
//! the waiting.
//!
//! INVARIANTS
//! * No two workers process the same key at once.
//! * A key that was added after a worker got it is handed out once more after [`Queue::done`].

mod items;
mod limits;
mod metrics;

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use items::{Items, Next};
use limits::Limiter;

pub use limits::Limits;
pub use metrics::{Histogram, Metrics, exposition};

/// Keys that need work. Share it between workers and informers in an `Arc`.
#[derive(Debug)]
pub struct Queue<T> {
    items: Mutex<Items<T>>,
    limiter: Mutex<Limiter<T>>,
    /// Every change wakes all waiters. They are few, and this way a cancelled waiter cannot swallow a
    /// wake-up.
    changed: Notify,
}

impl<T: Clone + Ord> Queue<T> {
    /// An empty queue that delays retries according to `limits`.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self {
            items: Mutex::new(Items::new()),
            limiter: Mutex::new(Limiter::new(limits, Instant::now())),
            changed: Notify::new(),
        }
    }

    /// Marks `item` as needing work. Changes nothing if it is marked already, or the queue is shutting down.
    pub fn add(&self, item: T) {
        self.change(|items, now| items.add(item, now));
    }

    /// Adds `item` once `delay` has passed.
    ///
    /// If the item is already delayed, the earlier time applies. Adding it directly in the meantime does not
    /// cancel the delayed add.
    pub fn add_after(&self, item: T, delay: Duration) {
        self.change(|items, now| items.add_after(item, delay, now));
    }

    /// Counts a failure of `item`, and adds it after the backoff that the [`Limits`] specify.
    pub fn add_rate_limited(&self, item: T) {
        let delay = self.limiter.lock().failed(&item, Instant::now());
        self.add_after(item, delay);
    }

    /// Forgets the failures of `item`: it has succeeded, or need not be tried again. [`Self::done`] is still
    /// to be called.
    pub fn forget(&self, item: &T) {
        self.limiter.lock().forget(item);
    }

    /// How often `item` has failed since it was last forgotten.
    pub fn num_requeues(&self, item: &T) -> u32 {
        self.limiter.lock().failures(item)
    }

    /// Waits for an item that needs work, and gives it to the caller alone until [`Self::done`].
    ///
    /// Returns `None` once the queue is shutting down and empty; the worker should then exit. Cancelling the
    /// call loses no item.
    pub async fn get(&self) -> Option<T> {
        loop {
            // The future receives notifications from its creation on, even before it is polled.
            let changed = self.changed.notified();
            let next = self.items.lock().next(Instant::now());
            match next {
                Next::Item(item) => return Some(item),
                Next::End => return None,
                Next::Wait(None) => changed.await,
                // Check again after a change or the timeout.
                Next::Wait(Some(until)) => _ = timeout_at(until, changed).await,
            }
        }
    }

    /// Marks `item` as processed. If it was added meanwhile, it is queued again.
    pub fn done(&self, item: &T) {
        self.change(|items, now| items.done(item, now));
    }

    /// Number of items that wait for a worker, excluding delayed ones.
    pub fn len(&self) -> usize {
        self.items.lock().len(Instant::now())
    }

    /// Whether no item waits for a worker.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Stops accepting items. Queued items are still handed out, and delayed ones are dropped.
    pub fn shut_down(&self) {
        self.change(|items, now| items.shut_down(now));
    }

    /// A snapshot of the queue's metrics.
    pub fn metrics(&self) -> Metrics {
        self.items.lock().metrics(Instant::now())
    }

    fn change(&self, change: impl FnOnce(&mut Items<T>, Instant)) {
        change(&mut self.items.lock(), Instant::now());
        self.changed.notify_waiters();
    }
}
