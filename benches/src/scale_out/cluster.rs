//! A cluster on this machine whose sets each own an equal part of the keys, and what its members have used.

use std::collections::BTreeMap;
use std::path::Path;

use super::results::{Resource, Shape};
use crate::cli::ScaleOutArgs;
use crate::client::Failure;
use crate::compare::members::Members;
use crate::compare::upkeep::{metric_sum, scrape};
use crate::load::payload::Keys;
use crate::load::process;

pub(super) const PREFIX: &str = "/load/";
pub(super) const KEY_BYTES: usize = 32;
pub(super) const VALUE_BYTES: usize = 1024;

const HOME_THREAD: &str = "keelson-shard-0";

/// A running cluster. Dropping it kills the members and removes their data.
pub(super) struct Cluster {
    pub(super) keys: Keys,
    pub(super) members: Members,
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
            flags.push(format!("--raft-boundaries={}", keys.boundaries(shape.sets).join(",")));
        }
        flags.extend_from_slice(&args.keelson_flag);
        let members =
            Members::start_keelson(keelson, &args.directory, args.port, shape.members, quota_mib, &flags)
                .await?;
        Ok(Cluster { keys, members })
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
        for (pid, usage) in self.members.processes().0.into_iter().zip(usage) {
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
