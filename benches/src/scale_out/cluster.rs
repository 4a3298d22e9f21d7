//! A cluster on this machine whose sets each own an equal part of the keys, and what its members have used.

#![allow(clippy::disallowed_methods, reason = "the data of real programs")]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use testbed::Launch;

use super::results::{Resource, Shape};
use crate::cli::ScaleOutArgs;
use crate::client::{Connection, Endpoint, Failure};
use crate::compare::members::{Members, Scratch, member_at};
use crate::compare::upkeep::{metric_sum, scrape};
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
    members: Members,
    _directory: Scratch,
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
        flags.extend_from_slice(&args.keelson_flag);
        Cluster::launch(keelson, &args.directory, args.port, shape.members, quota_mib, &flags, keys).await
    }

    /// Starts `count` members in a new directory below `parent`, and waits until each serves. Each takes two
    /// ports, from `first_port` on.
    pub(crate) async fn launch(
        keelson: &Path,
        parent: &Path,
        first_port: u16,
        count: usize,
        quota_mib: u64,
        flags: &[String],
        keys: Keys,
    ) -> Result<Cluster, Failure> {
        let directory = parent.join(format!("run-{}", std::process::id()));
        fs::create_dir_all(parent)
            .and_then(|()| fs::create_dir(&directory))
            .map_err(|error| Failure::Usage(format!("cannot create `{}`: {error}", directory.display())))?;
        let directory = Scratch(directory);
        let defaults = [format!("--quota-backend-bytes={}", quota_mib << 20), "--log-level=warn".to_owned()];
        let member = |port| (member_at(port, &directory.0), [&defaults[..], flags].concat());
        let launch = Launch {
            program: vec![keelson.display().to_string()],
            members: (first_port..).step_by(2).take(count).map(member).collect(),
            logs: directory.0.clone(),
            sync_delay: Duration::ZERO,
        };
        Ok(Cluster { keys, members: Members::launch(launch, READY_TIMEOUT).await?, _directory: directory })
    }

    pub(super) fn endpoint(&self, member: usize) -> Endpoint {
        self.members.endpoint(self.members.ports().nth(member).expect("a member"))
    }

    /// One connection to each member.
    pub(crate) async fn connect(&self) -> Result<Vec<Connection>, Failure> {
        self.members.all().connect(self.members.ports().count()).await
    }

    /// Prints each member's last warnings and errors to stderr.
    pub(crate) fn print_log_ends(&self) {
        for (number, process) in (1..).zip(&self.members.cluster.processes) {
            eprintln!("log of member {number}: {}", process.log_end());
        }
    }

    pub(super) fn processes(&self) -> Processes {
        self.members.processes()
    }

    /// Fills in each member's metrics. A scrape takes CPU time, so it belongs outside the calls of
    /// [`Cluster::add_cpu`].
    pub(super) fn add_metrics(&self, usage: &mut [Usage]) -> Result<(), Failure> {
        for (port, usage) in self.members.ports().zip(usage) {
            let text =
                scrape(port).ok_or_else(|| Failure::Transport(format!("no metrics at port {port}")))?;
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
        for (pid, usage) in self.processes().0.into_iter().zip(usage) {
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
