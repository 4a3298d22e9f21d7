//! Chooses the data directory of a member without `--data-dir`: Keelson's `NAME.keelson`, or etcd's
//! `NAME.etcd` for a member that takes etcd's place.
//!
//! INVARIANTS
//! * A directory with a store is preferred whatever the flags, so no later start serves an empty one.
//! * Otherwise a server takes `NAME.etcd` if that has etcd's data, which it then imports or rejects. It never
//!   creates an empty store beside that data.

use std::path::{Path, PathBuf};

use super::{Notice, Purpose};
use crate::data_dir::{IMPORTED_STORE, has_store};
use crate::values::spelling::Remedies;

/// The default data directory of member `name`. `imports` is the value of `--import-etcd-data`.
pub(super) fn choose(
    name: &str,
    (purpose, imports): (Purpose, bool),
    remedies: Remedies,
    notices: &mut Vec<Notice>,
) -> PathBuf {
    let (own, etcds) = (format!("{name}.keelson"), format!("{name}.etcd"));
    let is_used = |dir: &str| has_store(Path::new(dir)) || has_store(&Path::new(dir).join(IMPORTED_STORE));
    let has_etcd_data = Path::new(&etcds).join("member").is_dir();
    // An empty NAME.keelson may be a volume that was mounted for the member.
    let replaces_etcd = purpose == Purpose::Serve && (has_etcd_data || imports && !Path::new(&own).exists());
    let chosen = if !is_used(&own) && (is_used(&etcds) || replaces_etcd) {
        etcds
    } else {
        if has_etcd_data || is_used(&etcds) {
            notices.push(Notice::Warning(format!(
                "the data in {etcds} is not used; to use it, start with {} and {}",
                remedies.data_dir(&etcds),
                remedies.import()
            )));
        }
        own
    };
    notices.push(Notice::DefaultDataDir(chosen.clone()));
    chosen.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_with_data_is_chosen() {
        for (entries, imports, want, warns, why) in [
            ("", false, "keelson", false, "a first start"),
            ("", true, "etcd", false, "etcd must find the guard if it returns"),
            ("keelson", true, "keelson", false, "a mounted volume"),
            ("etcd/member", true, "etcd", false, "an import"),
            ("etcd/member keelson", true, "etcd", false, "an import beside an empty directory"),
            ("etcd/member", false, "etcd", false, "it is imported or rejected"),
            ("etcd/member keelson", false, "etcd", false, "also beside an empty directory"),
            ("etcd/keelson-store/IDENTITY", false, "etcd", false, "a later start needs no flag"),
            ("etcd/IDENTITY", false, "etcd", false, "nor if the member was founded there"),
            ("etcd/member keelson/IDENTITY", true, "keelson", true, "it may have newer writes"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let name = dir.path().join("m").display().to_string();
            entries
                .split_whitespace()
                .for_each(|it| std::fs::create_dir_all(format!("{name}.{it}")).unwrap());
            let mut notices = Vec::new();
            let chosen = choose(&name, (Purpose::Serve, imports), Remedies::FLAGS, &mut notices);
            assert_eq!(chosen.extension().unwrap(), want, "{why}");
            assert_eq!(notices.len(), 1 + usize::from(warns), "{why}");
        }
    }
}
