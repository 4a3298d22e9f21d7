//! CPU limits for this process's children, with cgroups of version 1 or 2.
//!
//! It writes only inside directories that it has created, and removes them. It enables no controller and moves no other process.

#![allow(clippy::disallowed_methods, reason = "limits of real programs")]

use std::fs;
use std::path::{Path, PathBuf};

use crate::client::Failure;
use crate::load::cgroup::own;
use crate::load::process::Processes;

/// Short, so that a throttled member does not miss heartbeats.
const PERIOD_MICROS: u32 = 10_000;

/// One cgroup for each member. Its processes must have ended before it is dropped.
pub(super) struct Cgroups(Vec<PathBuf>);

impl Cgroups {
    /// Creates `count` of them below `parent`, by default this process's own cgroup. The error says why that is not possible.
    pub(super) fn create(parent: Option<&Path>, count: usize, percent: u32) -> Result<Cgroups, String> {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let parent = parent
            .map(Path::to_owned)
            .or_else(|| own("cpu", &read("/proc/self/cgroup"), &read("/proc/self/mounts")));
        let parent = parent.ok_or("no cgroup file system with the cpu controller is mounted")?;
        let (mut cgroups, quota) = (Cgroups(Vec::new()), PERIOD_MICROS / 100 * percent);
        for member in 0..count {
            let directory = parent.join(format!("keelson-load-{}-{member}", std::process::id()));
            let failed = |error| {
                format!("cannot create a cgroup in {}: {error}; name another with --cgroup", parent.display())
            };
            fs::create_dir(&directory).map_err(failed)?;
            cgroups.0.push(directory.clone());
            let set = |file, value: String| fs::write(directory.join(file), value).map_err(failed);
            if directory.join("cpu.max").exists() {
                set("cpu.max", format!("{quota} {PERIOD_MICROS}"))?;
            } else if directory.join("cpu.cfs_quota_us").exists() {
                set("cpu.cfs_period_us", PERIOD_MICROS.to_string())?;
                set("cpu.cfs_quota_us", quota.to_string())?;
            } else {
                let parent = parent.display();
                return Err(format!(
                    "the cpu controller is not enabled below {parent}; name another cgroup with --cgroup"
                ));
            }
        }
        Ok(cgroups)
    }

    /// Moves each process into one of them.
    pub(super) fn enter(&self, processes: &Processes) -> Result<(), Failure> {
        for (directory, pid) in self.0.iter().zip(&processes.0) {
            fs::write(directory.join("cgroup.procs"), pid.to_string()).map_err(|error| {
                Failure::Usage(format!("cannot move a member to {}: {error}", directory.display()))
            })?;
        }
        Ok(())
    }
}

impl Drop for Cgroups {
    fn drop(&mut self) {
        for directory in &self.0 {
            if let Err(error) = fs::remove_dir(directory) {
                eprintln!("keelson-load: cannot remove the cgroup {}: {error}", directory.display());
            }
        }
    }
}
