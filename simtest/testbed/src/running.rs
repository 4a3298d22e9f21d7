//! A process as a test sees it: its log is a sequence of lines to wait for, and whatever fails or is late panics.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{BufRead as _, BufReader};
use std::process::{ChildStderr, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::{Process, Signal};

/// What a member logs once it serves.
pub const READY: &str = "ready to serve client requests";
/// How long a member may take to start, to log a line or to end.
const DEADLINE: Duration = Duration::from_secs(60);

/// A child process, which is killed on drop.
pub struct Running(Process);

impl Running {
    /// Starts the process and waits for its ready line. The returned log still begins at the first line.
    pub fn ready(command: &mut Command) -> (Running, Lines) {
        let (running, lines) = Running::begin(command);
        lines.unread.replace(lines.through(READY));
        (running, lines)
    }

    /// Starts the process and follows its stderr, without waiting.
    pub fn begin(command: &mut Command) -> (Running, Lines) {
        let mut running = Running::spawn(command.stderr(Stdio::piped()));
        let stderr = running.0.child.stderr.take().expect("piped");
        (running, Lines::follow(stderr))
    }

    /// Starts the process without reading its log.
    pub fn spawn(command: &mut Command) -> Running {
        Running(Process::spawn(command).expect("it runs"))
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.0.pid()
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
        self.0.signal(signal);
    }

    /// Sends `signal`, and checks that the process exits with 0.
    pub fn end(self, signal: &str) {
        self.signal(signal);
        assert_eq!(self.exit_code(), Some(0), "{signal} ends it well");
    }

    /// Waits for the process to exit. `None` if a signal killed it.
    pub fn exit_code(mut self) -> Option<i32> {
        let deadline = Instant::now() + DEADLINE;
        while self.0.exit_status().is_none() {
            assert!(Instant::now() < deadline, "the process does not exit");
            std::thread::sleep(Duration::from_millis(10));
        }
        self.0.exit_status()?.code()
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
