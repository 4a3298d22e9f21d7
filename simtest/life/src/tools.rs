//! The operator's commands: `etcdctl` and the subcommands of `keelson`. Their output goes to `commands.log`.
//!
//! A command for a running cluster is retried at one member after the other, since a fault may make it fail.
//! One that works on files must succeed at once.

use std::path::{Path, PathBuf};
use std::time::Duration;

use testbed::{Process, certificates, path_flag};
use tokio::time::Instant;

use super::checks::{self, MEMBER_BOUND};
use super::cluster::State;
use super::history::record::Finding;
use super::plan::Security;
use super::run::Life;
use super::workload::VALUE_BYTES;
use super::{Result, start_process};

/// A command succeeds within this time, with all retries.
const COMMAND_BOUND: Duration = Duration::from_secs(90);
const COMMAND_PAUSE: Duration = Duration::from_millis(700);

impl Life {
    /// Runs `etcdctl` until it succeeds or prints one of `done`, which shows that an earlier attempt took
    /// effect. Returns the output.
    pub(super) async fn etcdctl(&mut self, arguments: &[&str], done: &[&str]) -> Result<String> {
        self.retry(self.options.etcdctl.clone(), arguments, done).await
    }

    /// As [`Life::etcdctl`], for a subcommand of `keelson`.
    pub(super) async fn keelson(&mut self, arguments: &[&str], done: &[&str]) -> Result<String> {
        self.retry(self.cluster.software.binary.clone(), arguments, done).await
    }

    /// Runs a subcommand of `keelson` that needs no running member. Returns the output.
    pub(super) async fn offline(&mut self, arguments: &[String]) -> Result<String> {
        let (what, process) = (format!("`keelson {}`", arguments[0]), self.start_offline(arguments)?);
        let (succeeded, output) = self.finish(&what, process).await?;
        if succeeded { Ok(output) } else { Err(Finding::new("command", format!("{what} failed: {output}"))) }
    }

    pub(super) fn start_offline(&self, arguments: &[String]) -> Result<Process> {
        start_process(&self.cluster.software.binary, arguments, &self.cluster.directory.join("commands.log"))
    }

    /// Starts a command that connects to the given members.
    pub(super) fn start_command(
        &self,
        program: &Path,
        arguments: &[&str],
        members: &[u16],
    ) -> Result<Process> {
        self.start_logging(program, arguments, members, "commands.log")
    }

    /// As [`Life::start_command`], with its output in the file `log`.
    pub(super) fn start_logging(
        &self,
        program: &Path,
        arguments: &[&str],
        members: &[u16],
        log: &str,
    ) -> Result<Process> {
        let endpoints = Vec::from_iter(self.cluster.endpoints(members).iter().map(ToString::to_string));
        let mut line = Vec::from_iter(arguments.iter().map(|argument| (*argument).to_owned()));
        line.push(format!("--endpoints={}", endpoints.join(",")));
        line.extend(self.user.map(|user| format!("--user={user}")));
        if self.cluster.security != Security::Plain {
            let files = certificates::files(&self.cluster.directory);
            line.extend(
                ["cacert", "cert", "key"].iter().zip(&files).map(|(name, file)| path_flag(name, file)),
            );
        }
        start_process(program, &line, &self.cluster.directory.join(log))
    }

    /// Waits for the command `what`. Returns whether it succeeded, and its output.
    pub(super) async fn finish(&mut self, what: &str, mut process: Process) -> Result<(bool, String)> {
        let succeeded =
            self.cluster.wait_for_exit(&format!("{what} ends"), COMMAND_BOUND, &mut process).await?;
        Ok((succeeded, process.read_output()))
    }

    /// Writes a key, and compacts at that revision once the watcher has it. An intact majority must be up.
    pub(super) async fn compact(&mut self) -> Result {
        let endpoints = self.cluster.endpoints(&self.cluster.intact());
        self.cluster
            .wait("a put is acknowledged", MEMBER_BOUND, self.workload.put(&endpoints, 0, VALUE_BYTES))
            .await?;
        let revision = self.workload.recorder.newest_revision();
        checks::watcher_reaches(&mut self.cluster, &self.workload, revision).await?;
        let compacted = self.workload.compact(&endpoints, revision);
        self.cluster.wait("a compaction is acknowledged", MEMBER_BOUND, compacted).await
    }

    async fn retry(&mut self, program: PathBuf, arguments: &[&str], done: &[&str]) -> Result<String> {
        let (what, mut deadline) = (format!("`{}`", arguments.join(" ")), None);
        let mut attempts = 0;
        loop {
            let mut members = self.cluster.intact();
            if members.is_empty() {
                members = self.cluster.numbers();
                members.retain(|number| self.cluster.members[number].state != State::Leaving);
            }
            let process = self.start_command(&program, arguments, &[members[attempts % members.len()]])?;
            if attempts == 0 {
                self.occasion().await?;
            }
            let deadline = *deadline.get_or_insert(Instant::now() + COMMAND_BOUND);
            let (succeeded, output) = self.finish(&what, process).await?;
            if succeeded || done.iter().any(|text| output.contains(text)) {
                return Ok(output);
            }
            if Instant::now() > deadline {
                return Err(Finding::new("command", format!("{what} fails for {COMMAND_BOUND:?}: {output}")));
            }
            attempts += 1;
            self.cluster.sleep(COMMAND_PAUSE).await?;
        }
    }
}

/// The word that follows the last `marker` in a command's output.
pub(super) fn word_after<'a>(output: &'a str, marker: &str) -> Result<&'a str> {
    let word = output.rsplit_once(marker).and_then(|(_, rest)| rest.split_whitespace().next());
    word.ok_or_else(|| unexpected(output, marker))
}

/// As [`word_after`], for a number that punctuation may follow.
pub(super) fn number_after(output: &str, marker: &str) -> Result<i64> {
    let digits = word_after(output, marker)?.trim_end_matches(|letter: char| letter.is_ascii_punctuation());
    digits.parse().map_err(|_| unexpected(output, &format!("{marker}N")))
}

/// The finding for a command whose output lacks what the manual says that it prints.
pub(super) fn unexpected(output: &str, missing: &str) -> Finding {
    Finding::new("command", format!("no `{missing}` in the output: {output}"))
}
