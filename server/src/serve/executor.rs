//! Runs the tasks of a shard where `placement` wants them: on the shard's own thread, or on that of the home shard.
//!
//! A task moves when it is next woken: its future becomes a new task of the other runtime. Its socket follows (`socket`). Its timers stay,
//! and wake it from where they are.
//!
//! INVARIANTS
//! * No two tasks of a shard run at once, not even while some have moved and others not. The shard's watch hub counts on that.
//! * After [`Executor::end`] none runs again, so none meets a timer whose runtime is gone.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::placement::Placement;

/// How long a task waits for another of its shard that still runs on the other thread.
const PATIENCE: Duration = Duration::from_millis(1);

/// See the module's text. By default it is that of a home shard, whose tasks stay in the runtime that starts them. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Executor(Option<Arc<Movable>>);

#[derive(Debug)]
struct Movable {
    placement: Arc<Placement>,
    home: Handle,
    own: Handle,
    /// Whether the shard has ended. Held while one of its tasks runs.
    has_ended: Mutex<bool>,
}

impl Executor {
    /// That of a shard with its `own` runtime.
    pub(super) fn movable(placement: Arc<Placement>, home: Handle, own: Handle) -> Self {
        Executor(Some(Arc::new(Movable { placement, home, own, has_ended: Mutex::new(false) })))
    }

    /// Starts a task of the shard.
    pub(crate) fn spawn(&self, task: BoxFuture<'static, ()>) {
        match &self.0 {
            None => drop(tokio::spawn(task)),
            Some(shard) => shard.spawn(task),
        }
    }

    /// Before the shard's own runtime ends: tasks that are left elsewhere are dropped when they are woken.
    pub(super) fn end(&self) {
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
                // Such work is not for the thread that raft needs, nor is waiting for it.
                shard.placement.spread();
                context.waker().wake_by_ref();
                return Poll::Pending;
            };
            if let Some(task) = task.as_mut().filter(|_| !*has_ended) {
                ready!(task.as_mut().poll(context));
            }
            // What it does as it is dropped is part of its turn.
            task = None;
            Poll::Ready(())
        }));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixStream;
    use tokio::sync::oneshot;
    use tokio::time::{Instant, sleep, timeout};

    use super::*;
    use crate::serve::socket::Socket;
    use crate::serve::{shard, thread};

    /// Is busy for as many milliseconds as each byte says, and answers whether it ran at `home`.
    async fn work(socket: Socket, home: Handle, is_running: Arc<AtomicBool>) {
        let mut stream = socket.into_stream().expect("open");
        while let Ok(ms) = stream.read_u8().await {
            assert!(!is_running.swap(true, Ordering::SeqCst), "two tasks of a shard run at once");
            let until = Instant::now() + Duration::from_millis(ms.into());
            while Instant::now() < until {}
            is_running.store(false, Ordering::SeqCst);
            stream.write_u8((Handle::current().id() == home.id()).into()).await.expect("open");
        }
    }

    #[tokio::test]
    async fn tasks_and_their_sockets_leave_a_busy_thread_and_come_back() {
        let (home, own) = (Handle::current(), shard::runtime().expect("a runtime"));
        let placement = Arc::new(Placement::new(vec![home.clone(), own.handle().clone()]));
        let executor = Executor::movable(placement, home.clone(), own.handle().clone());
        let (stop, stopped) = oneshot::channel::<()>();
        let thread = thread::start("own", move || own.block_on(stopped)).expect("a thread");
        let is_running = Arc::default();
        let mut clients = [(); 4].map(|()| {
            let (client, served) = UnixStream::pair().expect("a pair");
            let served = Socket::unix(served).expect("open");
            executor.spawn(Box::pin(work(served, home.clone(), Arc::clone(&is_running))));
            client
        });
        let mut until_at_home = async |wanted: u8, work_ms, pause_ms| loop {
            let mut at_home = 0;
            for client in &mut clients {
                client.write_u8(work_ms).await.expect("open");
            }
            for client in &mut clients {
                at_home += client.read_u8().await.expect("an answer");
            }
            if at_home == wanted {
                break;
            }
            sleep(Duration::from_millis(pause_ms)).await;
        };
        for _ in 0..3 {
            timeout(Duration::from_secs(60), until_at_home(0, 10, 0)).await.expect("they are spread");
            timeout(Duration::from_secs(60), until_at_home(4, 0, 50)).await.expect("they are packed");
        }
        executor.end();
        drop(stop);
        let _ = thread.join().expect("no panic");
        let _ = clients[0].write_u8(0).await;
        clients[0].read_u8().await.expect_err("its task runs no more");
    }
}
