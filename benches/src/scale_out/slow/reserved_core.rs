//! A real core for one member. The scheduler would otherwise wake the load generator on the member's core.

use std::process::Command;

use super::meter::allowed_cpus;
use crate::client::Failure;

/// Keeps this process's main thread off the first of `cpus` until it is dropped.
pub(super) struct ReservedCore {
    cpus: Vec<u32>,
}

impl ReservedCore {
    pub(super) fn reserve() -> Result<ReservedCore, Failure> {
        let cpus = allowed_cpus()?;
        if cpus.len() < 2 {
            return Err(Failure::Usage("`validate` needs two cores".to_owned()));
        }
        set_affinity(&cpus[1..])?;
        Ok(ReservedCore { cpus })
    }

    /// The words before a command that pin it to the core.
    pub(super) fn wrapper(&self) -> [String; 3] {
        ["taskset".to_owned(), "-c".to_owned(), self.cpus[0].to_string()]
    }
}

impl Drop for ReservedCore {
    fn drop(&mut self) {
        if let Err(failure) = set_affinity(&self.cpus) {
            eprintln!("keelson-load: {failure}");
        }
    }
}

fn set_affinity(cpus: &[u32]) -> Result<(), Failure> {
    let list = Vec::from_iter(cpus.iter().map(u32::to_string)).join(",");
    let output = Command::new("taskset").args(["-pc", &list, &std::process::id().to_string()]).output();
    let output = output.map_err(|error| Failure::Usage(format!("`validate` needs `taskset`: {error}")))?;
    if !output.status.success() {
        return Err(Failure::Usage(format!("taskset failed: {}", String::from_utf8_lossy(&output.stderr))));
    }
    Ok(())
}
