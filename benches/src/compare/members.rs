//! A server under comparison: one process, or the members of a cluster on this machine.
//!
//! Loads go to the leader, of either side, or to all members starting with the leader.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use testbed::{Cluster, Launch, Member, Process, Proxy, certificates};

use super::runner::{self, Options};
use super::samples::Side;
use crate::client::{Connection, Endpoint, Failure, head_revision};
use crate::load::process::Processes;

/// How long a server may take to start.
pub(super) const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// The quota unless a case sets one: more than any case writes. By default etcd would stop at 2 GiB.
const QUOTA_BYTES: u64 = 64 << 30;

const POLL: Duration = Duration::from_millis(50);
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// The members of a cluster, as its clients see them. Dropping it kills them.
pub(crate) struct Members {
    cluster: Cluster,
    /// Their data, if it is temporary. It is dropped after `cluster`, once no member writes to it.
    _scratch: Option<Scratch>,
    is_secure: bool,
    /// Whether loads go to all members.
    spreads_load: bool,
}

/// A directory that is removed on drop.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(failure) = runner::remove(&self.0) {
            eprintln!("keelson-load: cannot remove `{}`: {failure}", self.0.display());
        }
    }
}

/// Where a member on this machine serves its clients without TLS.
pub(crate) fn endpoint(port: u16) -> Endpoint {
    loopback(&[port], false)
}

fn loopback(ports: &[u16], is_secure: bool) -> Endpoint {
    Endpoint::new(ports.iter().map(|port| format!("127.0.0.1:{port}")).collect(), is_secure)
}

/// The member with this client port, and its data below `directory`. It listens for peers at the next port.
fn member_at(port: u16, directory: &Path) -> Member {
    let name = format!("at-{port}");
    Member::new(&name, directory.join(&name), port, port + 1)
}

impl Options {
    /// Client port of each member; the next one is for its peers.
    fn ports(&self, side: Side) -> impl Iterator<Item = u16> + '_ {
        let members = u16::from(self.members);
        let first = self.port + if side == Side::Etcd { 0 } else { 2 * members };
        (0..members).map(move |member| first + 2 * member)
    }

    /// The port that corresponds to `port` in a second block, behind those of both sides.
    fn second_port(&self, port: u16) -> u16 {
        port + 4 * u16::from(self.members)
    }

    /// Where the member with this client port serves its metrics without TLS.
    pub(super) fn metrics_port(&self, port: u16) -> u16 {
        if self.conditions.tls { self.second_port(port) } else { port }
    }

    /// Where the peers of the member with this client port reach its proxy, if it has one.
    fn proxy_port(&self, port: u16) -> Option<u16> {
        (self.conditions.peer_round_trip_ms > 0).then(|| self.second_port(port + 1))
    }

    /// Starts the proxies that add the round trip. They outlast restarts of the members.
    ///
    /// # Errors
    /// [`Failure::Usage`] if a port is taken.
    pub(super) fn start_proxies(&self, sides: &[Side]) -> Result<Vec<Proxy>, Failure> {
        let mut proxies = Vec::new();
        for port in sides.iter().flat_map(|side| self.ports(*side)) {
            let Some(front) = self.proxy_port(port) else { continue };
            let proxy = Proxy::start(front, port + 1).map_err(Failure::usage)?;
            proxy.set_latency(Duration::from_millis(self.conditions.peer_round_trip_ms.into()) / 2);
            proxies.push(proxy);
        }
        Ok(proxies)
    }

    /// How to start the members of one side.
    pub(super) fn launch(&self, side: Side) -> Launch {
        let (program, has_tls) = (self.program(side), self.conditions.tls);
        let member = |port| {
            let quota_bytes = self.quota_bytes.unwrap_or(QUOTA_BYTES);
            let mut flags =
                vec![format!("--quota-backend-bytes={quota_bytes}"), "--log-level=error".to_owned()];
            if has_tls {
                flags.extend(certificates::flags(&self.directory));
                flags.push(format!("--listen-metrics-urls={}", endpoint(self.metrics_port(port))));
            }
            flags.extend_from_slice(&program.flags);
            let member = member_at(port, &self.data(side)).with_tls(has_tls);
            (Member { proxy_port: self.proxy_port(port), ..member }, flags)
        };
        Launch {
            program: vec![program.binary.display().to_string()],
            members: self.ports(side).map(member).collect(),
            logs: self.directory.join(format!("{}-logs", side.name())),
            sync_delay: Duration::from_millis(self.conditions.sync_delay_ms.into()),
        }
    }
}

impl Members {
    /// As [`Members::launch`], for one side of a comparison.
    pub(super) async fn start(options: &Options, side: Side) -> Result<Members, Failure> {
        let members = Members::launch(options.launch(side), READY_TIMEOUT).await?;
        Ok(Members { spreads_load: options.conditions.all_members, ..members })
    }

    /// Starts all members on their directories, and waits until each serves a linearizable read.
    ///
    /// # Errors
    /// [`Failure::Usage`] if a port is taken or the binary does not run, [`Failure::Transport`] with the end
    /// of its log if a member exits or takes longer than `timeout`.
    pub(super) async fn launch(launch: Launch, timeout: Duration) -> Result<Members, Failure> {
        let is_secure = launch.members.iter().any(|(member, _)| member.client_scheme == "https");
        let cluster = launch.start().map_err(Failure::usage)?;
        let mut members = Members { cluster, _scratch: None, is_secure, spreads_load: false };
        for n in 0..members.cluster.processes.len() {
            members.ready(n, timeout).await?;
        }
        Ok(members)
    }

    /// As [`Members::launch`], and removes the directory `data` on failure or drop.
    pub(super) async fn launch_temporary(
        launch: Launch,
        data: PathBuf,
        timeout: Duration,
    ) -> Result<Members, Failure> {
        let scratch = Scratch(data);
        let members = Members::launch(launch, timeout).await?;
        Ok(Members { _scratch: Some(scratch), ..members })
    }

    /// Starts `count` members of Keelson in a temporary directory below `parent`, and waits until each serves.
    /// Each takes two ports, from `first_port` on.
    pub(crate) async fn start_keelson(
        keelson: &Path,
        parent: &Path,
        first_port: u16,
        count: usize,
        quota_mib: u64,
        flags: &[String],
    ) -> Result<Members, Failure> {
        let directory = parent.join(format!("run-{}", std::process::id()));
        fs::create_dir_all(parent)
            .and_then(|()| fs::create_dir(&directory))
            .map_err(|error| Failure::Usage(format!("cannot create `{}`: {error}", directory.display())))?;
        let defaults = [format!("--quota-backend-bytes={}", quota_mib << 20), "--log-level=warn".to_owned()];
        let member = |port| (member_at(port, &directory), [&defaults[..], flags].concat());
        let launch = Launch {
            program: vec![keelson.display().to_string()],
            members: (first_port..).step_by(2).take(count).map(member).collect(),
            logs: directory.clone(),
            sync_delay: Duration::ZERO,
        };
        Members::launch_temporary(launch, directory, TIMEOUT).await
    }

    /// Member `n`, counted from 0.
    pub(crate) fn nth(&self, n: usize) -> Endpoint {
        self.endpoint(self.ports().nth(n).expect("a member"))
    }

    /// The member with this client port.
    pub(crate) fn endpoint(&self, port: u16) -> Endpoint {
        loopback(&[port], self.is_secure)
    }

    /// An endpoint whose connections go to the members in turn.
    pub(crate) fn all(&self) -> Endpoint {
        loopback(&Vec::from_iter(self.ports()), self.is_secure)
    }

    /// One connection to each member.
    pub(crate) async fn connect(&self) -> Result<Vec<Connection>, Failure> {
        self.all().connect(self.ports().count()).await
    }

    /// Prints the end of each member's log to stderr.
    pub(crate) fn print_log_ends(&self) {
        for (number, process) in (1..).zip(&self.cluster.processes) {
            eprintln!("log of member {number}: {}", process.log_end());
        }
    }

    /// Where loads go.
    ///
    /// # Errors
    /// As [`Members::leader`].
    pub(super) async fn load_endpoint(&self) -> Result<Endpoint, Failure> {
        let leader = self.leader().await?;
        let mut ports = vec![leader];
        ports.extend(self.ports().filter(|port| self.spreads_load && *port != leader));
        Ok(loopback(&ports, self.is_secure))
    }

    pub(crate) fn processes(&self) -> Processes {
        Processes(self.cluster.processes.iter().map(Process::pid).collect())
    }

    /// The client ports of all members.
    pub(crate) fn ports(&self) -> impl Iterator<Item = u16> + '_ {
        self.cluster.members().map(|member| member.client_port)
    }

    /// The client port of the member that leads.
    ///
    /// # Errors
    /// [`Failure`] if a member does not answer, or none leads.
    pub(super) async fn leader(&self) -> Result<u16, Failure> {
        for port in self.ports() {
            let mut connection = Connection::open(&self.endpoint(port)).await?;
            let status = connection.status().await?;
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                return Ok(port);
            }
        }
        Err(Failure::Transport("no member is the leader".to_owned()))
    }

    /// Kills the leader with SIGKILL, and waits until another member answers a linearizable read.
    ///
    /// # Errors
    /// As [`Members::leader`], and if none answers.
    pub(super) async fn lose_leader(&mut self) -> Result<(), Failure> {
        let leader = self.position(self.leader().await?);
        self.cluster.processes[leader].kill();
        self.ready(usize::from(leader == 0), READY_TIMEOUT).await
    }

    /// Kills the member with this client port with SIGKILL, starts it again, and waits until it serves a read.
    pub(super) async fn restart(&mut self, port: u16) -> Result<(), Failure> {
        let n = self.position(port);
        self.cluster.restart(n)?;
        self.ready(n, READY_TIMEOUT).await
    }

    pub(super) fn kill(&mut self) {
        self.cluster.processes.iter_mut().for_each(Process::kill);
    }

    fn position(&self, port: u16) -> usize {
        self.ports().position(|at| at == port).expect("a member's port")
    }

    async fn ready(&mut self, n: usize, timeout: Duration) -> Result<(), Failure> {
        let endpoint = self.nth(n);
        self.cluster.processes[n].ready(timeout, async || head_revision(&endpoint).await).await?;
        Ok(())
    }
}

/// Polls until `is_done`, for at most [`TIMEOUT`].
pub(super) async fn wait_for(
    what: &str,
    is_done: impl AsyncFn() -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let polling = async {
        while !is_done().await? {
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    };
    let late = |_| Failure::Transport(format!("timed out after {TIMEOUT:?} waiting for {what}"));
    tokio::time::timeout(TIMEOUT, polling).await.map_err(late)?
}
