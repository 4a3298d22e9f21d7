//! Runs the tasks of one shard (a subset of the client connections). `placement` selects the thread: either
//! the shard's own, or that of shard 0, the home shard. Each thread has its own tokio runtime.
//!
//! After the placement changes, a task moves when it is next woken: its future is spawned on the other
//! runtime. Its socket registers with the new runtime (see `stream`). Its timers stay with the old runtime,
//! and still wake the task.
//!
//! INVARIANTS
//! * No two tasks of an executor run at once, not even while some have moved and others not. The tasks of a
//!   raft group rely on this, and so does the shard's watch hub, which passes events to watchers.
//! * After [`Executor::end`] no task is polled again, so none polls a timer whose runtime has shut down.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::placement::Placement;

/// How long a task waits for the shard's lock while another thread polls a task of the same shard. On
/// timeout, the shards move to their own threads.
const PATIENCE: Duration = Duration::from_millis(1);

/// Spawns the tasks of one shard. The default is the home shard's executor, whose tasks stay in the runtime
/// that spawns them. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Executor(Option<Arc<Movable>>);

#[derive(Debug)]
struct Movable {
    placement: Arc<Placement>,
    home: Handle,
    own: Handle,
    /// Whether the shard has ended. Held while one of its tasks runs.
    has_ended: Mutex<bool>,
}

impl Executor {
    /// Creates an executor whose tasks run on the `home` runtime or the shard's `own` runtime, as `placement`
    /// decides.
    pub fn movable(placement: Arc<Placement>, home: Handle, own: Handle) -> Self {
        Executor(Some(Arc::new(Movable { placement, home, own, has_ended: Mutex::new(false) })))
    }

    /// Starts a task of the shard.
    pub fn spawn(&self, task: BoxFuture<'static, ()>) {
        match &self.0 {
            None => drop(tokio::spawn(task)),
            Some(shard) => shard.spawn(task),
        }
    }

    /// Stops polling the shard's tasks. Call it before the shard's own runtime shuts down; tasks on the other
    /// runtime are dropped when woken.
    pub fn end(&self) {
        if let Some(shard) = &self.0 {
            *shard.has_ended.lock() = true;
        }
    }
}

impl Movable {
    fn spawn(self: &Arc<Self>, task: BoxFuture<'static, ()>) {
        let (shard, is_spread, mut task) = (Arc::clone(self), self.placement.is_spread(), Some(task));
        let runtime = if is_spread { &self.own } else { &self.home };
        runtime.spawn(poll_fn(move |context| {
            if let Some(task) = task.take_if(|_| shard.placement.is_spread() != is_spread) {
                shard.spawn(task);
                return Poll::Ready(());
            }
            let Some(has_ended) = shard.has_ended.try_lock_for(PATIENCE) else {
                // A task this slow must not run on raft's thread, nor make that thread wait.
                shard.placement.spread();
                context.waker().wake_by_ref();
                return Poll::Pending;
            };
            if let Some(task) = task.as_mut().filter(|_| !*has_ended) {
                ready!(task.as_mut().poll(context));
            }
            // Drop the task under the lock: its destructors must not run concurrently with other tasks
            // either.
            task = None;
            Poll::Ready(())
        }));
    }
}
