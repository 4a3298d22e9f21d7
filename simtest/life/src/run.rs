//! The main loop of a life: the beginning, then each step with its faults, and a check of every member after
//! each.
//!
//! Each line of output is `SECONDS KIND NAME`, and perhaps `: DETAILS`. `scripts/tests/faults/lives.sh`
//! counts the kinds and names.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;

use rand::Rng;
use rand::rngs::StdRng;
use testbed::certificates;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::checks::{self, MEMBER_BOUND};
use super::cluster::{Cluster, Software};
use super::faults::Faults;
use super::follower::Follower;
use super::history::names::Listing;
use super::history::record::Finding;
use super::network::{MEMBERS_MAX, Network};
use super::options::Options;
use super::plan::{Plan, Planned, Security, Topology, slot_random};
use super::restore::Backup;
use super::rounds::Rounds;
use super::workload::{LEASED_KEY, Load, Workload};
use super::{Result, disk, setup_failed};

/// With these flags, a few megabytes of writes purge the log, and corruption is found within seconds.
const SMALL_LIMITS: [&str; 4] =
    ["--log-segment-bytes=1MiB", "--memtable-bytes=64KiB", "--kept-log-bytes=256KiB", "--scrub-interval=2s"];

/// The state of a run, which all procedures share.
pub(super) struct Life {
    pub(super) options: Options,
    pub(super) topology: Topology,
    /// The random generator for the details of steps. No draw depends on timing.
    pub(super) random: StdRng,
    pub(super) cluster: Cluster,
    pub(super) workload: Rc<Workload>,
    /// The writers' tasks, and those of the other clients. Both sets are empty while the clients are stopped.
    pub(super) writers: JoinSet<()>,
    other_clients: JoinSet<()>,
    pub(super) rounds: Rounds,
    pub(super) faults: Faults,
    /// The newest backup of the current history.
    pub(super) backup: Option<Backup>,
    pub(super) follower: Option<Follower>,
    /// Restores and imports so far. Each begins a new backup location.
    pub(super) histories: u32,
    /// The `NAME:PASSWORD` of the operator's commands, once authentication is enabled.
    pub(super) user: Option<&'static str>,
    started: Instant,
}

/// Runs one life. After a finding, each member's files are copied to `mN.kept` in the directory.
pub(super) async fn run(options: Options) -> Result {
    let (seed, round) = (options.seed, &options.round);
    let mut random = slot_random(seed, 0);
    let (plan, load, tuning, plain_disk) = if let Some(count) = options.rounds {
        let (writers, value_bytes) = (round.writers.into(), round.value_size as usize);
        let load = Load { writers, pause_ms_max: 0, keys: round.keys, value_bytes };
        let disk = round.disk.clone().unwrap_or_else(|| options.dir.join("m1"));
        (Plan::rounds(count.into()), load, round.flags.clone(), Some(disk))
    } else {
        let mut plan = Plan::draw(&mut random, options.steps.into());
        if options.standby || seed.is_multiple_of(3) {
            plan.draw_standby(&mut slot_random(seed, 2));
        }
        (plan, Load::LIGHT, SMALL_LIMITS.map(String::from).to_vec(), None)
    };
    let has_follower = options.rounds.is_none() && (options.follower || seed.is_multiple_of(2));
    let directory = std::path::absolute(&options.dir).map_err(|error| setup_failed("--dir", error))?;
    if !disk::entries(&directory).is_empty() {
        return Err(setup_failed(directory.display(), "it is not empty"));
    }
    std::fs::create_dir_all(&directory).map_err(|error| setup_failed(directory.display(), error))?;
    let mut tls = None;
    if plan.security != Security::Plain {
        certificates::write(&directory).map_err(|error| setup_failed("certificates", error))?;
        let [ca, certificate, key] = certificates::files(&directory);
        let config = certificates::client_config(&ca, Some((&certificate, &key)));
        tls = Some(config.map_err(|error| setup_failed("certificates", error))?);
    }
    let network = Network::start(options.port, if options.rounds.is_some() { 1 } else { MEMBERS_MAX }, tls);
    let cluster = Cluster {
        directory,
        network: network.map_err(|error| setup_failed("--port", error))?,
        software: Software { binary: options.server.clone(), is_etcd: false, hold: None },
        tuning,
        plain_disk,
        is_strict: plan.is_strict,
        security: plan.security,
        members: BTreeMap::new(),
        standbys: BTreeMap::new(),
        abandoned: BTreeMap::new(),
        outage: None,
    };
    let mut life = Life {
        faults: Faults::new(slot_random(seed, 1)),
        follower: has_follower.then(|| Follower::new(slot_random(seed, 3))),
        options,
        topology: plan.topology,
        random,
        cluster,
        workload: Workload::new(load, 1, &[]),
        writers: JoinSet::new(),
        other_clients: JoinSet::new(),
        rounds: Rounds::default(),
        backup: None,
        histories: 0,
        user: None,
        started: Instant::now(),
    };
    let result = life.live(&plan).await;
    if result.is_err() {
        life.stop_clients();
        life.follower = None;
        let old = life.cluster.abandoned.values_mut().map(|old| &mut old.member);
        let mut members = Vec::from_iter(
            life.cluster.members.values_mut().chain(life.cluster.standbys.values_mut()).chain(old),
        );
        members.iter_mut().for_each(|member| member.process = None);
        let errors = Vec::from_iter(members.iter().filter_map(|member| member.disk.keep().err()));
        for error in errors {
            life.report("note", format!("files not kept: {}", error.detail));
        }
    }
    result
}

impl Life {
    pub(super) fn report(&self, kind: &str, text: impl Display) {
        let seconds = self.started.elapsed().as_secs_f64();
        println!("{seconds:6.1} {kind} {text}");
    }

    pub(super) fn start_clients(&mut self) {
        self.update_endpoints();
        let seed = self.random.random();
        (self.writers, self.other_clients) =
            (self.workload.start_writers(seed), self.workload.start_others(seed));
    }

    /// Starts new writers beside the other clients.
    pub(super) fn start_writers(&mut self) {
        self.writers = self.workload.start_writers(self.random.random());
    }

    /// Adds a short-lived writer without pauses, so that requests are in flight when members fail.
    pub(super) fn start_burst(&mut self) {
        self.writers.spawn_local(Rc::clone(&self.workload).burst(slot_random(self.random.random(), 0)));
    }

    /// Aborts the clients. The outcome of requests in flight stays unknown.
    pub(super) fn stop_clients(&mut self) {
        (self.writers, self.other_clients) = Default::default();
    }

    /// Points the clients at the current members.
    pub(super) fn update_endpoints(&self) {
        self.workload.endpoints.replace(self.cluster.endpoints(&self.cluster.numbers()));
    }

    /// The binary under test, without a hold.
    pub(super) fn current_software(&self) -> Software {
        Software { binary: self.options.server.clone(), is_etcd: false, hold: None }
    }

    /// Waits for the end of any fault. Then every member must serve reads and writes, and every standby
    /// must follow.
    pub(super) async fn settle(&mut self) -> Result {
        self.recover_from_fault().await?;
        checks::all_serve(&mut self.cluster, &self.workload).await?;
        checks::intact_members_serve(&mut self.cluster, &self.workload, MEMBER_BOUND).await?;
        checks::standbys_follow(&mut self.cluster, &self.workload).await.map(drop)
    }

    async fn live(&mut self, plan: &Plan) -> Result {
        let Plan { beginning, topology, security, members, is_held, is_strict, .. } = plan;
        self.report("topology", format!("{topology:?}"));
        self.report("security", format!("{security:?}"));
        self.report(
            "beginning",
            format!("{beginning:?}: {members} members, held {is_held}, strict {is_strict}"),
        );
        self.begin(plan).await?;
        self.settle().await?;
        self.check_follower().await?;
        for Planned { step, during, after } in plan.steps.iter().copied() {
            self.faults.plan(during);
            self.step(step).await?;
            self.settle().await?;
            // If the step offered no occasion for its fault, the fault is injected after the step.
            for fault in self.faults.take_planned().into_iter().chain(after) {
                self.fault_between_steps(fault).await?;
                self.settle().await?;
            }
            self.check_auth().await?;
            self.check_follower().await?;
        }
        checks::whole_history(&mut self.cluster, &self.workload).await?;
        self.revoke_lease().await?;
        self.rounds.check_in_doubt()?;
        self.report("end", format!("Clean: revision {}", self.workload.recorder.newest_revision()));
        Ok(())
    }

    /// Checks that the leased key still exists, and that revoking the lease deletes it.
    async fn revoke_lease(&mut self) -> Result {
        self.stop_clients();
        let number = self.cluster.numbers()[0];
        let has_key = |(_, rows): Listing| rows.iter().any(|(key, _)| *key == LEASED_KEY);
        if !has_key(checks::first_list(&mut self.cluster, number).await?) {
            return Err(Finding::new("lease", "its key is gone"));
        }
        let endpoints = self.cluster.endpoints(&self.cluster.numbers());
        self.cluster.wait("the lease is revoked", MEMBER_BOUND, self.workload.revoke(&endpoints)).await?;
        if has_key(checks::first_list(&mut self.cluster, number).await?) {
            return Err(Finding::new("lease", "its key outlasts its revocation"));
        }
        Ok(())
    }
}
