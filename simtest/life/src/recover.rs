//! `keelson recover` after the loss of a quorum, a set or the site, and the checks of its promises.
//!
//! It keeps every revision that the survivors have served, the groups and the cluster version. No watch or
//! session lasts across it, and backups go on to the same location. A run that is killed can be repeated.
//! It may follow a first [attempt](super::attempt), or give way to a restore before it has a backup.
//!
//! It must refuse while the old quorum serves. A backup of the old members that return must be stale, and no
//! time may select it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::Rng;
use testbed::{Signal, path_flag};

use super::checks::{self, MEMBER_BOUND};
use super::history::names::Listing;
use super::history::record::Finding;
use super::loss::{Loss, Remedy};
use super::plan::{Step, pick};
use super::renames::{Direction, RenameTrap};
use super::run::Life;
use super::tools::{number_after, unexpected};
use super::{Result, disk, kept, setup_failed};

/// A recovery renames about this many files into the data directory, from its commit to the new identity, and
/// at least as many out of it.
const RENAMES: u32 = 8;

/// The state beside keys and users that a recovery keeps.
#[derive(Debug)]
struct Metadata {
    leases: Vec<String>,
    /// The raft groups beside the home group.
    groups: BTreeSet<u64>,
    cluster_version: i64,
}

impl Life {
    pub(super) async fn recover(&mut self, step: Step) -> Result {
        let fault = self.faults.take_planned();
        if self.backup.is_none() {
            self.back_up().await?;
        }
        // Whether there is a first attempt, and whether a client uses it.
        let attempt = pick(&mut self.random, &[None, None, Some(false), Some(true), Some(true)]);
        let bump = pick(&mut self.random, &[None, None, Some(100_000)]).filter(|_| attempt != Some(true));
        self.report("step", format!("{step:?}: bump {bump:?}"));
        let metadata = self.metadata().await?;
        let loss = if step == Step::LoseSite {
            self.lose_site().await?
        } else {
            self.lose_quorum(Remedy::Recover).await?
        };
        let survivor = loss.survivors[0];
        let attempted = match attempt {
            Some(is_used) => self.attempt_and_undo(&loss, is_used).await?,
            None => None,
        };
        let least_default = clock_revision();
        let printed = self.run_recover(&loss, bump).await?;

        self.faults.plan(fault);
        self.cluster.member(survivor).set = 0;
        self.cluster.start(survivor)?;
        self.occasion().await?;
        let listing = checks::first_list(&mut self.cluster, survivor).await?;
        let highest = self.workload.highest_seen();
        self.check_kept_keys(&loss, printed, bump.unwrap_or((least_default - printed.0).max(1)), &listing)?;
        if let Some(seen) = attempted.filter(|seen| seen + 1 >= listing.0) {
            return Err(Finding::new(
                "revisions",
                format!("{} is served, after an attempt reached {seen}", listing.0),
            ));
        }
        let resumed = [1, loss.served, loss.served + 1, highest + 1, listing.0 - 1];
        for from in resumed.into_iter().chain(attempted.map(|seen| seen + 1)) {
            checks::watch_is_compacted(&mut self.cluster, survivor, from, listing.0).await?;
        }
        let before = self.begin_history(survivor, listing, true).await?;
        self.settle().await?;
        self.check_metadata(&metadata).await?;
        self.settle().await?;

        // The backup of a used attempt would be the newest, and a bump by an amount is unknown to the clock.
        let may_restore = attempt != Some(true) && bump.is_none();
        if self.random.random() && may_restore {
            return self.restore_after_recovery(loss.members, before).await;
        }
        let output = self.back_up().await?;
        if output.contains("stale") {
            return Err(Finding::new("backup", format!("the first backup after a recovery: {output}")));
        }
        self.settle().await?;
        self.grow_after(&loss).await
    }

    /// Checks that a stopped member is not recovered while its peers serve.
    pub(super) async fn check_recover_refuses(&mut self, number: u16) -> Result {
        let command = self.recover_command(number);
        let process = self.start_offline(&command)?;
        let (succeeded, output) = self.finish("`keelson recover`", process).await?;
        if succeeded || !output.contains("other members are running") {
            return Err(Finding::new("command", format!("`keelson recover` beside a quorum: {output}")));
        }
        self.report("outcome", "RecoverRefused");
        Ok(())
    }

    pub(super) fn recover_command(&mut self, number: u16) -> Vec<String> {
        self.cluster.member(number).has_force_flag = false;
        [vec!["recover".to_owned()], self.cluster.flags(number)].concat()
    }

    /// The flags for the directories of the other sets' survivors.
    pub(super) fn other_sets(&self, loss: &Loss) -> Vec<String> {
        let others = loss.survivors[1..].iter().map(|number| &self.cluster.abandoned[number].data);
        others.map(|directory| path_flag("data-dir", directory)).collect()
    }

    /// Runs the command to its end, perhaps after killed runs. Returns the last kept revision and the new one
    /// as printed.
    async fn run_recover(&mut self, loss: &Loss, bump: Option<i64>) -> Result<(i64, i64)> {
        let store = self.cluster.store_directory(loss.survivors[0]);
        let mut command = [self.recover_command(loss.survivors[0]), self.other_sets(loss)].concat();
        command.extend(bump.map(|bump| format!("--bump-revision={bump}")));

        let (kills, before) = (pick(&mut self.random, &[0, 0, 1, 2]), old_stores(&store));
        for _ in 0..kills {
            self.kill_midway(&command, &store).await?;
        }
        let output = self.offline(&command).await?;
        let after = old_stores(&store);
        if after.len() != before.len() + 1 {
            return Err(Finding::new("command", format!("the old stores {before:?} became {after:?}")));
        }
        if self.random.random() {
            after.iter().try_for_each(|directory| disk::remove(directory))?;
        }
        if kills > 0 && output.contains("already recovered") {
            self.report("outcome", "AlreadyRecovered");
        }
        Ok((number_after(&output, "last write: revision ")?, number_after(&output, "new revision: ")?))
    }

    /// Kills the command after a few changes of the files in `store`, which a timer would mostly miss, or right
    /// after one of its renames.
    async fn kill_midway(&mut self, command: &[String], store: &Path) -> Result {
        let direction = pick(
            &mut self.random,
            &[None, Some(Direction::OutOf), Some(Direction::Into), Some(Direction::Into)],
        );
        let count = self.random.random_range(1..=if direction.is_some() { RENAMES } else { 3 });
        let (mut changes, mut last) = (count, disk::entries(store));
        let mut process = self.start_offline(command)?;
        let trap = direction.map(|direction| RenameTrap::set(store, direction, process.pid())).transpose();
        let mut trap = trap.map_err(|error| setup_failed("inotify", error))?;
        let changed = async {
            while changes > 0 && process.exit_status().is_none() {
                process.signal(Signal::CONT);
                tokio::time::sleep(Duration::from_millis(1)).await;
                let now = disk::entries(store);
                changes -= u32::from(trap.as_mut().map_or(now != last, RenameTrap::has_sprung));
                last = now;
            }
        };
        self.cluster.wait("`keelson recover` makes progress", MEMBER_BOUND, changed).await?;
        let place = direction.map_or_else(String::new, |direction| format!("AtRename{direction:?}"));
        match process.exit_status() {
            None => self.report("outcome", format!("RecoverKilled{place}: after {count}")),
            Some(status) if status.success() => {}
            Some(_) => {
                let detail = format!("`keelson recover` failed: {}", process.read_output());
                return Err(Finding::new("command", detail));
            }
        }
        Ok(())
    }

    /// Checks the revision and the keys of the recovered member, and the history that led to them.
    fn check_kept_keys(
        &self,
        loss: &Loss,
        (last, new): (i64, i64),
        bump: i64,
        (revision, rows): &Listing,
    ) -> Result {
        if last < loss.served {
            let detail = format!("revision {last} is kept, the survivors had served {}", loss.served);
            return Err(Finding::new("lost", detail));
        }
        if *revision != new || new < last + bump {
            let detail = format!("{revision} is served, after {last} was bumped by {bump} to {new}");
            return Err(Finding::new("revisions", detail));
        }
        // A cluster that went on without the survivor may have replaced the end of the survivor's log.
        self.workload.rewind(if loss.stranger.is_none() { last } else { loss.served });
        let history = checks::history(&self.workload);
        kept::check(&history, &self.workload.recorder.calls(), last, rows).map_or(Ok(()), Err)?;
        self.workload.rewind(history.head());
        checks::linearizable(&self.workload, history.head()).map(drop)
    }

    async fn metadata(&mut self) -> Result<Metadata> {
        let output = self.etcdctl(&["lease", "list"], &[]).await?;
        let (_, leases) = output.rsplit_once(" leases\n").ok_or_else(|| unexpected(&output, "leases"))?;
        let leases = leases.lines().map(String::from).collect();
        let output = self.keelson(&["sets", "--json"], &[]).await?;
        let sets = output.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        let lists = Vec::from_iter(sets.filter_map(|set| set["groups"].as_array().cloned()));
        if lists.is_empty() {
            return Err(unexpected(&output, "groups"));
        }
        let groups = lists.iter().flatten().filter_map(serde_json::Value::as_u64).collect();
        let cluster_version = number_after(&self.keelson(&["versions"], &[]).await?, "Cluster version: ")?;
        Ok(Metadata { leases, groups, cluster_version })
    }

    async fn check_metadata(&mut self, before: &Metadata) -> Result {
        let now = self.metadata().await?;
        // Without a hold, the version may still have been rising after an upgrade.
        let versions = before.cluster_version..=self.cluster.software.hold.map_or(i64::MAX, i64::from);
        if now.leases == before.leases
            && now.groups == before.groups
            && versions.contains(&now.cluster_version)
        {
            return Ok(());
        }
        Err(Finding::new("lost", format!("{before:?} was recovered as {now:?}")))
    }
}

/// The least revision that the manual promises for a recovery now: 100,000 for each second since 2025.
fn clock_revision() -> i64 {
    100_000 * (jiff::Timestamp::now().as_second() - 1_735_689_600)
}

/// The subdirectories to which recoveries have moved the earlier stores.
fn old_stores(store: &Path) -> Vec<PathBuf> {
    let names = disk::entries(store).into_iter().filter(|name| name.starts_with("before-recovery-"));
    names.map(|name| store.join(name)).collect()
}
