//! Implements openraft's async runtime. It is tokio's, except that all tasks of a raft instance run on the
//! shard (per-core executor) of its group, read time from the instance's `clock`, and use the channel in `watch`.
//!
//! openraft's spawn function takes no `self`, so the shard is a task-local value: set while the instance is
//! created ([`on_shard`]), and inherited by every task that it starts. If no shard is set, a task is a plain
//! tokio task.

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;
use openraft_rt::AsyncRuntime;
use openraft_rt_tokio::TokioRuntime;
use tokio::sync::oneshot;

use super::clock::{CLOCK, RaftInstant};
use super::watch::NarrowWatch;
use crate::types::Spawner;

tokio::task_local! {
    static SHARD: Spawner;
}

/// Runs `task` in the calling task, and makes the raft instance that it creates run on `shard`, or in the
/// caller's runtime if `shard` is `None`.
pub(super) async fn on_shard<T>(shard: Option<&Spawner>, task: impl Future<Output = T>) -> T {
    match shard {
        Some(shard) => SHARD.scope(shard.clone(), task).await,
        None => task.await,
    }
}

/// An openraft runtime that spawns tasks on their group's shard.
#[derive(Debug)]
pub struct ShardRuntime(TokioRuntime);

/// The output of a task. Dropping it leaves the task running.
pub enum JoinHandle<T> {
    Tokio(tokio::task::JoinHandle<T>),
    Shard(oneshot::Receiver<Result<T, JoinError>>),
}

/// Why a task has no output.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    #[error("task panicked")]
    Panicked,
    #[error("task was cancelled")]
    Cancelled,
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            JoinHandle::Tokio(task) => task
                .poll_unpin(context)
                .map_err(|error| if error.is_panic() { JoinError::Panicked } else { JoinError::Cancelled }),
            JoinHandle::Shard(output) => {
                output.poll_unpin(context).map(|output| output.unwrap_or(Err(JoinError::Cancelled)))
            }
        }
    }
}

impl AsyncRuntime for ShardRuntime {
    type JoinError = JoinError;
    type JoinHandle<T: Send + 'static> = JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = RaftInstant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + Send> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = NarrowWatch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(task: T) -> JoinHandle<T::Output>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        // The wrappers below are then generated for each type of output, and not for each type of task.
        let task = task.boxed();
        let task = match CLOCK.try_with(Arc::clone) {
            Ok(clock) => CLOCK.scope(clock, task).left_future(),
            Err(_) => task.right_future(),
        };
        let Ok(shard) = SHARD.try_with(Spawner::clone) else { return JoinHandle::Tokio(tokio::spawn(task)) };
        let (sender, output) = oneshot::channel();
        let task = AssertUnwindSafe(SHARD.scope(shard.clone(), task)).catch_unwind();
        // The panic hook has reported a panic. The handle may have been dropped.
        shard.spawn(task.map(|result| drop(sender.send(result.map_err(|_| JoinError::Panicked)))));
        JoinHandle::Shard(output)
    }

    fn is_panic(error: &JoinError) -> bool {
        *error == JoinError::Panicked
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        tokio::time::sleep_until(deadline.due_at())
    }

    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, task: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, task)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: Self::Instant, task: F) -> Self::Timeout<R, F> {
        tokio::time::timeout_at(deadline.due_at(), task)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        ShardRuntime(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, task: F) -> T {
        self.0.block_on(task)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn tasks_inherit_their_shard_and_report_how_they_ended() {
        let spawned = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&spawned);
        let shard = Spawner::new(move |task| {
            counted.fetch_add(1, Ordering::Relaxed);
            tokio::spawn(task);
        });
        let nested = || async { ShardRuntime::spawn(async { ShardRuntime::spawn(async { 7 }).await }).await };
        for (shard, want) in [(None, 0), (Some(&shard), 2)] {
            assert_eq!(on_shard(shard, nested()).await, Ok(Ok(7)));
            assert_eq!(spawned.load(Ordering::Relaxed), want);
            let panics = async { ShardRuntime::spawn(async { panic!("intended") }).await };
            assert_eq!(on_shard(shard, panics).await, Err::<(), _>(JoinError::Panicked));
        }
        assert_eq!(on_shard(Some(&Spawner::new(drop)), nested()).await, Err(JoinError::Cancelled));
    }
}
