//! The exec provider: runs an external program to terminate a machine, with the request as JSON on stdin.
//!
//! Exit code 0 means that the machine is gone, and 3 that termination is in progress. Any other is a failure,
//! which is reported with the end of stderr.
//!
//! It runs in a process group of its own, which is killed if the program times out or the replica stops
//! leading. Children that outlive a program that exited are neither killed nor waited for.

use std::convert::Infallible;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use serde::Deserialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::timeout;

use super::Request;

/// The exit code for a termination in progress.
const UNDER_WAY: i32 = 3;

/// The program is killed after this time, and run again later.
const LASTS: Duration = Duration::from_secs(60);

/// How long standard error is still read after a failure. A leftover child may keep the pipe open
/// indefinitely.
const STDERR_GRACE: Duration = Duration::from_secs(1);

/// Number of trailing bytes of standard error that are kept.
const STDERR_BYTES_MAX: usize = 800;

/// Configuration of the exec provider.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Exec {
    /// The program's path and its arguments.
    pub command: Vec<String>,
}

impl Exec {
    pub(super) async fn ask(&self, request: &Request) -> Result<bool, String> {
        let (program, arguments) = self.command.split_first().ok_or("its command is empty")?;
        let failed = |error: std::io::Error| format!("{program}: {error}");
        let mut command = Command::new(program);
        command.args(arguments).process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut leader = GroupLeader(command.spawn().map_err(failed)?);
        let mut stdin = leader.0.stdin.take().expect("it is piped");
        let mut stderr = leader.0.stderr.take().expect("it is piped");
        let mut tail = Vec::new();
        let exchange = async {
            let write = async move {
                // A program need not read its input.
                let _ = stdin.write_all(&serde_json::to_vec(request).expect("plain data")).await;
            };
            tokio::join!(write, read_tail(&mut stderr, &mut tail));
            std::future::pending::<Infallible>().await
        };
        let status = tokio::select! {
            biased;
            status = timeout(LASTS, leader.0.wait()) => status.ok().transpose().map_err(failed)?,
            never = exchange => match never {},
        };
        drop(leader);
        let outcome = match status.map(|status| (status.code(), status)) {
            Some((Some(0), _)) => return Ok(true),
            Some((Some(UNDER_WAY), _)) => return Ok(false),
            Some((_, status)) => format!("failed ({status})"),
            None => format!("was killed after {} s", LASTS.as_secs()),
        };
        let _ = timeout(STDERR_GRACE, read_tail(&mut stderr, &mut tail)).await;
        Err(format!("{program} {outcome}: {}", String::from_utf8_lossy(&tail).trim()))
    }
}

/// Kills its process group if it is dropped before it has exited.
struct GroupLeader(Child);

impl Drop for GroupLeader {
    fn drop(&mut self) {
        // There is an ID only until the process is reaped, so it cannot have been reused.
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // Fails only if the group is gone, or belongs to another user.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Reads to the end of the stream, and keeps the last bytes. Can be cancelled and resumed.
async fn read_tail(stderr: &mut ChildStderr, tail: &mut Vec<u8>) {
    let mut buffer = vec![0; 8192];
    while let Ok(len @ 1..) = stderr.read(&mut buffer).await {
        tail.extend_from_slice(&buffer[..len]);
        tail.drain(..tail.len().saturating_sub(STDERR_BYTES_MAX));
    }
}
