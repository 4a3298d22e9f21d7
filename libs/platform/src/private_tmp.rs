//! Recognizes the temporary directories of a systemd service with `PrivateTmp`, by their mounts.

use std::os::fd::AsRawFd as _;
use std::path::Path;

use procfs_core::process::MountInfo;

/// Whether `path`, which need not exist, is in a directory that systemd deletes when this process's service
/// stops. Follows symbolic links. False without `/proc`.
#[must_use]
pub fn is_in_private_tmp(path: &Path) -> bool {
    mount_of(path).is_some_and(|mount| is_private(&mount))
}

/// The mount of the nearest ancestor of `path` that exists.
#[expect(clippy::disallowed_methods, reason = "only the directory's mount is needed")]
fn mount_of(path: &Path) -> Option<MountInfo> {
    // An unrelated mount point need not be UTF-8.
    let read = |path: &str| Some(String::from_utf8_lossy(&std::fs::read(path).ok()?).into_owned());
    let path = std::path::absolute(path).ok()?;
    let directory = std::fs::File::open(path.ancestors().find(|path| path.is_dir())?).ok()?;
    let info = read(&format!("/proc/self/fdinfo/{}", directory.as_raw_fd()))?;
    let id: i32 = info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim().parse().ok()?;
    read("/proc/self/mountinfo")?.lines().flat_map(MountInfo::from_line).find(|mount| mount.mnt_id == id)
}

fn is_private(mount: &MountInfo) -> bool {
    matches!(mount.mount_point.to_str(), Some("/tmp" | "/var/tmp"))
        && mount.root.contains("/systemd-private-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_mounts_of_private_tmp_are_private() {
        for (root, mount_point, want, why) in [
            (
                "/var/tmp/systemd-private-1f-keelson-backup.service-Xy/tmp",
                "/var/tmp",
                true,
                "on the root disk",
            ),
            ("/systemd-private-1f-keelson-backup.service-Xy/tmp", "/tmp", true, "on a tmpfs"),
            ("/", "/tmp", false, "the host's own"),
            ("/srv/backups", "/var/tmp/backups", false, "BindPaths below the private directory"),
            ("/", "/", false, "any other directory"),
        ] {
            let line = format!("61 25 254:0 {root} {mount_point} rw - ext4 /dev/vda rw");
            assert_eq!(is_private(&MountInfo::from_line(&line).unwrap()), want, "{why}");
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_missing_directory_is_on_the_mount_of_its_ancestor() {
        let mount = mount_of(Path::new("/proc/missing/backups")).unwrap();
        assert_eq!(mount.mount_point, Path::new("/proc"));
    }
}
