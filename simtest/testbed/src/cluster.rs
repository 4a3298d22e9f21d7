//! Members that start together as one cluster, each with a log file.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use crate::{Member, Process, SlowSyncs, check_ports_free, initial_cluster};

/// How to start a [`Cluster`].
#[derive(Debug, Clone, Default)]
pub struct Launch {
    /// The words before a member's flags: the binary, after any command that wraps it.
    pub program: Vec<String>,
    /// Each member, with further flags, which override its own.
    pub members: Vec<(Member, Vec<String>)>,
    /// The directory for the logs, `NAME.log`.
    pub logs: PathBuf,
    /// The time that is added to each sync.
    pub sync_delay: Duration,
}

/// Dropping it kills the members. Their data stays.
pub struct Cluster {
    /// In the order of the launch's members.
    pub processes: Vec<Process>,
    launch: Launch,
    syncs: Option<SlowSyncs>,
}

impl Launch {
    /// Starts all members on their directories, without waiting for them. Fails if one of their ports is in use.
    pub fn start(self) -> io::Result<Cluster> {
        check_ports_free(self.members.iter().flat_map(|(member, _)| [member.client_port, member.peer_port]))?;
        fs::create_dir_all(&self.logs)?;
        let mut cluster = Cluster { processes: Vec::new(), launch: self, syncs: None };
        if !cluster.launch.sync_delay.is_zero() {
            SlowSyncs::check_kernel()?;
            cluster.syncs = Some(SlowSyncs::new(cluster.launch.sync_delay));
        }
        for n in 0..cluster.launch.members.len() {
            cluster.processes.push(cluster.spawn(n)?);
        }
        Ok(cluster)
    }
}

impl Cluster {
    /// The members, whether they run or not.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.launch.members.iter().map(|(member, _)| member)
    }

    /// Kills member `n` with SIGKILL, and starts it again, without waiting for it.
    pub fn restart(&mut self, n: usize) -> io::Result<()> {
        self.processes[n].kill();
        self.processes[n] = self.spawn(n)?;
        Ok(())
    }

    fn spawn(&self, n: usize) -> io::Result<Process> {
        let Launch { program, members, logs, .. } = &self.launch;
        let ((member, flags), all) = (&members[n], Vec::from_iter(self.members().cloned()));
        let mut command = Command::new(&program[0]);
        command.args(&program[1..]).args(member.flags()).arg(initial_cluster(&all)).args(flags);
        if let Some(syncs) = &self.syncs {
            syncs.apply(&mut command);
        }
        Process::start(&mut command, &logs.join(format!("{}.log", member.name)))
    }
}
