//! Runs the `keelson` binary as a child process.

#![allow(clippy::disallowed_methods, reason = "the real program, seen from outside")]

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, ChildStderr, Command, Output, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

pub use super::ports::port;

/// What a member logs once it serves.
pub const READY: &str = "ready to serve client requests";
/// How long a member may take to start, to log a line or to end.
const DEADLINE: Duration = Duration::from_secs(60);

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
    [
        format!("--data-dir={}", dir.join("data").display()),
        format!("--listen-client-urls=http://127.0.0.1:{client}"),
        format!("--advertise-client-urls=http://127.0.0.1:{client}"),
        format!("--listen-peer-urls=http://127.0.0.1:{peer}"),
        format!("--initial-advertise-peer-urls=http://127.0.0.1:{peer}"),
        format!("--initial-cluster=default=http://127.0.0.1:{peer}"),
    ]
    .into_iter()
    .chain(super::topology::flags())
    .collect()
}

/// A child process, which is killed on drop.
pub struct Running(Child);

impl Running {
    /// Starts the process and waits for its ready line. The returned log still begins at the first line.
    pub fn ready(command: &mut Command) -> (Running, Lines) {
        let (running, lines) = Running::begin(command);
        lines.unread.replace(lines.through(READY));
        (running, lines)
    }

    /// Starts the process and follows its log, without waiting.
    pub fn begin(command: &mut Command) -> (Running, Lines) {
        let mut running = Running::spawn(command);
        let stderr = running.0.stderr.take().expect("piped");
        (running, Lines::follow(stderr))
    }

    /// Starts the process without reading its log.
    pub fn spawn(command: &mut Command) -> Running {
        Running(command.spawn().expect("it runs"))
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// Sends `signal`, without waiting for its effect.
    pub fn signal(&self, signal: &str) {
        let signal = match signal {
            "ALRM" => Signal::ALARM,
            "CONT" => Signal::CONT,
            "HUP" => Signal::HUP,
            "INT" => Signal::INT,
            "KILL" => Signal::KILL,
            "STOP" => Signal::STOP,
            "TERM" => Signal::TERM,
            "USR1" => Signal::USR1,
            "USR2" => Signal::USR2,
            "XCPU" => Signal::XCPU,
            other => panic!("unknown signal {other}"),
        };
        kill_process(Pid::from_child(&self.0), signal).expect("the process exists");
    }

    /// Sends `signal`, and checks that the process exits with 0.
    pub fn end(self, signal: &str) {
        self.signal(signal);
        assert_eq!(self.exit_code(), Some(0), "{signal} ends it well");
    }

    /// Waits for the process to exit. `None` if a signal killed it.
    pub fn exit_code(mut self) -> Option<i32> {
        let deadline = Instant::now() + DEADLINE;
        while self.0.try_wait().expect("its state").is_none() {
            assert!(Instant::now() < deadline, "the process does not exit");
            std::thread::sleep(Duration::from_millis(10));
        }
        self.0.wait().expect("it ends").code()
    }
}

/// The log lines of a child process.
pub struct Lines {
    /// Lines taken from `coming`, but not yet given to the test.
    unread: RefCell<VecDeque<String>>,
    coming: mpsc::Receiver<String>,
}

impl Lines {
    /// Drains `stderr` on a thread, so that the process never blocks on a full pipe.
    fn follow(stderr: ChildStderr) -> Lines {
        let (told, coming) = mpsc::channel();
        let read = move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                let _ = told.send(line);
            }
        };
        std::thread::Builder::new().spawn(read).expect("a thread");
        Lines { unread: RefCell::default(), coming }
    }

    /// Waits for the next line that has `part` in it; skips those before.
    pub fn find(&self, part: &str) -> String {
        self.through(part).pop_back().expect("the line that was found")
    }

    /// Waits for the log to end, and returns all unread lines.
    pub fn rest(self) -> Vec<String> {
        let deadline = Instant::now() + DEADLINE;
        let lines = std::iter::from_fn(|| self.next(deadline).ok()).collect();
        assert!(Instant::now() < deadline, "it does not end: {lines:#?}");
        lines
    }

    /// The lines up to and including the next that has `part` in it.
    fn through(&self, part: &str) -> VecDeque<String> {
        let (deadline, mut lines) = (Instant::now() + DEADLINE, VecDeque::<String>::new());
        while !lines.back().is_some_and(|line| line.contains(part)) {
            let line = self
                .next(deadline)
                .unwrap_or_else(|error| panic!("no line with {part}: {error}: {lines:#?}"));
            lines.push_back(line);
        }
        lines
    }

    fn next(&self, deadline: Instant) -> Result<String, mpsc::RecvTimeoutError> {
        let unread = self.unread.borrow_mut().pop_front();
        unread
            .map_or_else(|| self.coming.recv_timeout(deadline.saturating_duration_since(Instant::now())), Ok)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
