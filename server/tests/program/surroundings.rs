//! The reserved ports and the bad surroundings of `common` take effect on a real member.

use std::io::ErrorKind;
use std::net::TcpStream;
use std::pin::pin;
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio::time::{Instant, timeout};

use crate::common::kv::put;
use crate::common::program::{Running, keelson, member, port};
use crate::common::scrape::Scrape;
use crate::common::single::Single;
use crate::common::surroundings::{Proxy, SlowSyncs, with_open_files};
use crate::common::{Connection, local, soon};

const DELAY: Duration = Duration::from_millis(300);
const STALL: Duration = Duration::from_secs(3600);

/// Returns how long the put took.
async fn timed_put(connection: &Connection, len: usize) -> Duration {
    let start = Instant::now();
    soon(put(connection, "k", vec![b'v'; len])).await;
    start.elapsed()
}

#[test]
fn a_port_stays_reserved_while_its_member_is_down() {
    let (dir, client) = (tempfile::tempdir().unwrap(), local(port()));
    let mut command = keelson(&member(dir.path(), client.port(), port()));
    for _ in 0..2 {
        let other = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        assert_eq!(other.bind(&client.into()).unwrap_err().kind(), ErrorKind::AddrInUse);
        assert_eq!(TcpStream::connect(client).unwrap_err().kind(), ErrorKind::ConnectionRefused);
        Running::ready(&mut command).0.end("TERM");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_proxy_delays_connections_and_bytes() {
    let member = Single::start("");
    let proxy = Proxy::to(member.address.port());
    proxy.set_connect_delay(DELAY);
    let start = Instant::now();
    let connection = Connection::new(proxy.address()).await;
    timed_put(&connection, 1).await;
    assert!(start.elapsed() >= DELAY);

    // The open connection is not affected by the connect delay.
    proxy.set_connect_delay(STALL);
    proxy.set_latency(DELAY);
    assert!(timed_put(&connection, 1).await >= 2 * DELAY);

    proxy.set_latency(STALL);
    let mut held = pin!(timed_put(&connection, 1));
    timeout(3 * DELAY, &mut held).await.expect_err("it is in flight");
    proxy.set_latency(Duration::ZERO);
    held.await;

    // With one delay after the other, the 16 or more chunks of this value would miss the deadline.
    proxy.set_latency(Duration::from_millis(1500));
    timed_put(&connection, 1_000_000).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_syncs_delay_writes_but_not_reads() {
    let syncs = SlowSyncs::new(Duration::ZERO);
    let member = Single::start_with(|command| _ = syncs.apply(command));
    let connection = member.connect().await;
    syncs.set_delay(DELAY);
    assert!(timed_put(&connection, 1).await >= DELAY);

    syncs.set_delay(STALL);
    let mut held = pin!(timed_put(&connection, 2));
    timeout(3 * DELAY, &mut held).await.expect_err("it is not synced");
    assert_eq!(connection.read("k", "").await.kvs[0].value, "v");
    syncs.set_delay(Duration::ZERO);
    held.await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_limit_on_open_files_holds_and_combines_with_slow_syncs() {
    let syncs = SlowSyncs::new(Duration::ZERO);
    let member = Single::start_with(|command| {
        *command = with_open_files(command, 400);
        syncs.apply(command);
    });
    assert_eq!(soon(Scrape::of(member.address)).await.value("process_max_fds"), 400.0);
    syncs.set_delay(DELAY);
    assert!(timed_put(&member.connect().await, 1).await >= DELAY);
}
