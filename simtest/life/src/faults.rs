//! Faults: each hits one member, between two steps or at an *occasion* that a step offers.
//!
//! If the other members are an intact majority, they must serve while the fault lasts. It then goes on for a
//! random time, during which the step continues. Without such a majority, a pause cannot outlast the log and
//! corruption may be final, so those two are postponed.

use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use testbed::{Process, Signal};
use tokio::time::Instant;

use super::checks::{self, MAJORITY_BOUND, MEMBER_BOUND};
use super::cluster::{Outage, State};
use super::history::record::Finding;
use super::plan::{Fault, pick};
use super::run::Life;
use super::workload::{RANGE_STARTS, RETRY_PAUSE};
use super::{Result, disk, setup_failed};

/// This many large values fill more than one log segment. The log is purged in whole segments, so
/// [`Life::purge_log`] writes them twice.
const LARGE_PUTS: usize = 4;
const LARGE_VALUE_BYTES: usize = 300 << 10;
/// A leader has given up on a member after an election timeout, and a little more.
const UNRESPONSIVE_AFTER: Duration = Duration::from_millis(1200);

pub(super) struct Faults {
    random: StdRng,
    /// The fault for the current step, and the number of occasions that it lets pass.
    planned: Option<(Fault, u32)>,
    /// The last fault and its member, until the member has recovered.
    last: Option<(Fault, u16)>,
}

impl Faults {
    pub(super) fn new(random: StdRng) -> Faults {
        Faults { random, planned: None, last: None }
    }

    pub(super) fn plan(&mut self, fault: Option<Fault>) {
        self.planned = fault.map(|fault| (fault, pick(&mut self.random, &[0, 0, 0, 1, 1, 2])));
    }

    pub(super) fn take_planned(&mut self) -> Option<Fault> {
        self.planned.take().map(|(fault, _)| fault)
    }
}

impl Life {
    /// Marks a point at which the step's planned fault may be injected: a command or a member has just
    /// started.
    pub(super) async fn occasion(&mut self) -> Result {
        match &mut self.faults.planned {
            None => {}
            Some((_, skipped @ 1..)) => *skipped -= 1,
            Some((fault, _)) => {
                let fault = *fault;
                if let Some(victim) = self.choose_victim(fault) {
                    self.faults.planned = None;
                    let delay = Duration::from_millis(self.faults.random.random_range(0..300));
                    self.cluster.sleep(delay).await?;
                    self.inject("fault-during", fault, victim).await?;
                }
            }
        }
        Ok(())
    }

    /// Injects `fault`, or a kill if the cluster is too small for it.
    pub(super) async fn fault_between_steps(&mut self, fault: Fault) -> Result {
        for fault in [fault, Fault::Kill] {
            if let Some(victim) = self.choose_victim(fault) {
                return self.inject("fault-between", fault, victim).await;
            }
        }
        Ok(())
    }

    /// Waits until the last fault has ended, its member serves, and corruption is repaired.
    pub(super) async fn recover_from_fault(&mut self) -> Result {
        while self.cluster.outage.is_some() {
            self.cluster.sleep(RETRY_PAUSE).await?;
        }
        let Some((fault, victim)) = self.faults.last.take() else { return Ok(()) };
        if self.cluster.members.get(&victim).is_none_or(|member| member.process.is_none()) {
            return Ok(());
        }
        checks::member_serves(&mut self.cluster, &self.workload, victim).await?;
        match fault {
            Fault::CorruptFile => self.wait_for_clean_scrub(victim).await?,
            Fault::Pause if self.read_log(victim).contains("too far behind") => {
                self.report("outcome", "SnapshotAfterPause");
            }
            _ => {}
        }
        Ok(())
    }

    fn choose_victim(&mut self, fault: Fault) -> Option<u16> {
        let needs_majority = matches!(fault, Fault::Pause | Fault::CorruptFile);
        let mut candidates = Vec::new();
        for (number, member) in &self.cluster.members {
            let is_up = member.process.is_some() && member.state != State::Leaving;
            let has_store = fault != Fault::CorruptFile || member.state == State::Serving;
            if is_up && has_store && (!needs_majority || self.cluster.can_spare(*number)) {
                // The member that a step has changed is the likeliest to go wrong.
                let is_special = member.has_force_flag || member.state == State::Unconfirmed;
                candidates.extend(std::iter::repeat_n(*number, if is_special { 4 } else { 1 }));
            }
        }
        (!candidates.is_empty()).then(|| pick(&mut self.faults.random, &candidates))
    }

    pub(super) async fn inject(&mut self, when: &str, fault: Fault, victim: u16) -> Result {
        self.report(when, format!("{fault:?}: m{victim}"));
        let has_majority = self.cluster.can_spare(victim);
        let random = &mut self.faults.random;
        let (variant, free_kib) = (random.random_range(0..3), pick(random, &[4, 300, 1500]));
        let lasts_ms = random.random_range(0..if fault == Fault::SilentLink { 7000 } else { 1500 });

        self.read_log(victim);
        match (fault, variant) {
            (Fault::Kill, _) | (Fault::CorruptFile, 0) => self.cluster.kill(victim)?,
            (Fault::CorruptFile, 1) => self.cluster.stop(victim).await?,
            (Fault::CorruptFile, _) => {}
            (Fault::Pause, _) => self.process(victim).signal(Signal::STOP),
            (Fault::SilentLink, _) => {
                let pid = self.process(victim).pid();
                self.cluster.network.silence(Some((victim, pid)))?;
            }
            (Fault::FullDisk, _) => self.cluster.member(victim).disk.fill(free_kib)?,
        }
        self.cluster.begin_outage(victim, fault);
        self.faults.last = Some((fault, victim));

        if has_majority {
            checks::intact_members_serve(&mut self.cluster, &self.workload, MAJORITY_BOUND).await?;
            match fault {
                Fault::Pause => self.purge_log().await?,
                Fault::FullDisk => self.write_large_values().await?,
                // The file is corrupted only now that the majority has every entry that the stopped victim
                // acknowledged.
                Fault::CorruptFile => self.corrupt(victim)?,
                Fault::Kill | Fault::SilentLink => {}
            }
        }
        let until = Some(Instant::now() + Duration::from_millis(lasts_ms));
        self.cluster.outage = Some(Outage { member: victim, fault, until });

        let member = self.cluster.member(victim);
        if member.has_force_flag && member.process.is_none() {
            // A member that starts with the force flag must find its majority, so the step may not stop
            // another member meanwhile.
            self.cluster.end_outage()?;
            if self.cluster.member(victim).has_force_flag && has_majority {
                self.report("outcome", "StartWithLeftoverForceFlag");
                checks::member_serves(&mut self.cluster, &self.workload, victim).await?;
            }
        }
        Ok(())
    }

    /// Writes more than the log that is kept for an absent member. Each compaction makes the members flush,
    /// and then purge.
    async fn purge_log(&mut self) -> Result {
        let unresponsive_at = Instant::now() + UNRESPONSIVE_AFTER;
        self.write_large_values().await?;
        self.cluster.sleep(unresponsive_at.saturating_duration_since(Instant::now())).await?;
        self.write_large_values().await?;
        for _ in 0..2 {
            self.compact().await?;
            self.cluster.sleep(UNRESPONSIVE_AFTER / 2).await?;
        }
        Ok(())
    }

    /// Writes more than a segment to each set, and then makes the keys small again.
    async fn write_large_values(&mut self) -> Result {
        let sets = if self.cluster.second_set().is_some() { 2 } else { 1 };
        let endpoints = self.cluster.endpoints(&self.cluster.intact());
        for key in RANGE_STARTS[..sets].iter().cycle().take(sets * LARGE_PUTS) {
            let put = self.workload.put(&endpoints, *key, LARGE_VALUE_BYTES);
            self.cluster.wait("an intact majority acknowledges a large put", MAJORITY_BOUND, put).await?;
        }
        checks::intact_members_serve(&mut self.cluster, &self.workload, MAJORITY_BOUND).await
    }

    fn corrupt(&mut self, victim: u16) -> Result {
        let directory = self.cluster.store_directory(victim);
        let done = match disk::corrupt(&directory, &mut self.faults.random) {
            Ok(done) => done,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => "the file is gone".to_owned(),
            Err(error) => return Err(setup_failed(directory.display(), error)),
        };
        let is_running = self.cluster.member(victim).process.is_some();
        self.report("corruption", format!("{}: {done}", if is_running { "Running" } else { "Stopped" }));
        Ok(())
    }

    /// Waits for a scrub that starts after now and finds nothing, so that corruption does not add up over
    /// members.
    async fn wait_for_clean_scrub(&mut self, victim: u16) -> Result {
        let (deadline, mut log) = (Instant::now() + MEMBER_BOUND, String::new());
        self.read_log(victim);
        while Instant::now() < deadline {
            log += &self.read_log(victim);
            let mut scrubs = log.lines().filter(|line| line.contains("scrub completed")).skip(1);
            if scrubs.any(|line| line.contains(r#""damages":0"#)) {
                return Ok(());
            }
            self.cluster.sleep(RETRY_PAUSE).await?;
        }
        Err(Finding::new("repair", format!("m{victim} has no clean scrub within {MEMBER_BOUND:?}")))
    }

    /// What a running member has logged since the last call.
    fn read_log(&mut self, number: u16) -> String {
        self.process(number).read_output()
    }

    fn process(&mut self, number: u16) -> &mut Process {
        self.cluster.member(number).process.as_mut().expect("the member runs")
    }
}
