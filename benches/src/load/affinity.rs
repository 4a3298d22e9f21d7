//! Real cores for one member. The scheduler would otherwise wake the load generator on the member's cores.

use std::process::Command;

use procfs_core::FromRead as _;
use procfs_core::process::Status;

use crate::client::Failure;

/// Keeps this process's main thread off the first `count` of `cpus` until it is dropped, unless those are
/// all of them.
pub(crate) struct ReservedCores {
    cpus: Vec<u32>,
    count: usize,
}

impl ReservedCores {
    /// # Errors
    /// [`Failure::Usage`] without `taskset`, or with fewer cores than two or `count`.
    pub(crate) fn reserve(count: usize) -> Result<ReservedCores, Failure> {
        let (cpus, needed) = (allowed_cpus()?, count.max(2));
        if cpus.len() < needed {
            return Err(Failure::Usage(format!("pinning a member needs {needed} cores")));
        }
        if cpus.len() > count {
            set_affinity(&cpus[count..])?;
        }
        Ok(ReservedCores { cpus, count })
    }

    /// The words before a command that pin it to the cores.
    pub(crate) fn wrapper(&self) -> [String; 3] {
        ["taskset".to_owned(), "-c".to_owned(), list(&self.cpus[..self.count])]
    }
}

impl Drop for ReservedCores {
    fn drop(&mut self) {
        if let Err(failure) = set_affinity(&self.cpus) {
            eprintln!("keelson-load: {failure}");
        }
    }
}

/// The CPUs on which this process may run; at least one.
fn allowed_cpus() -> Result<Vec<u32>, Failure> {
    let ranges = Status::from_file("/proc/self/status").ok().and_then(|status| status.cpus_allowed_list);
    let ranges =
        ranges.ok_or(Failure::Usage("cannot read the allowed CPUs from /proc/self/status".to_owned()))?;
    Ok(ranges.into_iter().flat_map(|(first, last)| first..=last).collect())
}

fn set_affinity(cpus: &[u32]) -> Result<(), Failure> {
    let output = Command::new("taskset").args(["-pc", &list(cpus), &std::process::id().to_string()]).output();
    let output =
        output.map_err(|error| Failure::Usage(format!("pinning a member needs `taskset`: {error}")))?;
    if !output.status.success() {
        return Err(Failure::Usage(format!("taskset failed: {}", String::from_utf8_lossy(&output.stderr))));
    }
    Ok(())
}

fn list(cpus: &[u32]) -> String {
    Vec::from_iter(cpus.iter().map(u32::to_string)).join(",")
}
