//! A child process: a server, an operator's command, or a load.
//!
//! INVARIANTS
//! * Dropping a [`Process`] kills and reaps it, so its ports and files are free afterwards.
//! * A reaped process gets no signal, since its ID may have been reused.

use std::fmt::Display;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// Pause between two attempts to reach a server that is starting.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(2);
/// One attempt takes at most this.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// Lines of the log that an error shows.
const LOG_LINES: usize = 5;

/// A child process, which is killed on drop.
pub struct Process {
    pub(crate) child: Child,
    /// Set once `child` is reaped.
    status: Option<ExitStatus>,
    /// Empty if the process has no log file.
    log: PathBuf,
    /// The offset in `log` of the first output that [`Process::read_output`] has not returned.
    unread: u64,
}

impl Process {
    /// Starts `command` with the input and output that it has.
    pub fn spawn(command: &mut Command) -> io::Result<Process> {
        let child = command.spawn().map_err(|error| {
            io::Error::new(error.kind(), format!("cannot run `{}`: {error}", command.get_program().display()))
        })?;
        Ok(Process { child, status: None, log: PathBuf::new(), unread: 0 })
    }

    /// Starts `command`. Appends its command line to `log`, and then its output.
    pub fn start(command: &mut Command, log: &Path) -> io::Result<Process> {
        let words = std::iter::once(command.get_program()).chain(command.get_args());
        writeln!(open_log(log)?, "$ {}", Vec::from_iter(words.map(|word| word.to_string_lossy())).join(" "))?;
        Process::logged(command, log)
    }

    /// Starts a user's command line by `sh -c "exec LINE"`. Appends its output to `log`.
    pub fn start_shell(line: &str, log: &Path) -> io::Result<Process> {
        Process::logged(Command::new("sh").arg("-c").arg(format!("exec {line}")), log)
    }

    /// The process ID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Retries `probe` until it succeeds, and returns its result.
    ///
    /// # Errors
    /// With the end of the log, if the process exits or `timeout` passes.
    pub async fn ready<T, E: Display>(
        &mut self,
        timeout: Duration,
        probe: impl AsyncFn() -> Result<T, E>,
    ) -> io::Result<T> {
        let (until, mut last) = (Instant::now() + timeout, "not tried".to_owned());
        while Instant::now() < until {
            if let Some(end) = self.ended() {
                return Err(io::Error::other(format!("the server exited, {end}")));
            }
            last = match tokio::time::timeout(ATTEMPT_TIMEOUT, probe()).await {
                Ok(Ok(result)) => return Ok(result),
                Ok(Err(error)) => error.to_string(),
                Err(_) => "a request timed out".to_owned(),
            };
            tokio::time::sleep(ATTEMPT_PAUSE).await;
        }
        Err(io::Error::other(format!("not ready in {} s ({last}): {}", timeout.as_secs(), self.log_end())))
    }

    /// Waits for the exit, checking at each `interval`. Has no time limit.
    pub async fn wait(&mut self, interval: Duration) -> ExitStatus {
        loop {
            match self.exit_status() {
                Some(status) => return status,
                None => tokio::time::sleep(interval).await,
            }
        }
    }

    /// Requests a graceful shutdown with SIGTERM, and returns at once.
    pub fn stop(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGKILL, and waits for the exit.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.status = Some(self.child.wait().expect("it is a child"));
    }

    /// Sends `signal`, without waiting for its effect.
    pub fn signal(&self, signal: Signal) {
        if self.status.is_none() {
            kill_process(Pid::from_child(&self.child), signal).expect("it is not reaped");
        }
    }

    /// The exit status, or `None` while the process runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.status = self.child.try_wait().expect("it is a child");
        self.status
    }

    /// The output since the last call.
    pub fn read_output(&mut self) -> String {
        let mut bytes = Vec::new();
        let read = File::open(&self.log).and_then(|mut file| {
            file.seek(SeekFrom::Start(self.unread))?;
            file.read_to_end(&mut bytes)
        });
        self.unread += read.unwrap_or(0) as u64;
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The exit status with the end of the log, or `None` while the process runs.
    pub fn ended(&mut self) -> Option<String> {
        let status = self.exit_status()?;
        Some(format!("{status}: {}", self.log_end()))
    }

    /// The last lines of its log, on one line.
    pub fn log_end(&self) -> String {
        let log = std::fs::read(&self.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines = Vec::from_iter(log.lines());
        lines[lines.len().saturating_sub(LOG_LINES)..].join(" | ")
    }

    fn logged(command: &mut Command, log: &Path) -> io::Result<Process> {
        let file = open_log(log)?;
        let unread = file.metadata()?.len();
        let mut process =
            Process::spawn(command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file))?;
        (process.log, process.unread) = (log.to_owned(), unread);
        Ok(process)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

fn open_log(log: &Path) -> io::Result<File> {
    let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", log.display()));
    OpenOptions::new().create(true).append(true).open(log).map_err(named)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use tempfile::NamedTempFile;

    use super::*;

    #[tokio::test(flavor = "current_thread")]
    async fn a_server_that_does_not_start_is_reported_with_its_log() {
        for (command, timeout_ms, want) in [
            ("sh -c 'seq 7; exit 3'", 60_000, "exited, exit status: 3: 3 | 4 | 5 | 6 | 7"),
            ("sleep 60", 20, "not ready in 0 s"),
        ] {
            let log = NamedTempFile::new().unwrap();
            let mut server = Process::start_shell(command, log.path()).unwrap();
            let ready = server.ready(Duration::from_millis(timeout_ms), async || Err::<(), _>("refused"));
            let error = ready.await.unwrap_err();
            assert!(error.to_string().contains(want), "{command}: {error}");
        }
    }

    #[tokio::test(flavor = "current_thread")]
    async fn output_excludes_the_command_line_and_earlier_processes() {
        let (log, script) = (NamedTempFile::new().unwrap(), "echo out; echo error >&2");
        for _ in 0..2 {
            let mut process = Process::start(Command::new("sh").args(["-c", script]), log.path()).unwrap();
            assert!(process.wait(ATTEMPT_PAUSE).await.success());
            assert_eq!([process.read_output(), process.read_output()], ["out\nerror\n", ""]);
        }
        let text = std::fs::read_to_string(log.path()).unwrap();
        assert_eq!(text, format!("$ sh -c {script}\nout\nerror\n").repeat(2));
    }

    #[tokio::test(flavor = "current_thread")]
    async fn stop_sends_sigterm() {
        let mut process = Process::start_shell("sleep 60", Path::new("/dev/null")).unwrap();
        process.stop();
        assert_eq!(process.wait(ATTEMPT_PAUSE).await.signal(), Some(libc::SIGTERM));
    }

    #[test]
    fn drop_kills_and_reaps_a_paused_process() {
        let process = Process::start_shell("sleep 60", Path::new("/dev/null")).unwrap();
        let entry = PathBuf::from(format!("/proc/{}", process.pid()));
        process.signal(Signal::STOP);
        assert!(entry.exists());
        drop(process);
        assert!(!entry.exists());
    }
}
