//! A server under comparison: one process, or the members of a cluster on this machine.
//!
//! Loads go to the leader, of either side, or to all members starting with the leader.

use std::path::Path;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::conditions::{Conditions, certificates, proxy, syncs};
use super::runner::Options;
use super::samples::Side;
use crate::client::{Connection, Endpoint, Failure};
use crate::launch::{MemberFlags, Process, initial_cluster, shell_line};
use crate::load::process::Processes;

/// How long a server may take to start.
const READY_PATIENCE: Duration = Duration::from_secs(120);

/// The quota unless a case sets one: more than any case writes. By default etcd would stop at 2 GiB.
const QUOTA_BYTES: u64 = 64 << 30;

const POLL: Duration = Duration::from_millis(50);
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// All members of one side, running.
pub(super) struct Members {
    /// With their ports.
    servers: Vec<(u16, Process)>,
    conditions: Conditions,
}

/// Where a member on this machine serves its clients without TLS.
pub(crate) fn endpoint(port: u16) -> Endpoint {
    loopback(&[port], false)
}

pub(crate) fn loopback(ports: &[u16], is_secure: bool) -> Endpoint {
    Endpoint::new(ports.iter().map(|port| format!("127.0.0.1:{port}")).collect(), is_secure)
}

/// The flags that place the member with the client port `port` in a cluster of the members with `ports`. It
/// listens for peers at the next port, and they connect to `advertised(port)`.
pub(crate) fn placement_flags(
    port: u16,
    ports: impl Iterator<Item = u16>,
    advertised: impl Fn(u16) -> u16,
    directory: &Path,
    is_secure: bool,
) -> Vec<String> {
    let (name, url) = (|port| format!("at-{port}"), |port| loopback(&[port], is_secure).to_string());
    let member = MemberFlags {
        name: &name(port),
        data_directory: &directory.join(name(port)),
        client_url: url(port),
        listen_peer_url: url(port + 1),
        peer_url: url(advertised(port)),
    };
    let mut flags = member.to_vec();
    flags.push(initial_cluster(ports.map(|port| (name(port), url(advertised(port))))));
    flags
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
    pub(super) async fn start_proxies(&self, sides: &[Side]) -> Result<JoinSet<()>, Failure> {
        let (mut proxies, round_trip) =
            (JoinSet::new(), Duration::from_millis(self.conditions.peer_round_trip_ms.into()));
        for port in sides.iter().flat_map(|side| self.ports(*side)) {
            let Some(front) = self.proxy_port(port) else { continue };
            let taken = |error| {
                Failure::Usage(format!("cannot listen on port {front}: {error}; choose another --port"))
            };
            let listener = TcpListener::bind(("127.0.0.1", front)).await.map_err(taken)?;
            proxies.spawn(proxy::serve(listener, port + 1, move || round_trip));
        }
        Ok(proxies)
    }

    /// The shell command that starts a member.
    pub(super) fn command(&self, side: Side, port: u16) -> String {
        let program = self.program(side);
        let advertised = |port| self.proxy_port(port).unwrap_or(port + 1);
        let mut words = vec![program.binary.display().to_string()];
        words.extend(placement_flags(
            port,
            self.ports(side),
            advertised,
            &self.data(side),
            self.conditions.tls,
        ));
        words.extend([
            format!("--quota-backend-bytes={}", self.quota_bytes.unwrap_or(QUOTA_BYTES)),
            "--log-level=error".to_owned(),
        ]);
        if self.conditions.tls {
            words.extend(certificates::flags(&self.directory));
            words.push(format!("--listen-metrics-urls={}", endpoint(self.metrics_port(port))));
        }
        words.extend(program.flags.iter().cloned());
        shell_line(&words)
    }

    fn spawn(&self, side: Side, command: &str) -> Result<Process, Failure> {
        syncs::delayed(self.conditions.sync_delay(), || Process::start_shell(command, &self.log(side)))
    }
}

impl Members {
    /// Starts all of them on their directories, and waits until each answers.
    ///
    /// # Errors
    /// [`Failure`] with the end of a member's log if it does not.
    pub(super) async fn start(options: &Options, side: Side) -> Result<Members, Failure> {
        Members::start_with(options, side, |port| options.command(side, port)).await
    }

    /// As [`Members::start`], with the shell command that `command` returns for each client port.
    pub(super) async fn start_with(
        options: &Options,
        side: Side,
        command: impl Fn(u16) -> String + Sync,
    ) -> Result<Members, Failure> {
        std::fs::create_dir_all(options.data(side))?;
        let conditions = options.conditions;
        let start = |port| Ok((port, options.spawn(side, &command(port))?));
        let mut servers = options.ports(side).map(start).collect::<Result<Vec<_>, Failure>>()?;
        for (port, server) in &mut servers {
            server.ready(&loopback(&[*port], conditions.tls), READY_PATIENCE).await?;
        }
        Ok(Members { servers, conditions })
    }

    /// The member with this client port.
    pub(super) fn endpoint(&self, port: u16) -> Endpoint {
        loopback(&[port], self.conditions.tls)
    }

    /// Where loads go.
    ///
    /// # Errors
    /// As [`Members::leader`].
    pub(super) async fn load_endpoint(&self) -> Result<Endpoint, Failure> {
        let leader = self.leader().await?;
        let mut ports = vec![leader];
        ports.extend(self.ports().filter(|port| self.conditions.all_members && *port != leader));
        Ok(loopback(&ports, self.conditions.tls))
    }

    pub(super) fn processes(&self) -> Processes {
        Processes(self.servers.iter().map(|(_, server)| server.pid()).collect())
    }

    /// The client ports of all members.
    pub(super) fn ports(&self) -> impl Iterator<Item = u16> + '_ {
        self.servers.iter().map(|(port, _)| *port)
    }

    /// The client port of the member that leads.
    ///
    /// # Errors
    /// [`Failure`] if a member does not answer, or none leads.
    pub(super) async fn leader(&self) -> Result<u16, Failure> {
        for (port, _) in &self.servers {
            let mut connection = Connection::open(&self.endpoint(*port)).await?;
            let status = connection.status().await?;
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                return Ok(*port);
            }
        }
        Err(Failure::Transport("no member is the leader".to_owned()))
    }

    /// Kills the leader with SIGKILL, and waits until another member answers a linearizable read.
    ///
    /// # Errors
    /// As [`Members::leader`], and if none answers.
    pub(super) async fn lose_leader(&mut self) -> Result<(), Failure> {
        let leader = self.leader().await?;
        for (port, server) in &mut self.servers {
            if *port == leader {
                server.kill()?;
            }
        }
        let (port, survivor) =
            self.servers.iter_mut().find(|(port, _)| *port != leader).expect("it had others");
        survivor.ready(&loopback(&[*port], self.conditions.tls), READY_PATIENCE).await?;
        Ok(())
    }

    /// Kills the member with this client port with SIGKILL, starts it again, and waits until it serves a read.
    pub(super) async fn restart(&mut self, options: &Options, side: Side, port: u16) -> Result<(), Failure> {
        let (_, server) = self.servers.iter_mut().find(|(at, _)| *at == port).expect("a member's port");
        server.kill()?;
        *server = options.spawn(side, &options.command(side, port))?;
        server.ready(&loopback(&[port], self.conditions.tls), READY_PATIENCE).await.map(drop)
    }

    pub(super) fn kill(&mut self) -> Result<(), Failure> {
        self.servers.iter_mut().try_for_each(|(_, server)| server.kill())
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
