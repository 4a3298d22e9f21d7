//! Tasks and their sockets move between threads together.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::socket::Socket;
use crate::runtime::executor::Executor;
use crate::runtime::placement::Placement;
use crate::runtime::{shard_threads, thread};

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
    let (home, own) = (Handle::current(), shard_threads::runtime().expect("a runtime"));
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
