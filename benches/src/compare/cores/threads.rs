//! The CPU time of each thread of a process, from `schedstat`. Waiting for a core does not count.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use procfs_core::FromRead as _;
use procfs_core::process::Schedstat;

use crate::client::Failure;

/// A thread or a step, and its CPU time per operation.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Cost {
    pub(super) name: String,
    pub(super) us: f64,
}

/// The name and the nanoseconds so far of each thread, by its directory in `/proc`. Names repeat.
pub(super) struct Threads(BTreeMap<PathBuf, (String, u64)>);

impl Threads {
    /// # Errors
    /// [`Failure`] if the process has ended, or the kernel keeps no `schedstat`.
    pub(super) fn read(pid: u32) -> Result<Threads, Failure> {
        // A thread may end meanwhile.
        let thread = |task: PathBuf| {
            let name = fs::read_to_string(task.join("comm")).ok()?;
            let nanos = Schedstat::from_file(task.join("schedstat")).ok()?.sum_exec_runtime;
            Some((task, (name.trim_end().trim_start_matches("keelson-").to_owned(), nanos)))
        };
        let tasks = fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
        let threads = BTreeMap::from_iter(tasks.filter_map(|task| thread(task.path())));
        if threads.is_empty() {
            return Err(Failure::Transport(format!("no schedstat for the threads of process {pid}")));
        }
        Ok(Threads(threads))
    }

    /// How many are shards of Keelson.
    pub(super) fn shards(&self) -> usize {
        self.0.values().filter(|(name, _)| name.starts_with("shard-")).count()
    }

    /// What each thread has used since `before`, the busiest first.
    pub(super) fn since(&self, before: &Threads, operations: f64) -> Vec<Cost> {
        ranked(self.0.iter().map(|(task, (name, nanos))| {
            let used = nanos.saturating_sub(before.0.get(task).map_or(0, |(_, nanos)| *nanos));
            Cost { name: name.clone(), us: used as f64 / 1e3 / operations }
        }))
    }
}

/// The greatest first.
pub(super) fn ranked(costs: impl IntoIterator<Item = Cost>) -> Vec<Cost> {
    let mut costs = Vec::from_iter(costs);
    costs.sort_by(|a, b| b.us.total_cmp(&a.us));
    costs
}

pub(super) fn total_us(costs: &[Cost]) -> f64 {
    costs.iter().map(|cost| cost.us).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_of_one_name_count_apart_and_new_ones_from_zero() {
        let threads = |rows: &[(&str, u64)]| {
            Threads(rows.iter().map(|(id, nanos)| (PathBuf::from(id), ("disk".to_owned(), *nanos))).collect())
        };
        let before = threads(&[("1", 90_000), ("2", 2_000)]);
        let costs = threads(&[("1", 92_000), ("2", 8_000), ("3", 4_000)]).since(&before, 2.0);
        assert_eq!(Vec::from_iter(costs.iter().map(|cost| cost.us)), [3.0, 2.0, 1.0]);
        assert_eq!(total_us(&costs), 6.0);
    }
}
