//! The one step of the plan `--rounds`: full load on a single member, `kill -9` at a random moment, and a
//! restart.
//!
//! A kill leaves the page cache, so this shows recovery from any point of the log, and not that the disk was
//! synced. `--after-kill` can cut the power too.
//!
//! No writer runs between the kill and the checks, so the restarted member shows exactly what has survived:
//! * It has every revision that a client saw, and the round's requests are linearizable.
//! * Watches that the kill broke, from the round's start and from before it, resume and repeat the history.
//!   So does a new watch.
//! * Lists at the newest and at an older revision match the history, and one below a compaction is refused.

use std::path::Path;
use std::time::Duration;

use rand::Rng;
use tonic::Code;

use super::checks::{self, MEMBER_BOUND};
use super::history::check::{self, InDoubt};
use super::history::names::list;
use super::history::record::Finding;
use super::run::Life;
use super::watcher::Watcher;
use super::{Result, start_process};

const MEMBER: u16 = 1;
/// After the restart, a watch reaches the newest revision within this time.
const WATCH_BOUND: Duration = Duration::from_secs(30);
/// A round's second watch begins at most this many revisions before the round.
const OLD_WATCH_MAX: i64 = 5_000;
/// The longest life of a member that is killed while it starts.
const SHORT_LIFE_MS: u64 = 40;
/// This many rounds without a single write in doubt have tested nothing.
const ROUNDS_WITHOUT_DOUBT_MAX: u64 = 10;

/// What the rounds so far add up to.
#[derive(Default)]
pub(super) struct Rounds {
    count: u64,
    in_doubt: u64,
}

impl Rounds {
    /// Fails if the kills have hit no write.
    pub(super) fn check_in_doubt(&self) -> Result {
        if self.count >= ROUNDS_WITHOUT_DOUBT_MAX && self.in_doubt == 0 {
            return Err(Finding::new("tame", format!("{} kills and no write in doubt", self.count)));
        }
        Ok(())
    }
}

impl Life {
    pub(super) async fn round(&mut self) -> Result {
        self.rounds.count += 1;
        let (shortest, longest) = self.options.round.round_ms;
        let load = Duration::from_millis(self.random.random_range(shortest..=longest));
        self.report("step", format!("Round: {}, {load:?}", self.rounds.count));
        let base = self.workload.checked.borrow().head();
        let broken = self.load_and_kill(base, load).await?;
        self.start_after_kill().await?;

        let head = checks::member_serves(&mut self.cluster, &self.workload, MEMBER).await?;
        let InDoubt { applied, lost } = checks::linearizable(&self.workload, head)?;
        for watcher in broken.into_iter().chain([Watcher::new(base + 1)]) {
            checks::watch_repeats(&mut self.cluster, &self.workload, MEMBER, watcher, head, WATCH_BOUND)
                .await?;
        }
        self.check_old_lists(base, head).await?;
        self.rounds.in_doubt += applied + lost;
        self.report(
            "outcome",
            format!("Recovered: revision {head}; in doubt {applied} applied, {lost} lost"),
        );
        self.workload.checkpoint();
        self.start_writers();
        Ok(())
    }

    /// Kills the member after `load`, and ends the writers. Returns the watches that the kill has broken.
    async fn load_and_kill(&mut self, base: i64, load: Duration) -> Result<[Watcher; 2]> {
        let endpoint = self.cluster.network.endpoint(MEMBER);
        let watch_until_killed = |from| {
            let (mut watcher, endpoint) = (Watcher::new(from), endpoint.clone());
            tokio::task::spawn_local(async move {
                let _ = watcher.follow(&endpoint, i64::MAX).await;
                watcher
            })
        };
        let live = watch_until_killed(base + 1);
        self.cluster.sleep(load / 2).await?;
        // Only 0 is a multiple of 0.
        let is_due = self.rounds.count.is_multiple_of(self.options.round.compact_every);
        if is_due && base > self.workload.compacted.get() {
            self.report("step", format!("Compact: {base}"));
            let compacted = self.workload.compact(std::slice::from_ref(&endpoint), base);
            self.cluster.wait("a compaction is acknowledged", MEMBER_BOUND, compacted).await?;
        }
        let earliest = self.workload.compacted.get().max(base - OLD_WATCH_MAX);
        // `random_range` would draw more or less often, depending on the revisions and so on timing.
        let old =
            watch_until_killed(base + 1 - i64::from(self.random.random::<u32>()) % (base - earliest + 1));
        self.cluster.sleep(load / 2).await?;

        self.workload.recorder.stop.set(true);
        self.cluster.kill(MEMBER)?;
        // The writers are not aborted, since a response that was sent before the kill is a promise.
        let writers = std::mem::take(&mut self.writers);
        let ended = async {
            writers.join_all().await;
            [live.await, old.await].map(|watcher| watcher.expect("a watcher does not panic"))
        };
        self.cluster.wait("the clients notice the kill", WATCH_BOUND, ended).await
    }

    async fn start_after_kill(&mut self) -> Result {
        if self.random.random_ratio(self.options.round.kill_starting_percent, 100) {
            self.run_after_kill().await?;
            self.cluster.start(MEMBER)?;
            self.cluster.sleep(Duration::from_millis(self.random.random_range(0..SHORT_LIFE_MS))).await?;
            self.cluster.kill(MEMBER)?;
            self.report("outcome", "KilledWhileStarting");
        }
        self.run_after_kill().await?;
        self.cluster.start(MEMBER)
    }

    async fn run_after_kill(&mut self) -> Result {
        let Some(command) = self.options.round.after_kill.clone() else { return Ok(()) };
        let log = self.cluster.directory.join("commands.log");
        let process = start_process(Path::new("sh"), &["-c".to_owned(), command], &log)?;
        match self.finish("--after-kill", process).await? {
            (true, _) => Ok(()),
            (false, output) => Err(Finding::new("command", format!("--after-kill failed: {output}"))),
        }
    }

    /// Lists at a revision of the round, and below the last compaction.
    async fn check_old_lists(&mut self, base: i64, head: i64) -> Result {
        let endpoint = self.cluster.network.endpoint(MEMBER);
        let older = base + i64::from(self.random.random::<u32>()) % (head - base + 1);
        let listed =
            self.cluster.wait("a list is served", MEMBER_BOUND, list(&endpoint, older, false)).await?;
        let (_, rows) =
            listed.map_err(|status| Finding::new("rows", format!("a list at {older}: {status}")))??;
        check::listed(&checks::history(&self.workload), older, &rows).map_or(Ok(()), Err)?;

        let below = self.workload.compacted.get() - 1;
        if below == 0 {
            return Ok(());
        }
        match self.cluster.wait("a list is refused", MEMBER_BOUND, list(&endpoint, below, false)).await? {
            Err(status) if status.code() == Code::OutOfRange => Ok(()),
            other => Err(Finding::new("compacted", format!("a list at {below} returns {other:?}"))),
        }
    }
}
