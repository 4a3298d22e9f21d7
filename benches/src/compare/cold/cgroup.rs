//! Finds the cgroup of this process, in version 1 or 2.

use std::path::{Path, PathBuf};

/// This process's directory in the hierarchy that has the block I/O controller, from /proc/self/cgroup and
/// /proc/self/mounts.
pub(super) fn own(cgroups: &str, mounts: &str) -> Option<PathBuf> {
    let has_controller = |list: &str| list.split(',').any(|name| name == "blkio");
    let find = |kind: &str, is_wanted: &dyn Fn(&str) -> bool| {
        let mut entries = cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let (_, path) = entries.find(|(controllers, _)| is_wanted(controllers))?;
        let mut mounts = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let mount = mounts.find(|fields| {
            fields.len() > 3 && fields[2] == kind && (kind == "cgroup2" || has_controller(fields[3]))
        })?;
        Some(Path::new(mount[1]).join(path.trim_start_matches('/')))
    };
    find("cgroup", &has_controller).or_else(|| find("cgroup2", &str::is_empty))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_cgroup_is_found_in_both_versions() {
        let mounts = "cgroup /c/set cgroup rw,cpuset 0 0\ncgroup /c/io cgroup rw,blkio,cpuacct 0 0\ncgroup2 /c/two cgroup2 rw 0 0\n";
        for (cgroups, want) in [
            ("3:cpuset:/x\n1:blkio,cpuacct:/a\n0::/b\n", Some("/c/io/a")),
            ("0::/b\n", Some("/c/two/b")),
            ("3:cpuset:/x\n", None),
        ] {
            assert_eq!(own(cgroups, mounts), want.map(PathBuf::from), "{cgroups}");
        }
    }
}
