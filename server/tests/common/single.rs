//! A single member in a process of its own. `hosts` has the harness for clusters.

use std::net::SocketAddr;
use std::process::Command;

use super::program::{Lines, Running, keelson, member, port};
use super::{Connection, local};

/// Dropping it kills the member, and then deletes its data.
pub struct Single {
    pub process: Running,
    /// The log, from its first line on.
    pub log: Lines,
    /// The address of the client listener.
    pub address: SocketAddr,
    command: Command,
    /// The parent of the data directory, `data`.
    pub dir: tempfile::TempDir,
}

impl Single {
    /// Starts a member with further `flags`, separated by whitespace, and waits until it serves.
    pub fn start(flags: &str) -> Single {
        Single::start_with(|command| _ = command.args(flags.split_whitespace()))
    }

    /// As [`Single::start`], with a command that `adapt` has changed.
    pub fn start_with(adapt: impl FnOnce(&mut Command)) -> Single {
        let (dir, address) = (tempfile::tempdir().expect("a directory"), local(port()));
        let mut command = keelson(&member(dir.path(), address.port(), port()));
        adapt(&mut command);
        let (process, log) = Running::ready(&mut command);
        Single { process, log, address, command, dir }
    }

    /// Stops the member cleanly, and starts it again.
    pub fn restart(mut self) -> Single {
        self.process.end("TERM");
        let (process, log) = Running::ready(&mut self.command);
        Single { process, log, ..self }
    }

    pub async fn connect(&self) -> Connection {
        Connection::new(self.address).await
    }
}
