//! The ways to create a life's first cluster. Some take over the data of another cluster, for example by an
//! import. The clients then write to that cluster first, so that the checks can tell if data is lost.

use rand::Rng;
use testbed::path_flag;

use super::checks::{self, MEMBER_BOUND};
use super::cluster::Software;
use super::history::names::key_name;
use super::history::record::KeyId;
use super::plan::{Beginning, Fault, Plan, Security, Topology, pick};
use super::restore::Source;
use super::run::Life;
use super::workload::RANGE_STARTS;
use super::{Result, disk, setup_failed};

/// The last release's cluster version.
const HELD_VERSION: u32 = 10;

impl Life {
    pub(super) async fn begin(&mut self, plan: &Plan) -> Result {
        let software = Software { hold: plan.is_held.then_some(HELD_VERSION), ..self.current_software() };
        let etcd = Software { binary: self.options.etcd.clone(), is_etcd: true, hold: None };
        match plan.beginning {
            Beginning::New => self.found(software, plan.members).await?,
            Beginning::LastRelease => {
                let binary = self.options.last_release.clone();
                let binary = binary.ok_or_else(|| setup_failed("--last-release", "this seed needs it"))?;
                self.found(Software { binary, is_etcd: false, hold: None }, plan.members).await?;
            }
            Beginning::Forced => {
                self.found(software, plan.members).await?;
                self.force_new_cluster().await?;
            }
            Beginning::Restored => {
                self.found(software, 1).await?;
                self.back_up().await?;
                self.restore(plan.members).await?;
            }
            Beginning::Imported => {
                self.found(etcd, 1).await?;
                self.import(software, plan.members).await?;
            }
            Beginning::Switched => {
                self.found(etcd, plan.members).await?;
                self.switch(software).await?;
            }
            Beginning::Salvaged => {
                self.found(software, 1).await?;
                self.salvage(plan.members).await?;
            }
        }
        if self.topology == Topology::Sets && self.cluster.second_set().is_none() {
            self.settle().await?;
            self.add_set().await?;
        }
        Ok(())
    }

    /// Registers the members of a new cluster, with its flags. Six members form two sets.
    pub(super) fn register_founders(&mut self, members: usize) -> Result {
        for place in 0..members {
            self.cluster.insert(u64::from(members == 6 && place >= 3))?;
        }
        let mut flags = vec![self.cluster.initial_cluster()];
        if !self.cluster.software.is_etcd {
            flags.extend(self.topology_flags());
        }
        self.cluster.members.values_mut().for_each(|member| member.flags.clone_from(&flags));
        Ok(())
    }

    fn topology_flags(&self) -> Vec<String> {
        let boundaries = Vec::from_iter(RANGE_STARTS[1..].iter().map(|key| key_text(*key))).join(",");
        let layout = match self.topology {
            Topology::Groups => "--raft-groups=3",
            Topology::Sets if self.cluster.second_set().is_some() => "--replication-factor=3",
            Topology::OneGroup | Topology::Sets => return Vec::new(),
        };
        vec![layout.to_owned(), format!("--raft-boundaries={boundaries}")]
    }

    /// Starts an empty cluster, grants the lease and starts the clients.
    async fn found(&mut self, software: Software, members: usize) -> Result {
        self.cluster.software = software;
        self.register_founders(members)?;
        self.cluster.numbers().into_iter().try_for_each(|number| self.cluster.start(number))?;
        for number in self.cluster.numbers() {
            checks::first_list(&mut self.cluster, number).await?;
        }
        if self.cluster.security == Security::TlsAndAuth {
            self.enable_auth().await?;
        }
        checks::intact_members_serve(&mut self.cluster, &self.workload, MEMBER_BOUND).await?;
        let endpoint = self.cluster.network.endpoint(1);
        self.cluster.wait("the lease is granted", MEMBER_BOUND, self.workload.grant(&endpoint)).await?;
        self.start_clients();
        self.settle().await
    }

    /// Imports a snapshot of etcd, or its data directory, on each member.
    async fn import(&mut self, software: Software, members: usize) -> Result {
        checks::whole_history(&mut self.cluster, &self.workload).await?;
        let (from, revision) =
            (self.cluster.directory.join("etcd-data"), self.workload.recorder.newest_revision());
        // A cluster with several sets can be imported only from a snapshot.
        let is_snapshot = self.random.random() || self.topology == Topology::Sets;
        if is_snapshot {
            self.etcdctl(&["snapshot", "save", &from.to_string_lossy()], &[]).await?;
        } else {
            self.cluster.stop(1).await?;
            disk::copy(&self.cluster.data_directory(1), &from)?;
        }
        self.cluster.software = software;
        let source = if is_snapshot {
            Source::new("import", &from, revision, None)
        } else {
            Source { command: vec!["import".to_owned(), path_flag("from", &from)], revision, bump: Some(0) }
        };
        self.replace_cluster(members, source).await
    }

    /// Creates each new member by salvaging a stopped member's directory, which has lost two files that a
    /// salvage does not need.
    async fn salvage(&mut self, members: usize) -> Result {
        self.compact().await?;
        checks::whole_history(&mut self.cluster, &self.workload).await?;
        let (from, revision) =
            (self.cluster.directory.join("corrupt"), self.workload.recorder.newest_revision());
        self.cluster.stop(1).await?;
        disk::copy(&self.cluster.data_directory(1), &from)?;
        for name in ["IDENTITY", "CURRENT"] {
            std::fs::remove_file(from.join(name)).map_err(|error| setup_failed(name, error))?;
        }
        self.replace_cluster(members, Source::new("salvage", &from, revision, None)).await
    }

    /// Stops etcd's members, and starts Keelson on their directories. The watcher resumes.
    async fn switch(&mut self, software: Software) -> Result {
        self.stop_clients();
        let flags = [self.topology_flags(), vec!["--import-etcd-data".to_owned()]].concat();
        for number in self.cluster.numbers() {
            self.cluster.kill_or_stop(number, self.random.random()).await?;
        }
        self.faults.plan(pick(&mut self.random, &[None, Some(Fault::Kill), Some(Fault::SilentLink)]));
        for number in self.cluster.numbers() {
            let member = self.cluster.member(number);
            member.software = software.clone();
            member.flags.extend_from_slice(&flags);
            self.cluster.start(number)?;
            self.occasion().await?;
        }
        self.cluster.software = software;
        self.faults.plan(None);
        self.start_clients();
        Ok(())
    }
}

/// A key as the command line takes it.
pub(super) fn key_text(key: KeyId) -> String {
    String::from_utf8_lossy(&key_name(key)).into_owned()
}
