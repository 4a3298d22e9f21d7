//! A first attempt at a recovery that the operator takes back, and the backups of a cluster that was replaced.
//!
//! The attempt recovers the survivor or another old member. A client may write to it, and it may be backed up.
//! The undo must leave no trace of that write, and the recovery that follows must exceed its revision.
//!
//! After a write, the undo must refuse unless it is forced.

use std::path::Path;

use testbed::path_flag;
use tokio::time::Instant;

use super::checks::MEMBER_BOUND;
use super::history::names::PREFIX;
use super::history::record::Finding;
use super::loss::Loss;
use super::plan::pick;
use super::run::Life;
use super::tools::{number_after, unexpected};
use super::workload::RETRY_PAUSE;
use super::{Result, start_process};

impl Life {
    /// Recovers a member, and undoes that. If `is_used`, returns the revision of a write in between.
    pub(super) async fn attempt_and_undo(&mut self, loss: &Loss, is_used: bool) -> Result<Option<i64>> {
        let survivor = loss.survivors[0];
        // With two sets, any other choice would need a directory of the survivor's set.
        let others = self.cluster.abandoned.keys().copied().filter(|_| loss.survivors.len() == 1);
        let number = pick(&mut self.random, &Vec::from_iter(others.take(1).chain([survivor])));
        let name = if is_used { "SecondRecovery" } else { "UndoUnused" };
        self.report("step", format!("{name}: first m{number}, then m{survivor}"));
        let command = match self.cluster.abandoned.get(&number) {
            Some(old) => [vec!["recover".to_owned()], old.flags.clone()].concat(),
            None => self.recover_command(survivor),
        };
        self.offline(&[command.clone(), self.other_sets(loss)].concat()).await?;
        let mut undo = [command.clone(), vec!["--undo".to_owned()]].concat();
        let mut seen = None;
        if is_used {
            let log = self.cluster.directory.join(format!("attempt-m{number}.log"));
            let member = start_process(&self.cluster.software.binary, &command[1..], &log)?;
            let put = ["put", &format!("{PREFIX}of-the-first-attempt"), "x", "--write-out=fields"];
            let output = self.until_success(&self.options.etcdctl.clone(), &put, &[number]).await?;
            seen = Some(number_after(&output, "\"Revision\" : ")?);
            self.back_up_members(&[number], "--keep=2").await?;
            drop(member);
            let process = self.start_offline(&undo)?;
            let (succeeded, output) = self.finish("`keelson recover --undo`", process).await?;
            if succeeded || !output.contains("keys were written") {
                return Err(Finding::new("command", format!("an undo after a write: {output}")));
            }
            undo.push("--force".to_owned());
        }
        self.offline(&undo).await.map(|_| seen)
    }

    /// Backs up members of the cluster that a recovery has replaced. The location's default must stay the
    /// recovered cluster's last backup.
    pub(super) async fn back_up_old_cluster(&mut self, old: &[u16]) -> Result {
        self.report("step", "BackupOfOldCluster");
        let output = self.back_up_members(old, "--allow-stale").await?;
        if !output.contains("is stale") {
            return Err(unexpected(&output, "is stale"));
        }
        let backup = self.backup.as_ref().expect("a recovery is followed by a backup");
        let (location, revision) = (path_flag("to", &backup.location), backup.revision);
        let output = self.offline(&["backup".to_owned(), location, "--check".to_owned()]).await?;
        if number_after(&output, " to ")? < revision {
            return Err(Finding::new(
                "backup",
                format!("the default has lost revision {revision}: {output}"),
            ));
        }
        Ok(())
    }

    /// Backs up processes that are not the life's cluster to its location. Returns the command's output.
    async fn back_up_members(&mut self, numbers: &[u16], flag: &str) -> Result<String> {
        let location = &self.backup.as_ref().expect("a recovery follows a backup").location;
        let command = ["backup", &path_flag("to", location), flag];
        self.until_success(&self.cluster.software.binary.clone(), &command, numbers).await
    }

    async fn until_success(&mut self, program: &Path, arguments: &[&str], numbers: &[u16]) -> Result<String> {
        let deadline = Instant::now() + MEMBER_BOUND;
        loop {
            self.cluster.sleep(RETRY_PAUSE * 5).await?;
            let process = self.start_command(program, arguments, numbers)?;
            match self.finish(arguments[0], process).await? {
                (true, output) => return Ok(output),
                (false, output) if Instant::now() > deadline => {
                    return Err(Finding::new("command", format!("{arguments:?} at {numbers:?}: {output}")));
                }
                (false, _) => {}
            }
        }
    }
}
