//! Reads the memory limit of this process, from cgroups of version 1 or 2.

use std::path::Path;

use procfs_core::process::MountInfo;
use procfs_core::{FromRead as _, ProcessCGroups};

/// Limits from this value on mean unlimited: cgroup v1 reports the absence of a limit as a number close to
/// 2^63.
const UNLIMITED_BYTES: u64 = 1 << 62;

/// The lowest memory limit of this process's cgroup and its visible ancestors; `None` without a limit, or
/// without cgroups.
#[must_use]
pub fn memory_limit_bytes() -> Option<u64> {
    // An unrelated mount point need not be UTF-8.
    limit(|path| Some(String::from_utf8_lossy(&std::fs::read(path).ok()?).into_owned()))
}

fn limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let cgroups = ProcessCGroups::from_read(read(Path::new("/proc/self/cgroup"))?.as_bytes()).ok()?.0;
    let of_mount = |line: &str| {
        let mount = MountInfo::from_line(line).ok()?;
        let has_memory = |names: &[String]| names.iter().any(|name| name == "memory");
        let (own, files): (_, &[_]) = match &*mount.fs_type {
            "cgroup2" => (cgroups.iter().find(|it| it.hierarchy == 0)?, &["memory.max", "memory.high"]),
            "cgroup" => (cgroups.iter().find(|it| has_memory(&it.controllers))?, &["memory.limit_in_bytes"]),
            _ => return None,
        };
        // procfs-core leaves the kernel's escapes in paths.
        let unescaped = |path: &str| path.replace(r"\040", " ").replace(r"\134", r"\");
        // A container may see only its own subtree.
        let (root, mount_point) = (unescaped(&mount.root), unescaped(mount.mount_point.to_str()?));
        let levels = Path::new(&own.pathname).strip_prefix(root).ok()?.ancestors();
        levels
            .flat_map(|level| files.iter().map(move |file| level.join(file)))
            .filter_map(|file| read(&Path::new(&mount_point).join(file))?.trim().parse::<u64>().ok())
            .min()
    };
    read(Path::new("/proc/self/mountinfo"))?
        .lines()
        .filter_map(of_mount)
        .min()
        .filter(|bytes| *bytes < UNLIMITED_BYTES)
}

#[test]
fn the_lowest_memory_limit_applies() {
    let (v1, v2) = ("/ /c rw - cgroup", "/ /c rw shared:9 - cgroup2");
    for (cgroups, mount, files, want, why) in [
        ("0::/", v2, "memory.max=5", Some(5), "a container"),
        ("0::/a/b", v2, "a/b/memory.max=9 a/memory.max=7", Some(7), "a parent's"),
        ("0::/a", v2, "a/memory.max=max a/memory.high=3", Some(3), "systemd's MemoryHigh"),
        ("0::/a", v2, "a/memory.max=max b/memory.max=1", None, "a sibling's"),
        ("2:cpu:/b\n1:memory:/a\n0::/", v1, "a/memory.limit_in_bytes=5", Some(5), "version 1"),
        ("1:memory:/", v1, "memory.limit_in_bytes=9223372036854771712", None, "unlimited"),
        (r"1:memory:/a\x2d", r"/a\134x2d /c ro - cgroup", "memory.limit_in_bytes=5", Some(5), "a subtree"),
        ("0::/", "/ /c rw - tmpfs", "memory.max=5", None, "not mounted"),
    ] {
        let read = |path: &Path| match path.to_str()? {
            "/proc/self/cgroup" => Some(cgroups.to_owned()),
            "/proc/self/mountinfo" => Some(format!("30 20 0:26 {mount} none rw\n")),
            path => files
                .split(' ')
                .find_map(|file| Some(format!("/c/{file}\n").strip_prefix(path)?[1..].to_owned())),
        };
        assert_eq!(limit(read), want, "{why}");
    }
}
