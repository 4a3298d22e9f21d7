//! Recognizes the temporary directories of a systemd service with `PrivateTmp`, by their mounts.

use std::os::fd::AsRawFd as _;
use std::path::Path;

/// Whether `path`, which need not exist, is in a directory that systemd deletes when this process's service
/// stops. Follows symbolic links. False without `/proc`.
#[must_use]
pub fn is_in_private_tmp(path: &Path) -> bool {
    mount_of(path).is_some_and(|mount| is_private(&mount))
}

/// The line of `/proc/self/mountinfo` for the nearest ancestor of `path` that exists.
#[expect(clippy::disallowed_methods, reason = "only the directory's mount is needed")]
fn mount_of(path: &Path) -> Option<String> {
    // An unrelated mount point need not be UTF-8.
    let read = |path: &str| Some(String::from_utf8_lossy(&std::fs::read(path).ok()?).into_owned());
    let path = std::path::absolute(path).ok()?;
    let directory = std::fs::File::open(path.ancestors().find(|path| path.is_dir())?).ok()?;
    let info = read(&format!("/proc/self/fdinfo/{}", directory.as_raw_fd()))?;
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim();
    read("/proc/self/mountinfo")?.lines().find(|line| line.split(' ').next() == Some(id)).map(str::to_owned)
}

fn is_private(mount: &str) -> bool {
    let fields: Vec<_> = mount.split(' ').collect();
    let [_, _, _, root, mount_point, ..] = fields[..] else { return false };
    matches!(mount_point, "/tmp" | "/var/tmp") && root.contains("/systemd-private-")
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
            assert_eq!(
                is_private(&format!("61 25 254:0 {root} {mount_point} rw - ext4 /dev/vda rw")),
                want,
                "{why}"
            );
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_missing_directory_is_on_the_mount_of_its_ancestor() {
        let mount = mount_of(Path::new("/proc/missing/backups")).unwrap();
        assert_eq!(mount.split(' ').nth(4), Some("/proc"));
    }
}
