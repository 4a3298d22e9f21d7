//! Backups, and the procedures that replace the whole cluster by one that is restored from them.
//!
//! The manual bounds the loss. A backup has every write that was acknowledged before it began. Up to that
//! revision the new cluster must have exactly what the clients saw.

use std::path::PathBuf;

use rand::Rng;
use rand::seq::SliceRandom;

use super::plan::pick;
use super::run::Life;
use super::tools::word_after;
use super::workload::{REQUEST_TIMEOUT, Workload};
use super::{Result, checks};
use crate::launch::path_flag;
use crate::rounds::check;
use crate::rounds::record::Finding;

/// The revision bump that the manual uses for a restore, and the least default of `keelson recover`.
pub(super) const BUMP: i64 = 1_000_000_000;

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
    /// What the command adds to the revision.
    pub(super) bump: i64,
}

impl Life {
    /// Takes a backup, and returns the command's output.
    pub(super) async fn back_up(&mut self) -> Result<String> {
        self.report("step", "Backup");
        let location = self.cluster.directory.join(format!("backups-{}", self.histories));
        let revision = self.workload.recorder.newest_revision();
        let command = ["backup", &path_flag("to", &location), "--keep=2"];
        // A member without a quorum backs up possibly stale data and warns, so the backup is repeated in that
        // case.
        let mut output = self.keelson(&command, &[]).await?;
        if output.contains("quorum") {
            self.settle().await?;
            output = self.keelson(&command, &[]).await?;
        }
        self.backup = Some(Backup { location, revision });
        Ok(output)
    }

    /// Restores the newest backup as a cluster of `members`.
    pub(super) async fn restore(&mut self, members: usize) -> Result {
        let bump = pick(&mut self.random, &[0, BUMP]);
        self.report("step", format!("Restore: bump {bump}"));
        let Backup { location, revision } = self.backup.take().expect("a backup was taken");
        checks::whole_history(&mut self.cluster, &self.workload).await?;
        let mut command = vec!["restore".to_owned(), path_flag("from", &location)];
        if bump > 0 {
            command.extend([format!("--bump-revision={bump}"), "--mark-compacted".to_owned()]);
        }
        self.replace_cluster(members, Source { command, revision, bump }).await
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
            if self.random.random_ratio(1, 4) {
                self.cluster.stop(number).await?;
            } else {
                self.cluster.kill(number)?;
            }
        }
        backup
            .extend(survivors.map(|number| path_flag("from-data-dir", &self.cluster.data_directory(number))));
        self.offline(&backup).await?;
        let command = vec!["restore".to_owned(), path_flag("from", &location)];
        self.replace_cluster(6, Source { command, revision, bump: BUMP }).await
    }

    /// Replaces the cluster by one with the data of `source`, and begins a new history. The old one must have
    /// been checked.
    pub(super) async fn replace_cluster(&mut self, members: usize, source: Source) -> Result {
        self.stop_clients();
        self.start_new_cluster(members, source.command).await?;
        let (revision, rows) = checks::first_list(&mut self.cluster, 1).await?;
        if revision - source.bump < source.revision {
            let detail =
                format!("the new cluster has revision {revision}, its source had {}", source.revision);
            return Err(Finding::new("lost", detail));
        }
        check::listed(&checks::history(&self.workload), revision - source.bump, &rows).map_or(Ok(()), Err)?;
        self.workload = Workload::new(revision, rows);
        self.start_clients();
        Ok(())
    }

    /// Discards all members, runs `command` for each new one, and then starts them.
    async fn start_new_cluster(&mut self, members: usize, mut command: Vec<String>) -> Result {
        self.cluster.numbers().into_iter().try_for_each(|number| self.cluster.discard(number))?;
        (self.backup, self.histories) = (None, self.histories + 1);
        self.register_founders(members)?;
        for number in self.cluster.numbers() {
            let output = self.offline(&[command.clone(), self.cluster.flags(number)].concat()).await?;
            if command[0] == "restore" && number == 1 && members > 1 {
                command.push(format!("--at={}", word_after(&output, " --at ")?));
            }
        }
        for number in self.cluster.numbers() {
            self.cluster.start(number)?;
            self.occasion().await?;
        }
        Ok(())
    }
}
