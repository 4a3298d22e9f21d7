//! The procedures that lose nothing: changes of members and sets, restarts, upgrades and defragmentation.
//!
//! Each follows the manual in `docs/operate/`, and starts from a cluster whose members all serve.

use std::collections::BTreeSet;

use rand::Rng;
use rand::seq::SliceRandom;
use tokio::time::Instant;

use super::Result;
use super::beginnings::key_text;
use super::checks;
use super::cluster::{Software, State};
use super::plan::{Step, Topology, pick};
use super::run::Life;
use super::tools::{unexpected, word_after};
use super::workload::{RANGE_STARTS, RETRY_PAUSE};

const ONE_SET_MEMBERS_MAX: usize = 5;

impl Life {
    /// Runs a step, after any other that makes it possible.
    pub(super) async fn step(&mut self, step: Step) -> Result {
        let (members, second_set) = (self.cluster.members.len(), self.cluster.second_set());
        match step {
            Step::Add | Step::Remove if self.topology == Topology::Sets => match second_set {
                Some(set) => self.remove_set(set).await,
                None => self.add_set().await,
            },
            Step::Add => {
                if members == ONE_SET_MEMBERS_MAX {
                    self.remove_member().await?;
                    self.settle().await?;
                }
                self.add_member().await
            }
            Step::Remove => {
                self.grow_to(2).await?;
                self.remove_member().await
            }
            Step::Replace => {
                self.grow_to(3).await?;
                self.replace_member().await
            }
            Step::Restart => self.restart().await,
            Step::Upgrade => self.upgrade().await,
            Step::Backup => self.back_up().await.map(drop),
            Step::Restore => {
                if self.backup.is_none() {
                    self.back_up().await?;
                    self.settle().await?;
                }
                self.restore(members).await
            }
            Step::LoseQuorum if second_set.is_some() => self.restore_after_lost_set().await,
            Step::LoseQuorum => self.force_new_cluster().await,
            Step::Recover | Step::LoseSite => self.recover(step).await,
            Step::AddStandby => self.add_standbys().await,
            Step::StandbyFault => self.fault_on_standby().await,
            Step::Round => self.round().await,
            Step::Defragment => {
                self.report("step", "Defragment");
                self.compact().await?;
                self.etcdctl(&["defrag", "--cluster", "--command-timeout=15s"], &[]).await.map(drop)
            }
        }
    }

    /// Adds members one at a time.
    pub(super) async fn grow_to(&mut self, members: usize) -> Result {
        while self.cluster.members.len() < members {
            self.add_member().await?;
            self.settle().await?;
        }
        Ok(())
    }

    /// Adds three members as a set, and moves the second range there.
    pub(super) async fn add_set(&mut self) -> Result {
        self.report("step", "AddSet");
        // The set's number is not known yet.
        let numbers =
            [self.cluster.insert(u64::MAX)?, self.cluster.insert(u64::MAX)?, self.cluster.insert(u64::MAX)?];
        let [a, b, c] = numbers.map(|number| format!("m{number}={}", self.cluster.network.peer_url(number)));
        let output = self.keelson(&["sets", "add", &a, &b, &c], &[]).await?;
        let set = word_after(&output, "added to set ")?.trim_end_matches('.');
        let set = set.parse().map_err(|_| unexpected(&output, "added to set N"))?;
        for number in numbers {
            self.cluster.member(number).set = set;
            self.start_joining(number)?;
        }
        self.occasion().await?;
        self.settle().await?;

        let (start, end) = (key_text(RANGE_STARTS[1]), key_text(RANGE_STARTS[2]));
        for key in [&start, &end] {
            self.keelson(&["ranges", "split", "--at", key], &["already starts"]).await?;
        }
        let group = self.group_of(set).await?;
        self.keelson(&["ranges", "move", &start, "--to", &group, "--wait"], &[]).await.map(drop)
    }

    async fn add_member(&mut self) -> Result {
        let is_learner = self.random.random_ratio(1, 3);
        self.report("step", if is_learner { "AddLearner" } else { "AddMember" });
        self.join(0, is_learner).await.map(drop)
    }

    async fn remove_member(&mut self) -> Result {
        let number = pick(&mut self.random, &self.cluster.numbers());
        self.report("step", format!("RemoveMember: m{number}"));
        self.cluster.member(number).state = State::Leaving;
        self.leave(number).await
    }

    async fn replace_member(&mut self) -> Result {
        let number = pick(&mut self.random, &self.cluster.numbers());
        self.report("step", format!("ReplaceMember: m{number}"));
        let set = self.cluster.member(number).set;
        self.cluster.kill(number)?;
        self.leave(number).await?;
        self.join(set, false).await.map(drop)
    }

    /// Adds and starts a member, and promotes it if it is a learner. Returns its number.
    pub(super) async fn join(&mut self, set: u64, is_learner: bool) -> Result<u16> {
        let number = self.cluster.insert(set)?;
        let (name, url) = (format!("m{number}"), self.cluster.network.peer_url(number));
        let learner = format!("--learner={is_learner}");
        self.etcdctl(&["member", "add", &name, "--peer-urls", &url, &learner], &["Peer URLs already exists"])
            .await?;
        self.start_joining(number)?;
        self.occasion().await?;
        if is_learner {
            let id = self.member_id(number).await?;
            self.etcdctl(&["member", "promote", &id], &["can only promote a learner member\n"]).await?;
        }
        Ok(number)
    }

    pub(super) fn start_joining(&mut self, number: u16) -> Result {
        let flags = vec![self.cluster.initial_cluster(), "--initial-cluster-state=existing".to_owned()];
        self.cluster.member(number).flags = flags;
        self.update_endpoints();
        self.cluster.start(number)
    }

    /// Removes a member. After that, its host may be switched off at once.
    async fn leave(&mut self, number: u16) -> Result {
        let id = self.member_id(number).await?;
        self.etcdctl(&["member", "remove", &id], &["member not found"]).await?;
        self.cluster.discard(number)?;
        self.update_endpoints();
        Ok(())
    }

    /// The IDs in the member list, which must be as many as the cluster has members.
    pub(super) async fn member_ids(&mut self) -> Result<BTreeSet<String>> {
        let (list, count) = (self.etcdctl(&["member", "list"], &[]).await?, self.cluster.members.len());
        let ids = list.lines().filter_map(|line| line.split(',').next());
        let ids = BTreeSet::from_iter(ids.filter(|id| u64::from_str_radix(id, 16).is_ok()).map(String::from));
        if ids.len() == count { Ok(ids) } else { Err(unexpected(&list, &format!("list of {count} members"))) }
    }

    pub(super) async fn member_id(&mut self, number: u16) -> Result<String> {
        let (list, url) =
            (self.etcdctl(&["member", "list"], &[]).await?, self.cluster.network.peer_url(number));
        let line = list.lines().find(|line| line.contains(&format!(", {url}, ")));
        let id = line.and_then(|line| line.split(',').next());
        id.map(String::from).ok_or_else(|| unexpected(&list, &url))
    }

    /// The first raft group of a set, once it has one.
    async fn group_of(&mut self, set: u64) -> Result<String> {
        let deadline = Instant::now() + checks::MEMBER_BOUND;
        loop {
            let output = self.keelson(&["sets", "--json"], &[]).await?;
            let mut sets =
                output.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
            match sets.find(|status| status["set"] == set).and_then(|status| status["groups"][0].as_u64()) {
                Some(group) => return Ok(group.to_string()),
                None if Instant::now() > deadline => return Err(unexpected(&output, "groups")),
                None => self.cluster.sleep(RETRY_PAUSE * 5).await?,
            }
        }
    }

    async fn remove_set(&mut self, set: u64) -> Result {
        self.report("step", format!("RemoveSet: {set}"));
        self.keelson(&["sets", "drain", &set.to_string(), "--wait"], &[]).await?;
        self.settle().await?;
        self.compact().await?;
        let mut numbers = self.cluster.in_set(set);
        numbers.extend(self.cluster.standby_of(set));
        numbers.iter().for_each(|number| self.cluster.member(*number).state = State::Leaving);
        self.workload.endpoints.replace(self.cluster.endpoints(&self.cluster.in_set(0)));
        self.keelson(&["sets", "remove", &set.to_string()], &["there is no replica set"]).await?;
        numbers.into_iter().try_for_each(|number| self.cluster.discard(number))
    }

    /// Restarts one member, each in turn or all at once, with unchanged flags.
    async fn restart(&mut self) -> Result {
        let mut numbers = self.cluster.numbers();
        numbers.shuffle(&mut self.random);
        // Members with a leftover force flag go first, since the flag only matters at a start.
        numbers.sort_by_key(|number| !self.cluster.members[number].has_force_flag);
        match self.random.random_range(0..3) {
            0 => {
                self.report("step", format!("RestartMember: m{}", numbers[0]));
                self.roll(&numbers[..1]).await
            }
            1 => {
                self.report("step", "RollingRestart");
                self.roll(&numbers).await
            }
            _ => {
                self.report("step", "RestartCluster");
                for number in &numbers {
                    self.cluster.stop(*number).await?;
                }
                for number in numbers {
                    self.cluster.start(number)?;
                    self.occasion().await?;
                }
                Ok(())
            }
        }
    }

    /// Ends the hold, or leaves the last release. Half of those upgrades are first tried under a hold, and
    /// rolled back.
    async fn upgrade(&mut self) -> Result {
        let (old, new, numbers) =
            (self.cluster.software.clone(), self.current_software(), self.cluster.numbers());
        if old.binary != new.binary && old.hold.is_none() && self.random.random() {
            self.report("step", "UpgradeAndRollBack");
            let output = self.keelson(&["versions"], &[]).await?;
            let hold = word_after(&output, "Cluster version: ")?.parse().ok();
            for software in [&new, &old] {
                self.cluster.software = Software { hold, ..software.clone() };
                self.roll(&numbers).await?;
            }
        }
        self.report("step", if old.hold.is_some() { "RemoveHold" } else { "Upgrade" });
        self.cluster.software = new;
        self.roll(&numbers).await
    }

    /// Restarts members on the cluster's software. Before each next one, all must be healthy.
    async fn roll(&mut self, numbers: &[u16]) -> Result {
        for number in numbers.iter().copied() {
            self.recover_from_fault().await?;
            self.cluster.stop(number).await?;
            self.cluster.member(number).software = self.cluster.software.clone();
            self.cluster.start(number)?;
            if self.cluster.member(number).has_force_flag {
                // No fault is injected here, since a member with the force flag must find its majority.
                self.report("outcome", "StartWithLeftoverForceFlag");
            } else {
                self.occasion().await?;
                self.recover_from_fault().await?;
            }
            checks::member_serves(&mut self.cluster, &self.workload, number).await?;
        }
        Ok(())
    }
}
