//! A cluster whose members are processes.

use std::net::SocketAddr;

use super::program::{Lines, Running, keelson, port};

/// Members named `m0`, `m1` and so on; they are killed when it is dropped.
pub struct Members {
    running: Vec<(Running, Lines)>,
    /// For clients and for peers.
    ports: Vec<[u16; 2]>,
    dir: tempfile::TempDir,
}

impl Members {
    /// Ports for `count` members, of which the first `founders` start a cluster with `flags`. Returns once they serve.
    pub fn found(founders: usize, count: usize, flags: &str) -> Members {
        let (ports, dir) = ((0..count).map(|_| [port(), port()]).collect(), tempfile::tempdir());
        let mut members = Members { running: Vec::new(), ports, dir: dir.expect("a directory") };
        let cluster: Vec<_> = (0..founders).map(|n| format!("m{n}={}", members.peer_url(n))).collect();
        let own = |n| format!("--name=m{n} --initial-advertise-peer-urls={}", members.peer_url(n));
        let flags: Vec<_> = (0..founders)
            .map(|n| format!("{} --initial-cluster={} {flags}", own(n), cluster.join(",")))
            .collect();
        members.start(&flags);
        members
    }

    /// Starts the next members, one for each line of flags, and waits until they serve.
    pub fn start(&mut self, flags: &[String]) {
        let first = self.running.len();
        for (n, flags) in (first..).zip(flags) {
            let mut command = keelson(&[
                format!("--data-dir={}", self.dir.path().join(format!("m{n}")).display()),
                format!("--listen-client-urls=http://{}", self.client(n)),
                format!("--advertise-client-urls=http://{}", self.client(n)),
                format!("--listen-peer-urls={}", self.peer_url(n)),
            ]);
            self.running.push(Running::begin(command.args(flags.split_whitespace())));
        }
        for (_, lines) in &self.running[first..] {
            lines.find("ready to serve client requests");
        }
    }

    pub fn client(&self, n: usize) -> SocketAddr {
        ([127, 0, 0, 1], self.ports[n][0]).into()
    }

    pub fn peer_url(&self, n: usize) -> String {
        format!("http://127.0.0.1:{}", self.ports[n][1])
    }
}
