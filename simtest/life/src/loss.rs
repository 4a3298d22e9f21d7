//! The loss of a quorum under running writers, and the return of the lost members after the recovery.
//!
//! A *stranger* is a member that was added while the survivor was down, so that the survivor cannot reject it
//! by its ID. Old members return with the data that they had at the loss. If they are a quorum, they first
//! elect the stranger and write a key, which the clients report as foreign if it reaches the new cluster.

use std::time::Duration;

use rand::Rng;
use rand::seq::SliceRandom;
use tokio::time::Instant;

use super::checks::{self, MEMBER_BOUND};
use super::history::names::{PREFIX, list};
use super::history::record::Finding;
use super::plan::pick;
use super::run::Life;
use super::workload::{REQUEST_TIMEOUT, RETRY_PAUSE};
use super::{Result, disk, start_process};

/// A recovered cluster grows to this size.
const NEW_MEMBERS: usize = 3;
/// At most this many old members return.
const RETURNING_MAX: usize = 3;
/// Old members that need not exit run beside the survivor for this long: several election timeouts.
const CONTACT: Duration = Duration::from_secs(4);

/// How the operator goes on after the loss.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Remedy {
    Force,
    Recover,
}

pub(super) struct Loss {
    pub(super) remedy: Remedy,
    /// One member of each set. The first becomes the new cluster.
    pub(super) survivors: Vec<u16>,
    /// Every survivor has served this revision.
    pub(super) served: i64,
    /// The stranger's number and member ID.
    pub(super) stranger: Option<(u16, String)>,
    /// The number of voters before the loss.
    pub(super) members: usize,
}

impl Life {
    /// Loses the majority of one set under load, and stops the clients and all members. Only the first
    /// survivor remains a member. No fault may be planned.
    pub(super) async fn lose_quorum(&mut self, remedy: Remedy) -> Result<Loss> {
        let mut sets = Vec::from_iter([0].into_iter().chain(self.cluster.second_set()));
        sets.shuffle(&mut self.random);
        // The strict check rejects a new member while another is down.
        let may_add = sets.len() == 1 && !self.cluster.is_strict && self.cluster.members.len() < 5;
        let has_stranger = may_add && self.random.random();
        self.grow_to(if has_stranger { 3 } else { 2 }).await?;
        let survivors =
            Vec::from_iter(sets.iter().map(|set| pick(&mut self.random, &self.cluster.in_set(*set))));
        let mut served = Vec::new();
        for survivor in &survivors {
            served.push(checks::member_serves(&mut self.cluster, &self.workload, *survivor).await?);
        }

        self.start_burst();
        self.cluster.sleep(Duration::from_millis(self.random.random_range(20..200))).await?;
        let stranger = if has_stranger { Some(self.add_stranger(survivors[0], remedy).await?) } else { None };
        let lost = pick(&mut self.random, &sets);
        let kind = if sets.len() == 1 { "Quorum" } else { "Set" };
        self.report("loss", format!("{kind}: set {lost}, survivors {survivors:?}"));
        for number in self.cluster.in_set(lost).into_iter().filter(|number| !survivors.contains(number)) {
            self.cluster.kill(number)?;
        }
        self.cluster.sleep(Duration::from_millis(self.random.random_range(0..1000))).await?;
        for (endpoint, served) in self.cluster.endpoints(&survivors).iter().zip(&mut served) {
            if let Ok(Ok(listing)) = tokio::time::timeout(REQUEST_TIMEOUT, list(endpoint, 0, true)).await {
                *served = listing?.0.max(*served);
            }
        }

        self.stop_clients();
        let members = self.cluster.members.len();
        for number in self.cluster.numbers().into_iter().filter(|number| *number != survivors[0]) {
            self.cluster.abandon(number)?;
        }
        self.cluster.kill_or_stop(survivors[0], self.random.random()).await?;
        let served = served.into_iter().min().expect("there is a survivor");
        Ok(Loss { remedy, survivors, served, stranger, members })
    }

    /// Adds members to the survivor, which must serve. Old members may return before that, and after it.
    pub(super) async fn grow_after(&mut self, loss: &Loss) -> Result {
        let (before, after) =
            pick(&mut self.random, &[(false, false), (true, false), (false, true), (true, true)]);
        let mut returning = Vec::from_iter(self.cluster.abandoned.keys().copied());
        returning.shuffle(&mut self.random);
        returning.sort_by_key(|number| loss.stranger.as_ref().is_none_or(|(stranger, _)| stranger != number));
        returning.truncate(RETURNING_MAX);
        self.cluster.abandoned.retain(|number, _| returning.contains(number));
        if before {
            self.return_old_members(loss).await?;
        }
        if !after {
            // The new members then reuse the URLs of old ones.
            self.cluster.abandoned.clear();
        }
        self.grow_to(NEW_MEMBERS).await?;
        if after {
            self.return_old_members(loss).await?;
            self.cluster.abandoned.clear();
        }
        Ok(())
    }

    /// Kills the survivor, and then adds a voter. Returns its number and ID.
    async fn add_stranger(&mut self, survivor: u16, remedy: Remedy) -> Result<(u16, String)> {
        self.cluster.kill(survivor)?;
        if remedy == Remedy::Recover {
            self.check_recover_refuses(survivor).await?;
        }
        let stranger = self.join(0, true).await?;
        self.report("outcome", format!("StrangerAdded: m{stranger}"));
        for number in self.cluster.numbers().into_iter().filter(|number| *number != survivor) {
            checks::member_serves(&mut self.cluster, &self.workload, number).await?;
        }
        Ok((stranger, self.member_id(stranger).await?))
    }

    /// Starts the old members, mostly while the survivor restarts. The cluster must keep its history and its
    /// members.
    async fn return_old_members(&mut self, loss: &Loss) -> Result {
        let (survivor, restarts) = (loss.survivors[0], self.random.random_ratio(2, 3));
        let old = Vec::from_iter(self.cluster.abandoned.keys().copied());
        let name = if loss.remedy == Remedy::Force { "ReturnAfterForce" } else { "ReturnAfterRecover" };
        self.report("step", format!("{name}: {old:?}, restart {restarts}"));
        let fault = self.faults.take_planned();
        let members = self.member_ids().await?;
        if restarts {
            self.cluster.kill_or_stop(survivor, self.random.random()).await?;
        }
        self.start_old_members()?;
        // A time before the old cluster's write, if that is backed up, and a revision of the new cluster by then.
        let mut contested = None;
        if restarts {
            if loss.survivors.len() == 1 && 2 * old.len() > loss.members {
                let time = jiff::Timestamp::now();
                self.write_to_old_cluster(&old, loss).await?;
                if loss.remedy == Remedy::Recover {
                    self.back_up_old_cluster(&old).await?;
                    contested = self.backup.as_ref().map(|backup| (time, backup.revision));
                }
            }
            self.cluster.start(survivor)?;
        }
        self.settle().await?;

        // After a force, a stranger is rejected but keeps running, and its followers need not dial the
        // survivor.
        if loss.remedy == Remedy::Force && loss.stranger.is_some() {
            self.cluster.sleep(CONTACT).await?;
            self.running_old_members()?;
        } else {
            self.wait_for_old_members_to_exit().await?;
        }
        self.settle().await?;
        if let Some((time, revision)) = contested {
            self.check_restore_by_time(time, revision).await?;
        }
        let now = self.member_ids().await?;
        if now != members {
            return Err(Finding::new(
                "members",
                format!("{members:?} became {now:?} as old members returned"),
            ));
        }
        self.faults.plan(fault);
        Ok(())
    }

    /// Starts each old member on its data as of the loss, so that it has not heard of its removal.
    fn start_old_members(&mut self) -> Result {
        self.cluster.abandoned.values_mut().for_each(|old| old.member.process = None);
        for (number, old) in &mut self.cluster.abandoned {
            let saved = old.data.with_extension("at-loss");
            if saved.exists() {
                disk::remove(&old.data)?;
                disk::copy(&saved, &old.data)?;
            } else {
                disk::copy(&old.data, &saved)?;
            }
            let log = self.cluster.directory.join(format!("old-m{number}.log"));
            old.member.process = Some(start_process(&old.member.software.binary, &old.flags, &log)?);
        }
        Ok(())
    }

    /// Makes the stranger the leader of the old members, and writes a key there. It ends early if a new
    /// member has made one of them exit.
    async fn write_to_old_cluster(&mut self, old: &[u16], loss: &Loss) -> Result {
        let (key, deadline) = (format!("{PREFIX}of-the-old-cluster"), Instant::now() + MEMBER_BOUND);
        let transfer = loss.stranger.as_ref().map(|(_, id)| vec!["move-leader", id.as_str()]);
        for command in transfer.into_iter().chain([vec!["put", key.as_str(), "x"]]) {
            loop {
                if self.running_old_members()? != old {
                    return Ok(());
                }
                self.cluster.sleep(RETRY_PAUSE * 5).await?;
                let process = self.start_command(&self.options.etcdctl, &command, old)?;
                let (succeeded, output) = self.finish(command[0], process).await?;
                if succeeded {
                    break;
                }
                if Instant::now() > deadline {
                    return Err(Finding::new("command", format!("the old quorum does not serve: {output}")));
                }
            }
        }
        self.report("outcome", if loss.stranger.is_some() { "StrangerLeads" } else { "OldQuorumWrites" });
        Ok(())
    }

    async fn wait_for_old_members_to_exit(&mut self) -> Result {
        let deadline = Instant::now() + MEMBER_BOUND;
        loop {
            let running = self.running_old_members()?;
            if running.is_empty() {
                return Ok(());
            }
            if Instant::now() > deadline {
                let detail = format!("not within {MEMBER_BOUND:?}: the old members {running:?} exit");
                return Err(Finding::new("timeout", detail));
            }
            self.cluster.sleep(RETRY_PAUSE).await?;
        }
    }

    /// The old members that still run. The others must have exited with status 0, as removed members do.
    fn running_old_members(&mut self) -> Result<Vec<u16>> {
        let mut running = Vec::new();
        for (number, old) in &mut self.cluster.abandoned {
            let process = old.member.process.as_mut().expect("the old members were started");
            match process.exit_status() {
                None => running.push(*number),
                Some(status) if status.success() => {}
                Some(status) => {
                    let output = process.read_output();
                    let last = output.lines().last().unwrap_or_default();
                    return Err(Finding::new("exited", format!("the old m{number}, {status}: {last}")));
                }
            }
        }
        Ok(running)
    }
}
