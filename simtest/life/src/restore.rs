//! Backups, and the procedures that replace the whole cluster by one that is restored from them.
//!
//! The manual bounds the loss. A backup has every write that was acknowledged before it began. Up to that
//! revision the new cluster must have exactly what the clients saw.
//!
//! No watch may resume across a restore with the default bump. No session may outlive any bump: the key of
//! the lease stands for a lock, which stays taken until its holder has learnt of that.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use jiff::Timestamp;
use rand::Rng;
use rand::seq::SliceRandom;
use testbed::path_flag;

use super::checks::MEMBER_BOUND;
use super::history::check;
use super::history::names::Listing;
use super::history::record::Finding;
use super::plan::pick;
use super::run::Life;
use super::tools::{number_after, unexpected, word_after};
use super::workload::{REQUEST_TIMEOUT, Workload, renewed};
use super::{Result, checks, disk};

pub(super) struct Backup {
    pub(super) location: PathBuf,
    /// The backup contains at least this revision.
    pub(super) revision: i64,
}

/// Where the data of a new cluster comes from.
pub(super) struct Source {
    /// The subcommand that writes a data directory, without the member's flags.
    pub(super) command: Vec<String>,
    /// The data has at least this revision of the current history.
    pub(super) revision: i64,
    /// What the command adds to the revision; `None` for the default, which follows the clock.
    pub(super) bump: Option<i64>,
}

impl Source {
    /// The data that `subcommand` reads `from` a file or directory.
    pub(super) fn new(subcommand: &str, from: &Path, revision: i64, bump: Option<i64>) -> Source {
        let mut command = vec![subcommand.to_owned(), path_flag("from", from)];
        if let Some(bump) = bump {
            command.extend([format!("--bump-revision={bump}"), format!("--mark-compacted={}", bump > 0)]);
        }
        Source { command, revision, bump }
    }
}

impl Life {
    /// Takes a backup, and returns the command's output.
    pub(super) async fn back_up(&mut self) -> Result<String> {
        self.report("step", "Backup");
        let location = self.cluster.directory.join(format!("backups-{}", self.histories));
        let revision = self.workload.recorder.newest_revision();
        let command = ["backup", &path_flag("to", &location), "--keep=2"];
        let output = self.keelson(&command, &[]).await?;
        self.backup = Some(Backup { location, revision });
        Ok(output)
    }

    /// Restores the follower's location, or else the newest backup, as a cluster of `members`.
    pub(super) async fn restore(&mut self, members: usize) -> Result {
        let bump = pick(&mut self.random, &[Some(0), None, None]);
        self.report("step", format!("Restore: bump {bump:?}"));
        checks::whole_history(&mut self.cluster, &self.workload).await?;
        let source = match self.end_follower().await? {
            Some(location) => {
                Source::new("restore", &location, self.workload.recorder.newest_revision(), bump)
            }
            None => self.last_backup(bump),
        };
        self.replace_cluster(members, source).await
    }

    /// Replaces a recovered cluster that has no backup by the last backup of the one before, whose clients were
    /// `before`.
    pub(super) async fn restore_after_recovery(&mut self, members: usize, before: Rc<Workload>) -> Result {
        self.report("step", "RestoreAfterRecover");
        checks::whole_history(&mut self.cluster, &self.workload).await?;
        self.stop_clients();
        self.cluster.abandoned.clear();
        let seen = std::mem::replace(&mut self.workload, before).highest_seen();
        let source = self.last_backup(None);
        self.replace_cluster_above(members, source, seen).await
    }

    /// Restores `time`, at which the cluster that a recovery has replaced was writing. The result must be of the
    /// recovered cluster, which had reached `revision` by then.
    pub(super) async fn check_restore_by_time(&mut self, time: Timestamp, revision: i64) -> Result {
        self.report("step", "RestoreByTime");
        self.back_up().await?;
        let location = &self.backup.as_ref().expect("it was just taken").location;
        let target = self.cluster.directory.join("restored-by-time");
        let command = [
            "restore".to_owned(),
            path_flag("from", location),
            format!("--at={time}"),
            path_flag("data-dir", &target),
        ];
        let process = self.start_offline(&command)?;
        match self.finish("`keelson restore`", process).await? {
            (true, output)
                if number_after(&output, "up to revision ")? >= revision && !output.contains('@') =>
            {
                self.report("outcome", "TimeOfRecoveredCluster");
                disk::remove(&target)
            }
            // A compaction or a purged log may hide that time.
            (false, output) if output.contains("no backup covers") || output.contains("may lack writes") => {
                Ok(())
            }
            (_, output) => {
                Err(Finding::new("backup", format!("{time} is after revision {revision}: {output}")))
            }
        }
    }

    fn last_backup(&mut self, bump: Option<i64>) -> Source {
        let Backup { location, revision } = self.backup.take().expect("a backup was taken");
        Source::new("restore", &location, revision, bump)
    }

    /// Loses the majority of a set, backs up one data directory of each set, and restores that. The writers
    /// stop first: several sets are restored without history, so a write that the watcher has missed could
    /// not be checked.
    pub(super) async fn restore_after_lost_set(&mut self) -> Result {
        let mut sets = [0, self.cluster.second_set().expect("there are two sets")];
        sets.shuffle(&mut self.random);
        self.report("step", format!("RestoreAfterLostSet: {}", sets[0]));
        let survivors = sets.map(|set| pick(&mut self.random, &self.cluster.in_set(set)));
        checks::whole_history(&mut self.cluster, &self.workload).await?;
        let revision = self.workload.recorder.newest_revision();
        for number in self.cluster.in_set(sets[0]).into_iter().filter(|number| *number != survivors[0]) {
            self.cluster.discard(number)?;
        }
        self.cluster.sleep(REQUEST_TIMEOUT / 4).await?;
        self.stop_clients();

        let location = self.cluster.directory.join(format!("rescue-{}", self.histories));
        let mut backup = vec!["backup".to_owned(), path_flag("to", &location)];
        for number in self.cluster.numbers() {
            self.cluster.kill_or_stop(number, !self.random.random_ratio(1, 4)).await?;
        }
        backup
            .extend(survivors.map(|number| path_flag("from-data-dir", &self.cluster.data_directory(number))));
        self.offline(&backup).await?;
        self.replace_cluster(6, Source::new("restore", &location, revision, None)).await
    }

    /// Replaces the cluster by one with the data of `source`, and begins a new history. The old one must have
    /// been checked.
    pub(super) async fn replace_cluster(&mut self, members: usize, source: Source) -> Result {
        self.replace_cluster_above(members, source, self.workload.highest_seen()).await
    }

    /// As [`Life::replace_cluster`]. After the default bump, a client that has `seen` a revision must list again.
    async fn replace_cluster_above(&mut self, members: usize, source: Source, seen: i64) -> Result {
        self.stop_clients();
        let output = self.start_new_cluster(members, source.command).await?;
        let (revision, rows) = checks::first_list(&mut self.cluster, 1).await?;
        let unbumped = match source.bump {
            Some(bump) => revision - bump,
            None if output.contains("imported ") => number_after(&output, "up to revision ")?,
            None if output.contains("salvaged ") => number_after(&output, "roles at revision ")?,
            None => {
                let number = word_after(&output, " --at ")?.split('@').next().and_then(|it| it.parse().ok());
                number.ok_or_else(|| unexpected(&output, "--at N"))?
            }
        };
        if unbumped < source.revision {
            let detail =
                format!("the new cluster has revision {unbumped}, its source had {}", source.revision);
            return Err(Finding::new("lost", detail));
        }
        check::listed(&checks::history(&self.workload), unbumped, &rows).map_or(Ok(()), Err)?;
        if source.bump.is_none() {
            if revision <= seen + 1 {
                return Err(Finding::new(
                    "revisions",
                    format!("{revision} is served, after a client has seen {seen}"),
                ));
            }
            checks::watch_is_compacted(&mut self.cluster, 1, seen + 1, revision).await?;
        }
        self.begin_history(1, (revision, rows), source.bump != Some(0)).await.map(drop)
    }

    /// Starts new clients on the cluster that member `number` serves with `listing`, and returns the old ones.
    /// If `is_bumped`, the old session must have ended, and the clients take its lock with a new one.
    pub(super) async fn begin_history(
        &mut self,
        number: u16,
        mut listing: Listing,
        is_bumped: bool,
    ) -> Result<Rc<Workload>> {
        let endpoint = self.cluster.network.endpoint(number);
        if is_bumped {
            let ttl_seconds =
                self.cluster.wait("the lease is renewed", MEMBER_BOUND, renewed(&endpoint)).await?;
            if ttl_seconds > 0 {
                return Err(Finding::new(
                    "lease",
                    format!("a session of the old cluster is renewed for {ttl_seconds} s"),
                ));
            }
            self.report("outcome", "SessionEnded");
            let revoked = self.workload.revoke(std::slice::from_ref(&endpoint));
            self.cluster.wait("the lease is revoked", MEMBER_BOUND, revoked).await?;
            listing = checks::first_list(&mut self.cluster, number).await?;
        }
        let workload = Workload::new(self.workload.load, listing.0, &listing.1);
        let before = std::mem::replace(&mut self.workload, workload);
        if is_bumped {
            self.cluster.wait("the lease is granted", MEMBER_BOUND, self.workload.grant(&endpoint)).await?;
        }
        self.start_clients();
        Ok(before)
    }

    /// Discards all members, runs `command` for each new one, and then starts them. Returns the last output.
    async fn start_new_cluster(&mut self, members: usize, mut command: Vec<String>) -> Result<String> {
        self.kill_follower();
        self.cluster.numbers().into_iter().try_for_each(|number| self.cluster.discard(number))?;
        (self.backup, self.histories) = (None, self.histories + 1);
        self.register_founders(members)?;
        let mut output = String::new();
        for number in self.cluster.numbers() {
            output = self.offline(&[command.clone(), self.cluster.flags(number)].concat()).await?;
            if command[0] == "restore" && number == 1 && members > 1 {
                command.push(format!("--at={}", word_after(&output, " --at ")?));
            }
        }
        for number in self.cluster.numbers() {
            self.cluster.start(number)?;
            self.occasion().await?;
        }
        Ok(output)
    }
}
