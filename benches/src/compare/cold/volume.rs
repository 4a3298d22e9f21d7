//! A cloud volume: ext4 on a loop device with direct I/O, and a cgroup that limits requests to it.
//!
//! It changes only the device, the mount and the cgroup that it has created, and removes them when dropped.

#![allow(clippy::disallowed_methods, reason = "a volume for real programs")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::cgroup;
use crate::client::Failure;

/// The limit on requests per second. It applies to reads and writes separately, as does the throughput limit.
const IOPS: u64 = 500;
const BYTES_PER_SECOND: u64 = 100 << 20;

/// A mounted loop device and the cgroup that limits it. Its processes must have ended before it is dropped.
pub(super) struct Volume {
    pub(super) mount_point: PathBuf,
    /// The loop device's name, such as `loop0`.
    device: String,
    cgroup: PathBuf,
    _cleanup: Cleanup,
}

/// Shell commands that run on drop, the last one first.
struct Cleanup(Vec<String>);

impl Volume {
    /// Creates an empty volume in `directory`.
    pub(super) fn create(directory: &Path) -> Result<Volume, Failure> {
        let name = format!("keelson-load-{}-cold", std::process::id());
        let (mount_point, mut cleanup) = (directory.join(&name), Cleanup(Vec::new()));
        let (image, target) = (word(&mount_point.with_extension("img")), word(&mount_point));
        cleanup.0.push(format!("rm -f {image}"));
        shell(&format!("fallocate -l 3G {image}"))?;
        let path = shell(&format!("losetup --find --show --direct-io=on {image}"))?;
        cleanup.0.push(format!("losetup --detach {path}"));
        shell(&format!("mkfs.ext4 -q -E nodiscard,lazy_itable_init=0 {path} && mkdir {target}"))?;
        cleanup.0.push(format!("rmdir {target}"));
        shell(&format!("mount {path} {target}"))?;
        cleanup.0.push(format!("umount {target}"));

        let (cgroups, mounts) =
            (fs::read_to_string("/proc/self/cgroup")?, fs::read_to_string("/proc/self/mounts")?);
        let parent = cgroup::own(&cgroups, &mounts);
        let cgroup =
            parent.ok_or(Failure::Usage("--cold needs a mounted cgroup file system".to_owned()))?.join(name);
        shell(&format!("mkdir {}", word(&cgroup)))?;
        cleanup.0.push(format!("rmdir {}", word(&cgroup)));
        let device = path.trim_start_matches("/dev/").to_owned();
        limit(&cgroup, fs::read_to_string(format!("/sys/block/{device}/dev"))?.trim())?;
        Ok(Volume { mount_point, device, cgroup, _cleanup: cleanup })
    }

    /// Remounts the volume, which empties its page cache.
    pub(super) fn remount(&self) -> Result<(), Failure> {
        let target = word(&self.mount_point);
        shell(&format!("umount {target} && mount /dev/{} {target}", self.device)).map(drop)
    }

    /// The words before a command that run it under the limits.
    pub(super) fn wrapper(&self) -> [String; 3] {
        let script = format!(r#"echo $$ > {} && exec "$0" "$@""#, word(&self.cgroup.join("cgroup.procs")));
        ["sh".to_owned(), "-c".to_owned(), script]
    }

    /// The read requests that the device has completed.
    pub(super) fn reads(&self) -> Result<u64, Failure> {
        let path = format!("/sys/block/{}/stat", self.device);
        let reads = fs::read_to_string(&path)?.split_whitespace().next().and_then(|reads| reads.parse().ok());
        reads.ok_or_else(|| Failure::Usage(format!("{path} does not start with a number")))
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        for command in self.0.iter().rev() {
            if let Err(failure) = shell(command) {
                eprintln!("keelson-load: {failure}");
            }
        }
    }
}

/// Sets the limits for the device with this `MAJOR:MINOR`.
fn limit(cgroup: &Path, device: &str) -> Result<(), Failure> {
    let has_version_1 = cgroup.join("blkio.throttle.read_iops_device").exists();
    if !has_version_1 && !cgroup.join("io.max").exists() {
        return Err(Failure::Usage(format!(
            "{} has no I/O controller; run --cold from a cgroup whose children have one, such as the root",
            cgroup.display()
        )));
    }
    for direction in ["read", "write"] {
        for (unit, limit) in [("iops", IOPS), ("bps", BYTES_PER_SECOND)] {
            let (file, line) = if has_version_1 {
                (format!("blkio.throttle.{direction}_{unit}_device"), format!("{device} {limit}"))
            } else {
                ("io.max".to_owned(), format!("{device} {}{unit}={limit}", &direction[..1]))
            };
            fs::write(cgroup.join(file), line)?;
        }
    }
    Ok(())
}

/// Quotes a path for the shell.
fn word(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}

/// Runs a command, and returns its output.
fn shell(command: &str) -> Result<String, Failure> {
    let output = Command::new("sh").arg("-c").arg(command).output()?;
    if !output.status.success() {
        return Err(Failure::Usage(format!(
            "`{command}` failed: {}; --cold needs root, util-linux, e2fsprogs and 3 GiB in --directory",
            String::from_utf8_lossy(&output.stderr).trim()
        )));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_survive_the_shell() {
        for text in ["plain", "two words", "", "it's", "$HOME;`x`"] {
            assert_eq!(shell(&format!("printf '<%s>' {}", word(Path::new(text)))), Ok(format!("<{text}>")));
        }
    }
}
