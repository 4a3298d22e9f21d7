//! A cluster whose members are processes.

use std::net::SocketAddr;
use std::process::Command;

use super::program::{Lines, Running, keelson, port};

/// Members named `m0`, `m1` and so on; they are killed when it is dropped.
pub struct Members {
    running: Vec<(Running, Lines)>,
    flags: Vec<String>,
    /// Each member's client port and peer port.
    ports: Vec<[u16; 2]>,
    dir: tempfile::TempDir,
}

impl Members {
    /// Ports for `count` members, of which the first `founders` start a cluster with `flags`. Returns once
    /// they serve.
    pub fn found(founders: usize, count: usize, flags: &str) -> Members {
        let (ports, dir) = ((0..count).map(|_| [port(), port()]).collect(), tempfile::tempdir());
        let mut members =
            Members { running: Vec::new(), flags: Vec::new(), ports, dir: dir.expect("a directory") };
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
            self.flags.push(flags.clone());
            self.running.push(Running::begin(&mut self.command(n)));
        }
        for (_, lines) in &self.running[first..] {
            lines.find("ready to serve client requests");
        }
    }

    /// Stops a member cleanly, starts it again, and waits until it serves.
    pub fn restart(&mut self, n: usize) {
        self.running.remove(n).0.end("TERM");
        self.running.insert(n, Running::ready(&mut self.command(n)));
    }

    /// A member's process and log.
    pub fn process(&self, n: usize) -> &(Running, Lines) {
        &self.running[n]
    }

    pub fn client(&self, n: usize) -> SocketAddr {
        ([127, 0, 0, 1], self.ports[n][0]).into()
    }

    pub fn peer_url(&self, n: usize) -> String {
        format!("http://127.0.0.1:{}", self.ports[n][1])
    }

    fn command(&self, n: usize) -> Command {
        let mut command = keelson(&[
            format!("--data-dir={}", self.dir.path().join(format!("m{n}")).display()),
            format!("--listen-client-urls=http://{}", self.client(n)),
            format!("--advertise-client-urls=http://{}", self.client(n)),
            format!("--listen-peer-urls={}", self.peer_url(n)),
        ]);
        command.args(super::topology::flags()).args(self.flags[n].split_whitespace());
        command
    }
}
