//! A TCP proxy in front of a member's peer port, which delays both directions. Unlike netem, it needs no
//! privilege or kernel module.

#![allow(clippy::disallowed_methods, reason = "a load tool runs in real time")]

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::os::fd::AsFd as _;
use std::time::Duration;

use tokio::net::TcpListener;

use super::delay_line;

const READ_BYTES: usize = 64 * 1024;

/// Forwards the connections of `listener` to a loopback port, until it is dropped. Each lasts until one of
/// its ends closes.
pub(crate) async fn serve(
    listener: TcpListener,
    port: u16,
    round_trip: impl Fn() -> Duration + Clone + Send + 'static,
) {
    let error = loop {
        match listener
            .accept()
            .await
            .and_then(|(near, _)| connect(&near.into_std()?, port, round_trip.clone()))
        {
            // A member that is down rejects connections, and its peers retry.
            Err(error)
                if !matches!(
                    error.kind(),
                    io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset
                ) =>
            {
                break error;
            }
            _ => {}
        }
    };
    eprintln!("  the proxy for port {port} has failed: {error}");
}

fn connect(
    near: &TcpStream,
    port: u16,
    round_trip: impl Fn() -> Duration + Clone + Send + 'static,
) -> io::Result<()> {
    near.set_nonblocking(false)?;
    let far = &TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    for (from, to) in [(near, far), (far, near)] {
        to.set_nodelay(true)?;
        let (from, to, round_trip) = (from.try_clone()?, to.try_clone()?, round_trip.clone());
        std::thread::Builder::new()
            .name("proxy".to_owned())
            .spawn(move || forward(&from, &to, || round_trip() / 2))?;
    }
    Ok(())
}

fn forward(mut from: &TcpStream, mut to: &TcpStream, delay: impl Fn() -> Duration) {
    let (source, mut buffer) = (TcpStream::as_fd(from), vec![0; READ_BYTES]);
    let read = || from.read(&mut buffer).map(|count| (count > 0).then(|| buffer[..count].to_vec()));
    let ended = delay_line::run(source, delay, read, |bytes| to.write_all(&bytes));
    // The other end may be closed already.
    let _ = to.shutdown(if ended.is_ok() { Shutdown::Write } else { Shutdown::Both });
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::clock;

    #[tokio::test]
    async fn an_echo_arrives_intact_and_no_sooner_than_a_round_trip() {
        let bind = async || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let (front, back, round_trip) = (bind().await, bind().await, Duration::from_millis(40));
        let mut client = tokio::net::TcpStream::connect(front.local_addr().unwrap()).await.unwrap();
        tokio::spawn(serve(front, back.local_addr().unwrap().port(), move || round_trip));
        let mut server = back.accept().await.unwrap().0;
        let (sent, began) = (Vec::from_iter((0..=250).cycle().take(3 * READ_BYTES)), clock::now());
        let (mut received, mut echoed) = (Vec::new(), Vec::new());
        client.write_all(&sent).await.unwrap();
        client.shutdown().await.unwrap();
        server.read_to_end(&mut received).await.unwrap();
        server.write_all(&received).await.unwrap();
        drop(server);
        client.read_to_end(&mut echoed).await.unwrap();
        assert!(echoed == sent && clock::now() - began >= round_trip);
    }
}
