//! CPU limits and weights for the members and the load generator, with cgroups of version 1 or 2.
//!
//! It changes only cgroups that it has created, and removes them. It enables no controller, and moves only
//! this process and its children.

#![allow(clippy::disallowed_methods, reason = "limits of real programs")]

use std::fs;
use std::path::{Path, PathBuf};

use crate::client::Failure;
use crate::load::cgroup::own;

/// Weights as multiples of the default. Members precede other processes, and the load generator with its
/// proxies precedes members.
const MEMBER_WEIGHT: u32 = 20;
const GENERATOR_WEIGHT: u32 = 100;

/// Keeps this process in a cgroup of its own until it is dropped, and creates those of the members.
pub(super) struct Cgroups {
    parent: PathBuf,
    origin: PathBuf,
    _generator: Cgroup,
}

/// A cgroup whose processes must have ended before it is dropped.
pub(super) struct Cgroup {
    directory: PathBuf,
    is_v2: bool,
}

impl Cgroups {
    /// Moves this process into a new cgroup below `parent`, which defaults to its current cgroup.
    pub(super) fn enter(parent: Option<&Path>) -> Result<Cgroups, Failure> {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let origin = own("cpu", &read("/proc/self/cgroup"), &read("/proc/self/mounts"))
            .ok_or(Failure::Usage("no cgroup file system with the cpu controller is mounted".to_owned()))?;
        let parent = parent.unwrap_or(&origin).to_owned();
        let generator = Cgroup::create(&parent, "generator", GENERATOR_WEIGHT)?;
        generator.set("cgroup.procs", std::process::id())?;
        Ok(Cgroups { parent, origin, _generator: generator })
    }

    /// A cgroup with one core, so that the member starts one shard.
    pub(super) fn for_member(&self, member: usize) -> Result<Cgroup, Failure> {
        let cgroup = Cgroup::create(&self.parent, &member.to_string(), MEMBER_WEIGHT)?;
        cgroup.allow_one_core()?;
        Ok(cgroup)
    }
}

impl Drop for Cgroups {
    fn drop(&mut self) {
        if let Err(error) = fs::write(self.origin.join("cgroup.procs"), std::process::id().to_string()) {
            eprintln!("keelson-load: cannot return to the cgroup {}: {error}", self.origin.display());
        }
    }
}

impl Cgroup {
    /// The words before a command that run it in this cgroup.
    pub(super) fn wrapper(&self) -> [String; 4] {
        ["sh", "-c", r#"echo $$ > "$0/cgroup.procs" && exec "$@""#, &self.directory.to_string_lossy()]
            .map(str::to_owned)
    }

    pub(super) fn limit(&self, quota_us: u32, period_us: u32) -> Result<(), Failure> {
        if self.is_v2 {
            return self.set("cpu.max", format!("{quota_us} {period_us}"));
        }
        // The old quota in the new period could exceed the parent's limit, which version 1 rejects.
        self.set("cpu.cfs_quota_us", -1)?;
        self.set("cpu.cfs_period_us", period_us)?;
        self.set("cpu.cfs_quota_us", quota_us)
    }

    pub(super) fn allow_one_core(&self) -> Result<(), Failure> {
        self.limit(100_000, 100_000)
    }

    fn create(parent: &Path, name: &str, weight: u32) -> Result<Cgroup, Failure> {
        let failed = |reason: String| {
            Failure::Usage(format!(
                "cannot create a cgroup in {}: {reason}; name another with --cgroup",
                parent.display()
            ))
        };
        let directory = parent.join(format!("keelson-load-{}-{name}", std::process::id()));
        fs::create_dir(&directory).map_err(|error| failed(error.to_string()))?;
        let cgroup = Cgroup { is_v2: directory.join("cpu.max").exists(), directory };
        if cgroup.is_v2 {
            cgroup.set("cpu.weight", 100 * weight)?;
        } else if cgroup.directory.join("cpu.cfs_quota_us").exists() {
            cgroup.set("cpu.shares", 1024 * weight)?;
        } else {
            return Err(failed("the cpu controller is not enabled".to_owned()));
        }
        Ok(cgroup)
    }

    fn set(&self, file: &str, value: impl ToString) -> Result<(), Failure> {
        let path = self.directory.join(file);
        fs::write(&path, value.to_string())
            .map_err(|error| Failure::Usage(format!("cannot write {}: {error}", path.display())))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.directory) {
            eprintln!("keelson-load: cannot remove the cgroup {}: {error}", self.directory.display());
        }
    }
}
