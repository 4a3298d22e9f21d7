//! A child process whose output goes to a log file: a server, an operator's command, or a load.
//!
//! INVARIANTS
//! * Dropping a [`Process`] kills and reaps it, so its ports and files are free afterwards.
//! * A reaped process gets no signal, since its ID may have been reused.

#![allow(clippy::disallowed_methods, reason = "logs of real programs")]

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use crate::client::{Endpoint, Failure, head_revision, tls};
use crate::clock;

/// Pause between two attempts to reach a server that is starting.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(2);
/// One attempt to read takes at most this.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// Lines of the server's log shown when it did not start.
const LOG_LINES: usize = 5;

/// A child process, which is killed on drop.
pub(crate) struct Process {
    child: Child,
    log: PathBuf,
    /// The offset in `log` of the first output that [`Process::read_output`] has not returned.
    unread: u64,
}

impl Process {
    /// Starts `program` with this client's TLS files. Appends the command line to `log`, and then the output.
    pub(crate) fn start(program: &Path, arguments: &[String], log: &Path) -> io::Result<Process> {
        let file = log_command(program, arguments, log)?;
        Process::spawn(Command::new(program).args(arguments).envs(tls::environment()), file, log)
    }

    /// Like [`Process::start`], with the TLS files as flags: `move-leader` of etcdctl 3.4 fails if any of
    /// etcdctl's variables is set.
    pub(crate) fn start_etcdctl(program: &Path, arguments: &[String], log: &Path) -> io::Result<Process> {
        let arguments = Vec::from_iter(arguments.iter().cloned().chain(tls::flags()));
        let file = log_command(program, &arguments, log)?;
        let mut command = Command::new(program);
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"ETCDCTL_"))
        {
            command.env_remove(name);
        }
        Process::spawn(command.args(arguments), file, log)
    }

    /// Starts `command` by `sh -c "exec COMMAND"`, its output appended to `log`.
    ///
    /// # Errors
    /// [`Failure::Usage`] if the log cannot be written or there is no shell.
    pub(crate) fn start_shell(command: &str, log: &Path) -> Result<Process, Failure> {
        let script = format!("exec {command}");
        open_log(log)
            .and_then(|file| Process::spawn(Command::new("sh").arg("-c").arg(script), file, log))
            .map_err(|error| Failure::Usage(format!("cannot start `{command}`: {error}")))
    }

    /// Starts this binary with this client's TLS files. Its stdout replaces `report`, and its stderr `log`.
    pub(crate) fn start_load(arguments: &[String], report: &Path, log: &Path) -> io::Result<Process> {
        let (program, stdout) = (std::env::current_exe()?, File::create(report)?);
        File::create(log)?;
        Process::spawn(Command::new(program).args(arguments).envs(tls::environment()), stdout, log)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits until the server serves a linearizable read, and returns its revision.
    ///
    /// # Errors
    /// [`Failure::Transport`] with the end of its log if it exits or does not respond within `timeout`.
    pub(crate) async fn ready(&mut self, endpoint: &Endpoint, timeout: Duration) -> Result<i64, Failure> {
        let until = clock::now() + timeout;
        let mut last = Failure::Transport("not tried".to_owned());
        while clock::now() < until {
            if let Some(end) = self.ended() {
                return Err(Failure::Transport(format!("the server exited, {end}")));
            }
            match tokio::time::timeout(ATTEMPT_TIMEOUT, head_revision(endpoint)).await {
                Ok(Ok(revision)) => return Ok(revision),
                Ok(Err(failure)) => last = failure,
                Err(_) => last = Failure::Transport("a read took too long".to_owned()),
            }
            tokio::time::sleep(ATTEMPT_PAUSE).await;
        }
        Err(Failure::Transport(format!("not ready in {} s ({last}): {}", timeout.as_secs(), self.log_end())))
    }

    /// Waits for the exit, checking at each `interval`. Has no time limit.
    pub(crate) async fn wait(&mut self, interval: Duration) -> io::Result<ExitStatus> {
        loop {
            match self.child.try_wait()? {
                Some(status) => return Ok(status),
                None => tokio::time::sleep(interval).await,
            }
        }
    }

    /// Requests a graceful shutdown with SIGTERM, and returns at once.
    pub(crate) fn stop(&mut self) {
        self.signal(libc::SIGTERM);
    }

    /// Sends SIGKILL, and waits for the exit.
    pub(crate) fn kill(&mut self) -> Result<(), Failure> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    pub(crate) fn signal(&mut self, signal: i32) {
        if self.exit_status().is_none() {
            // SAFETY: `kill` takes no pointers. The child has not been reaped, so the ID is still its own.
            unsafe { libc::kill(self.pid().cast_signed(), signal) };
        }
    }

    /// The exit status, or `None` while the process runs.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// The output since the last call.
    pub(crate) fn read_output(&mut self) -> String {
        let mut bytes = Vec::new();
        let read = File::open(&self.log).and_then(|mut file| {
            file.seek(SeekFrom::Start(self.unread))?;
            file.read_to_end(&mut bytes)
        });
        self.unread += read.unwrap_or(0) as u64;
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The exit status with the end of the log, or `None` while the process runs.
    pub(crate) fn ended(&mut self) -> Option<String> {
        let status = self.exit_status()?;
        Some(format!("{status}: {}", self.log_end()))
    }

    /// The last lines of its log, on one line.
    pub(crate) fn log_end(&self) -> String {
        let log = std::fs::read(&self.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.lines().rev().take(LOG_LINES).collect();
        lines.into_iter().rev().collect::<Vec<_>>().join(" | ")
    }

    fn spawn(command: &mut Command, stdout: File, log: &Path) -> io::Result<Process> {
        let stderr = open_log(log)?;
        let unread = stderr.metadata()?.len();
        let child = command.stdin(Stdio::null()).stdout(stdout).stderr(stderr).spawn()?;
        Ok(Process { child, log: log.to_owned(), unread })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.kill();
    }
}

fn open_log(log: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(log)
}

/// Appends a command line to `log`, and returns that file.
fn log_command(program: &Path, arguments: &[String], log: &Path) -> io::Result<File> {
    let mut file = open_log(log)?;
    writeln!(file, "$ {} {}", program.display(), arguments.join(" "))?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use tempfile::NamedTempFile;
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test(flavor = "current_thread")]
    async fn a_server_that_does_not_start_is_reported_with_its_log() {
        // The socket does not listen, so it refuses connections.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let endpoint = socket.local_addr().unwrap().to_string().parse().unwrap();
        for (command, timeout_ms, want) in [
            ("sh -c 'seq 7; exit 3'", 60_000, "exited, exit status: 3: 3 | 4 | 5 | 6 | 7"),
            ("sleep 60", 20, "not ready in 0 s"),
        ] {
            let log = NamedTempFile::new().unwrap();
            let mut server = Process::start_shell(command, log.path()).unwrap();
            let failure = server.ready(&endpoint, Duration::from_millis(timeout_ms)).await.unwrap_err();
            assert!(failure.to_string().contains(want), "{command}: {failure}");
        }
    }

    #[tokio::test(flavor = "current_thread")]
    async fn output_excludes_the_command_line_and_earlier_processes() {
        let (log, script) = (NamedTempFile::new().unwrap(), "echo out; echo error >&2");
        for _ in 0..2 {
            let arguments = ["-c", script].map(String::from);
            let mut process = Process::start(Path::new("sh"), &arguments, log.path()).unwrap();
            assert!(process.wait(ATTEMPT_PAUSE).await.unwrap().success());
            assert_eq!([process.read_output(), process.read_output()], ["out\nerror\n", ""]);
        }
        let text = std::fs::read_to_string(log.path()).unwrap();
        assert_eq!(text, format!("$ sh -c {script}\nout\nerror\n").repeat(2));
    }

    #[tokio::test(flavor = "current_thread")]
    async fn stop_sends_sigterm() {
        let mut process = Process::start_shell("sleep 60", Path::new("/dev/null")).unwrap();
        process.stop();
        assert_eq!(process.wait(ATTEMPT_PAUSE).await.unwrap().signal(), Some(libc::SIGTERM));
    }

    #[test]
    fn drop_kills_and_reaps_a_paused_process() {
        let mut process = Process::start_shell("sleep 60", Path::new("/dev/null")).unwrap();
        let entry = PathBuf::from(format!("/proc/{}", process.pid()));
        process.signal(libc::SIGSTOP);
        assert!(entry.exists());
        drop(process);
        assert!(!entry.exists());
    }
}
