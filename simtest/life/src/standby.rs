//! Standbys: their addition, their faults, and the loss of all voters under running writers. `recover` then
//! promotes them.

use std::time::Duration;

use rand::Rng;

use super::loss::{Loss, Remedy};
use super::plan::{Fault, pick};
use super::run::Life;
use super::{Result, checks};

impl Life {
    /// Adds a standby to each set that has none.
    pub(super) async fn add_standbys(&mut self) -> Result {
        // A single voter that starts with a leftover force flag may drop its standby.
        self.cluster.members.values_mut().for_each(|member| member.has_force_flag = false);
        for set in [0].into_iter().chain(self.cluster.second_set()) {
            if self.cluster.standby_of(set).is_some() {
                continue;
            }
            let number = self.cluster.insert(set)?;
            self.cluster.standbys.extend(self.cluster.members.remove_entry(&number));
            self.report("step", format!("AddStandby: m{number} in set {set}"));
            let named = format!("m{number}={}", self.cluster.network.peer_url(number));
            let command = ["sets", "add-member", &set.to_string(), &named, "--standby"];
            self.keelson(&command, &["Peer URLs already exists"]).await?;
            self.start_joining(number)?;
            self.occasion().await?;
            self.settle().await?;
        }
        Ok(())
    }

    pub(super) async fn fault_on_standby(&mut self) -> Result {
        let standby = pick(&mut self.random, &Vec::from_iter(self.cluster.standbys.keys().copied()));
        let faults = [Fault::Kill, Fault::Pause, Fault::Pause, Fault::SilentLink, Fault::FullDisk];
        let fault = pick(&mut self.random, &faults);
        self.inject("fault-standby", fault, standby).await
    }

    /// Loses all voters under load, and stops the clients and the standbys. Only the standby of set 0 remains a
    /// member. No fault may be planned.
    pub(super) async fn lose_site(&mut self) -> Result<Loss> {
        self.add_standbys().await?;
        let sets = [0].into_iter().chain(self.cluster.second_set());
        let survivors = Vec::from_iter(sets.filter_map(|set| self.cluster.standby_of(set)));
        let served = checks::standbys_follow(&mut self.cluster, &self.workload).await?;

        self.start_burst();
        if self.random.random() {
            // This standby then lacks acknowledged writes.
            let stale = pick(&mut self.random, &survivors);
            self.cluster.kill(stale)?;
            self.check_recover_refuses(stale).await?;
        }
        self.cluster.sleep(Duration::from_millis(self.random.random_range(20..200))).await?;
        self.report("loss", format!("Site: survivors {survivors:?}"));
        let voters = self.cluster.numbers();
        voters.iter().try_for_each(|number| self.cluster.abandon(*number))?;

        self.stop_clients();
        self.cluster.members.append(&mut self.cluster.standbys);
        for number in &survivors {
            self.cluster.stop(*number).await?;
        }
        survivors[1..].iter().try_for_each(|number| self.cluster.abandon(*number))?;
        Ok(Loss { remedy: Remedy::Recover, survivors, served, stranger: None, members: voters.len() })
    }
}
