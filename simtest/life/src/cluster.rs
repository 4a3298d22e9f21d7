//! The members as their operator knows them: flags, processes and disks. It knows no procedure and no client.
//!
//! All waiting goes through [`Cluster::wait`], which meanwhile ends an outage that is due and reports members
//! that have exited.
//!
//! INVARIANTS
//! * At most one member has an outage.
//! * A member starts with a leftover `--force-new-cluster` only where the manual says that this is harmless.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use testbed::{Process, Signal, certificates, initial_cluster};
use tokio::time::Instant;

use super::client::Endpoint;
use super::disk::Disk;
use super::history::record::Finding;
use super::network::{MEMBERS_MAX, Network};
use super::plan::{Fault, Security};
use super::{Result, setup_failed, start_process};

const POLL: Duration = Duration::from_millis(40);
/// Most commands take only a few of these.
const EXIT_POLL: Duration = Duration::from_millis(5);
const SHUTDOWN_MAX: Duration = Duration::from_secs(30);

/// What a member runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Software {
    pub(super) binary: PathBuf,
    pub(super) is_etcd: bool,
    /// The value of `--max-cluster-version`, if the flag is set.
    pub(super) hold: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// The member has not served since it was added, started or had a fault.
    Unconfirmed,
    Serving,
    /// The member is being removed, and may exit.
    Leaving,
}

pub(super) struct Member {
    pub(super) software: Software,
    /// The flags that depend on how the member entered the cluster.
    pub(super) flags: Vec<String>,
    /// Whether the member's flags include `--force-new-cluster`.
    pub(super) has_force_flag: bool,
    pub(super) set: u64,
    pub(super) state: State,
    /// Whether any member has had an outage since this one's start, or none had served again by then.
    pub(super) saw_outage: bool,
    pub(super) process: Option<Process>,
    pub(super) disk: Disk,
}

/// A member that the cluster has left behind after a loss of quorum. It keeps its ports and its disk.
pub(super) struct Abandoned {
    pub(super) member: Member,
    /// All its flags.
    pub(super) flags: Vec<String>,
    pub(super) data: PathBuf,
}

/// A fault that is in effect.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outage {
    pub(super) member: u16,
    pub(super) fault: Fault,
    /// When the outage ends, or `None` until that has been scheduled.
    pub(super) until: Option<Instant>,
}

pub(super) struct Cluster {
    pub(super) directory: PathBuf,
    pub(super) network: Network,
    /// What new members and the operator's commands run.
    pub(super) software: Software,
    /// Further flags of every member, unless its software `is_etcd`.
    pub(super) tuning: Vec<String>,
    /// The disk of a life's only member. Without it, each member gets a tmpfs.
    pub(super) plain_disk: Option<PathBuf>,
    pub(super) is_strict: bool,
    pub(super) security: Security,
    /// The members by number, including those that were added and have not started.
    pub(super) members: BTreeMap<u16, Member>,
    /// The standbys by number. They are not in `members`, since they neither vote nor serve the clients.
    pub(super) standbys: BTreeMap<u16, Member>,
    pub(super) abandoned: BTreeMap<u16, Abandoned>,
    pub(super) outage: Option<Outage>,
}

impl Cluster {
    /// Registers a member with an empty disk under the lowest free number. The caller sets its flags.
    pub(super) fn insert(&mut self, set: u64) -> Result<u16> {
        let number = (1..=MEMBERS_MAX)
            .find(|number| !self.with_standbys().contains(number) && !self.abandoned.contains_key(number));
        let number = number.ok_or_else(|| setup_failed("a new member", "no free ports"))?;
        let path = self.plain_disk.clone().unwrap_or_else(|| self.directory.join(format!("m{number}")));
        let member = Member {
            software: self.software.clone(),
            flags: Vec::new(),
            has_force_flag: false,
            set,
            state: State::Unconfirmed,
            saw_outage: false,
            process: None,
            disk: Disk::new(path, self.plain_disk.is_none())?,
        };
        self.members.insert(number, member);
        Ok(number)
    }

    /// Kills a member, and discards its disk.
    pub(super) fn discard(&mut self, number: u16) -> Result {
        self.kill(number)?;
        self.members.remove(&number);
        self.standbys.remove(&number);
        Ok(())
    }

    /// Kills a member, and moves it to `abandoned`.
    pub(super) fn abandon(&mut self, number: u16) -> Result {
        self.kill(number)?;
        self.member(number).has_force_flag = false;
        let (flags, data) = (self.flags(number), self.data_directory(number));
        let member = self.members.remove(&number).expect("the number is a member's");
        self.abandoned.insert(number, Abandoned { member, flags, data });
        Ok(())
    }

    pub(super) fn member(&mut self, number: u16) -> &mut Member {
        self.members.get_mut(&number).or(self.standbys.get_mut(&number)).expect("the number is a member's")
    }

    pub(super) fn numbers(&self) -> Vec<u16> {
        self.members.keys().copied().collect()
    }

    pub(super) fn in_set(&self, set: u64) -> Vec<u16> {
        self.numbers().into_iter().filter(|number| self.members[number].set == set).collect()
    }

    pub(super) fn standby_of(&self, set: u64) -> Option<u16> {
        self.standbys.iter().find(|(_, standby)| standby.set == set).map(|(number, _)| *number)
    }

    /// The number of the replica set beside set 0.
    pub(super) fn second_set(&self) -> Option<u64> {
        self.members.values().map(|member| member.set).find(|set| *set != 0)
    }

    /// The members that have served since their last start or fault.
    pub(super) fn intact(&self) -> Vec<u16> {
        self.numbers().into_iter().filter(|number| self.members[number].state == State::Serving).collect()
    }

    /// Whether every set has an intact majority that does not include this member.
    pub(super) fn can_spare(&self, spared: u16) -> bool {
        let intact = self.intact();
        self.members.values().map(|member| self.in_set(member.set)).all(|set| {
            2 * set.iter().filter(|number| **number != spared && intact.contains(number)).count() > set.len()
        })
    }

    pub(super) fn endpoints(&self, numbers: &[u16]) -> Vec<Endpoint> {
        numbers.iter().map(|number| self.network.endpoint(*number)).collect()
    }

    pub(super) fn data_directory(&self, number: u16) -> PathBuf {
        self.get(number).disk.path.join("data")
    }

    /// The directory of the store's files, which a switch in place puts one level down.
    pub(super) fn store_directory(&self, number: u16) -> PathBuf {
        let data = self.data_directory(number);
        Some(data.join("keelson-store")).filter(|store| store.exists()).unwrap_or(data)
    }

    /// `--initial-cluster` with all members.
    pub(super) fn initial_cluster(&self) -> String {
        initial_cluster(&Vec::from_iter(self.with_standbys().into_iter().map(|number| self.place(number))))
    }

    /// All flags of a member, for its start or for a command that writes its data directory.
    pub(super) fn flags(&self, number: u16) -> Vec<String> {
        let (member, mut flags) = (self.get(number), self.place(number).flags());
        flags.extend([
            format!("--strict-reconfig-check={}", self.is_strict),
            "--heartbeat-interval=200".to_owned(),
            "--bcrypt-cost=4".to_owned(),
        ]);
        if self.security != Security::Plain {
            flags.extend(certificates::flags(&self.directory));
        }
        flags.extend_from_slice(&member.flags);
        if !member.software.is_etcd {
            flags.extend_from_slice(&self.tuning);
        }
        flags.extend(member.software.hold.map(|version| format!("--max-cluster-version={version}")));
        flags.extend(member.has_force_flag.then(|| "--force-new-cluster".to_owned()));
        flags
    }

    pub(super) fn start(&mut self, number: u16) -> Result {
        let may_keep_flag = self.can_spare(number) || self.members.len() == 1;
        self.member(number).has_force_flag &= may_keep_flag;
        let has_outage = self.outage.is_some() || self.intact().is_empty();
        let (flags, log) = (self.flags(number), self.directory.join(format!("m{number}.log")));
        let member = self.member(number);
        assert!(member.process.is_none(), "m{number} runs already");
        member.saw_outage = has_outage;
        member.process = Some(start_process(&member.software.binary, &flags, &log)?);
        Ok(())
    }

    /// Kills a member with SIGKILL, which also ends its outage.
    pub(super) fn kill(&mut self, number: u16) -> Result {
        self.check_exits()?;
        self.take_process(number).map(drop)
    }

    /// Stops a member with SIGTERM, which also ends its outage. Fails if the process does not exit in time.
    pub(super) async fn stop(&mut self, number: u16) -> Result {
        self.check_exits()?;
        let Some(mut process) = self.take_process(number)? else { return Ok(()) };
        process.stop();
        self.wait_for_exit(&format!("m{number} shuts down"), SHUTDOWN_MAX, &mut process).await.map(drop)
    }

    pub(super) async fn kill_or_stop(&mut self, number: u16, kills: bool) -> Result {
        if kills { self.kill(number) } else { self.stop(number).await }
    }

    /// Records that a member has a fault, whose end is not scheduled yet.
    pub(super) fn begin_outage(&mut self, member: u16, fault: Fault) {
        self.member(member).state = State::Unconfirmed;
        self.members
            .values_mut()
            .chain(self.standbys.values_mut())
            .for_each(|member| member.saw_outage = true);
        self.outage = Some(Outage { member, fault, until: None });
    }

    pub(super) fn end_outage(&mut self) -> Result {
        let Some(Outage { member: number, fault, .. }) = self.outage.take() else { return Ok(()) };
        self.network.silence(None)?;
        let member = self.member(number);
        match (&mut member.process, fault) {
            (None, _) => self.start(number)?,
            (Some(process), Fault::Pause) => process.signal(Signal::CONT),
            (Some(_), Fault::FullDisk) => member.disk.enlarge()?,
            (Some(_), _) => {}
        }
        Ok(())
    }

    /// Runs `future`, which must complete within `limit`. `what` describes the awaited event.
    pub(super) async fn wait<T>(
        &mut self,
        what: &str,
        limit: Duration,
        future: impl Future<Output = T>,
    ) -> Result<T> {
        let (deadline, mut future) = (Instant::now() + limit, pin!(future));
        loop {
            if self.outage.and_then(|outage| outage.until).is_some_and(|until| until <= Instant::now()) {
                self.end_outage()?;
            }
            self.check_exits()?;
            if let Ok(value) = tokio::time::timeout(POLL, &mut future).await {
                return Ok(value);
            }
            if Instant::now() > deadline {
                return Err(Finding::new("timeout", format!("not within {limit:?}: {what}")));
            }
        }
    }

    pub(super) async fn sleep(&mut self, duration: Duration) -> Result {
        self.wait("a timer fires", duration + SHUTDOWN_MAX, tokio::time::sleep(duration)).await
    }

    /// Waits for `process` to exit, and returns whether its exit status was 0.
    pub(super) async fn wait_for_exit(
        &mut self,
        what: &str,
        limit: Duration,
        process: &mut Process,
    ) -> Result<bool> {
        Ok(self.wait(what, limit, process.wait(EXIT_POLL)).await?.success())
    }

    fn get(&self, number: u16) -> &Member {
        self.members.get(&number).unwrap_or_else(|| &self.standbys[&number])
    }

    fn place(&self, number: u16) -> testbed::Member {
        self.network.place(number, self.data_directory(number))
    }

    fn with_standbys(&self) -> Vec<u16> {
        self.members.keys().chain(self.standbys.keys()).copied().collect()
    }

    fn take_process(&mut self, number: u16) -> Result<Option<Process>> {
        if self.outage.is_some_and(|outage| outage.member == number) {
            if self.member(number).process.is_some() {
                self.end_outage()?;
            }
            self.outage = None;
        }
        let member = self.member(number);
        member.state = State::Unconfirmed;
        Ok(member.process.take())
    }

    fn check_exits(&mut self) -> Result {
        for number in self.with_standbys() {
            let identity = self.data_directory(number).join("IDENTITY");
            let member = self.member(number);
            let Some(process) = member.process.as_mut().filter(|_| member.state != State::Leaving) else {
                continue;
            };
            let Some(status) = process.exit_status() else { continue };
            let output = process.read_output();
            let last = output.lines().last().unwrap_or_default();
            // As in etcd, a new member exits if it reaches no peer or cannot create its first files, and its
            // supervisor restarts it.
            let is_expected = last.contains("could not retrieve cluster information")
                || (last.contains("No space left on device") && !identity.exists());
            if !(member.saw_outage && is_expected) {
                return Err(Finding::new("exited", format!("m{number}, {status}: {last}")));
            }
            member.process = None;
            self.start(number)?;
        }
        Ok(())
    }
}
