//! Reads the memory limit of this process, from cgroups of version 1 or 2.

use std::path::Path;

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
    let cgroups = read(Path::new("/proc/self/cgroup"))?;
    let of_mount = |line: &str| {
        let (mount, file_system) = line.split_once(" - ")?;
        let (controller, files): (_, &[_]) = match file_system.split(' ').next()? {
            "cgroup2" => ("", &["memory.max", "memory.high"]),
            "cgroup" => ("memory", &["memory.limit_in_bytes"]),
            _ => return None,
        };
        let mut entries = cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let (_, own) = entries.find(|(names, _)| names.split(',').any(|name| name == controller))?;
        let mut paths =
            mount.split(' ').skip(3).map(|path| path.replace(r"\040", " ").replace(r"\134", r"\"));
        // A container may see only its own subtree.
        let (root, mount_point) = (paths.next()?, paths.next()?);
        let levels = Path::new(own).strip_prefix(root).ok()?.ancestors();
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
