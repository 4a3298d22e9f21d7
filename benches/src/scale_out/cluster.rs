//! A cluster on this machine whose sets each own an equal part of the keys, and what its members have used.

#![allow(clippy::disallowed_methods, reason = "the data of real programs")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::results::{Resource, Shape};
use crate::cli::ScaleOutArgs;
use crate::client::{Connection, Endpoint, Failure};
use crate::compare::members::{loopback, placement_flags};
use crate::compare::upkeep::{metric_sum, scrape};
use crate::launch::{Process, check_ports_free, shell_line};
use crate::load::payload::Keys;
use crate::load::process::{self, Processes};

pub(super) const PREFIX: &str = "/load/";
pub(super) const KEY_BYTES: usize = 32;
pub(super) const VALUE_BYTES: usize = 1024;

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const HOME_THREAD: &str = "keelson-shard-0";

/// A running cluster. Dropping it kills the members and removes their data.
pub(crate) struct Cluster {
    pub(crate) keys: Keys,
    /// Each member's client port and process.
    members: Vec<(u16, Process)>,
    directory: PathBuf,
    is_secure: bool,
}

/// How to start a [`Cluster`].
pub(crate) struct Launch<'a> {
    /// The parent of the members' temporary directory.
    pub(crate) parent: &'a Path,
    /// The first of two ports per member.
    pub(crate) port: u16,
    /// Each member's command, up to its flags.
    pub(crate) commands: Vec<Vec<String>>,
    /// The port of each member's proxy; empty if peers connect directly.
    pub(crate) proxy_ports: Vec<u16>,
    pub(crate) flags: Vec<String>,
    /// The values of `--keelson-flag`, which come last.
    pub(crate) user_flags: &'a [String],
    pub(crate) quota_mib: u64,
    pub(crate) is_secure: bool,
}

/// The client port of a member. The next one is its peer port.
pub(super) fn client_port(first_port: u16, member: usize) -> u16 {
    first_port + 2 * member as u16
}

/// The boundaries that divide `keys` into equal parts.
pub(crate) fn boundaries(keys: &Keys, parts: usize) -> Vec<String> {
    let first_key = |part| keys.key(keys.count * part / parts as u64).escape_ascii().to_string();
    (1..parts as u64).map(first_key).collect()
}

/// What one member has used since its start.
#[derive(Clone, Default)]
pub(super) struct Usage {
    pub(super) resources: BTreeMap<Resource, f64>,
    pub(super) home_entries: f64,
}

impl Cluster {
    /// Starts an empty cluster, with boundaries for `key_count` keys, and waits until every member serves.
    pub(super) async fn start(
        args: &ScaleOutArgs,
        keelson: &Path,
        shape: Shape,
        key_count: u64,
        quota_mib: u64,
    ) -> Result<Cluster, Failure> {
        let (keys, mut flags) = (Keys::new(PREFIX, KEY_BYTES, key_count)?, Vec::new());
        if shape.sets > 1 {
            flags.push(format!("--replication-factor={}", shape.members / shape.sets));
            flags.push(format!("--raft-boundaries={}", boundaries(&keys, shape.sets).join(",")));
        }
        let commands = vec![vec![keelson.display().to_string()]; shape.members];
        let launch = Launch {
            parent: &args.directory,
            port: args.port,
            commands,
            proxy_ports: Vec::new(),
            flags,
            user_flags: &args.keelson_flag,
            quota_mib,
            is_secure: false,
        };
        Cluster::launch(keys, launch).await
    }

    /// Starts an empty cluster, and waits until every member serves.
    pub(crate) async fn launch(keys: Keys, launch: Launch<'_>) -> Result<Cluster, Failure> {
        let Launch { parent, port, commands, proxy_ports, flags, user_flags, quota_mib, is_secure } = launch;
        let directory = parent.join(format!("run-{}", std::process::id()));
        fs::create_dir_all(parent)
            .and_then(|()| fs::create_dir(&directory))
            .map_err(|error| Failure::Usage(format!("cannot create `{}`: {error}", directory.display())))?;
        let mut cluster = Cluster { keys, members: Vec::new(), directory, is_secure };
        let ports: Vec<u16> = (0..commands.len()).map(|member| client_port(port, member)).collect();
        let proxies = BTreeMap::from_iter(ports.iter().copied().zip(proxy_ports));
        let advertised = |port| proxies.get(&port).copied().unwrap_or(port + 1);
        let mut common =
            vec![format!("--quota-backend-bytes={}", quota_mib << 20), "--log-level=warn".to_owned()];
        common.extend(flags);
        check_ports_free(ports.iter().flat_map(|port| [*port, port + 1]))?;
        for (command, &port) in commands.iter().zip(&ports) {
            let own = placement_flags(port, ports.iter().copied(), advertised, &cluster.directory, is_secure);
            let line = shell_line(&[&command[..], &own, &common, user_flags].concat());
            let log = cluster.directory.join(format!("at-{port}.log"));
            cluster.members.push((port, Process::start_shell(&line, &log)?));
        }
        for (port, server) in &mut cluster.members {
            server.ready(&loopback(&[*port], is_secure), READY_TIMEOUT).await?;
        }
        Ok(cluster)
    }

    pub(super) fn endpoint(&self, member: usize) -> Endpoint {
        loopback(&[self.members[member].0], self.is_secure)
    }

    /// An endpoint whose connections go to all members in turn.
    pub(super) fn all_members(&self) -> Endpoint {
        loopback(&Vec::from_iter(self.members.iter().map(|(port, _)| *port)), self.is_secure)
    }

    /// One connection to each member.
    pub(crate) async fn connect(&self) -> Result<Vec<Connection>, Failure> {
        self.all_members().connect(self.members.len()).await
    }

    /// Prints each member's last warnings and errors to stderr.
    pub(crate) fn print_log_ends(&self) {
        for (number, (_, server)) in (1..).zip(&self.members) {
            eprintln!("log of member {number}: {}", server.log_end());
        }
    }

    pub(super) fn processes(&self) -> Processes {
        Processes(self.members.iter().map(|(_, server)| server.pid()).collect())
    }

    /// Fills in each member's metrics. A scrape takes CPU time, so it belongs outside the calls of
    /// [`Cluster::add_cpu`].
    pub(super) fn add_metrics(&self, usage: &mut [Usage]) -> Result<(), Failure> {
        for ((port, _), usage) in self.members.iter().zip(usage) {
            let text =
                scrape(*port).ok_or_else(|| Failure::Transport(format!("no metrics at port {port}")))?;
            for (resource, series) in [
                (Resource::Log, "keelson_engine_logged_bytes_total"),
                (Resource::Syncs, "etcd_disk_wal_fsync_duration_seconds_count"),
                (Resource::PeerBytes, "etcd_network_peer_sent_bytes_total"),
                (Resource::Stored, "etcd_mvcc_db_total_size_in_bytes"),
            ] {
                usage.resources.insert(resource, sum(&text, series)?);
            }
            usage.home_entries = sum(&text, "keelson_raft_entries_total{group=\"0\"}")?;
        }
        Ok(())
    }

    /// Fills in the CPU time up to now, in microseconds.
    pub(super) fn add_cpu(&self, usage: &mut [Usage]) -> Result<(), Failure> {
        for ((_, server), usage) in self.members.iter().zip(usage) {
            let pid = server.pid();
            let home = process::thread_nanos(pid, HOME_THREAD).ok_or_else(|| {
                Failure::Transport(format!("no CPU time for thread {HOME_THREAD} of process {pid}"))
            })?;
            let all = process::sample(&pid.to_string())?.cpu_nanos;
            usage
                .resources
                .extend([(Resource::Cpu, all as f64 / 1e3), (Resource::HomeThread, home as f64 / 1e3)]);
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.members.clear();
        if let Err(error) = fs::remove_dir_all(&self.directory) {
            eprintln!("keelson-load: cannot remove `{}`: {error}", self.directory.display());
        }
    }
}

/// The value of `series` in `metrics`. A name without labels gives the sum over all series of that metric.
fn sum(metrics: &str, series: &str) -> Result<f64, Failure> {
    metric_sum(metrics, series)
        .ok_or_else(|| Failure::Transport(format!("a member does not export {series}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_are_added_up_by_their_whole_name() {
        let metrics = "# HELP sent 9\nsent{To=\"a\"} 1\nsent{To=\"b\"} 2e1\nsent_more 7\n";
        assert_eq!((sum(metrics, "sent"), sum(metrics, "sent{To=\"a\"}")), (Ok(21.0), Ok(1.0)));
        assert!(sum(metrics, "sen").is_err());
    }
}
