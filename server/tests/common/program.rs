//! Runs the `keelson` binary as a child process.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Output, Stdio};

pub use testbed::{Lines, READY, Running, port};
use testbed::{Member, initial_cluster};

/// A command for the binary, with `args` and an empty environment. `HOME` is set, or the binary would look
/// up the user's, and read the AWS profile there.
pub fn keelson(args: &[String]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_keelson"));
    command.args(args).env_clear().env("HOME", "/nonexistent").stdin(Stdio::null()).stderr(Stdio::piped());
    command
}

/// Whether a command has succeeded, and its stdout followed by its stderr.
pub fn outcome(output: std::io::Result<Output>) -> (bool, String) {
    let output = output.expect("it runs");
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).expect("text"))
}

/// Runs a command that must succeed, and returns its stdout.
#[track_caller]
pub fn succeeds(command: &mut Command) -> String {
    let output = command.output().expect("it runs");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Runs a command that must fail with `want` in its stderr.
#[track_caller]
pub fn fails(command: &mut Command, want: &str) {
    let output = command.output().expect("it runs");
    let is_wanted = String::from_utf8_lossy(&output.stderr).contains(want);
    assert!(!output.status.success() && is_wanted, "{want}: {command:?}: {output:?}");
}

/// Runs a subcommand against `endpoint`. Returns its stdout if it succeeds, and else its stderr.
pub fn run_at(endpoint: SocketAddr, words: &[&str]) -> Result<String, String> {
    let output = keelson(&[]).args(words).arg(format!("--endpoints={endpoint}")).output().expect("it runs");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// The flags for a single member whose data is under `dir`.
pub fn member(dir: &Path, client: u16, peer: u16) -> Vec<String> {
    let member = Member::new("default", dir.join("data"), client, peer);
    let mut flags = member.local_flags();
    flags
        .extend([format!("--initial-advertise-peer-urls={}", member.peer_url()), initial_cluster(&[member])]);
    [flags, super::topology::flags()].concat()
}
