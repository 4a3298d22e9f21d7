//! Recognizes the store's files in a data directory by their names.
//!
//! The directory may be the root of a volume, and launchers keep files of their own in it. Code that empties
//! a store removes only the names listed here.

/// This crate's files, and the server's `LAST-BACKUP`. Each is written with the suffix `.new` first.
const METADATA: [&str; 10] = [
    super::serials::FILE,
    "COMMITTED",
    "IDENTITY",
    "JOINING",
    "KEEPING",
    "KEPT",
    "LAST-BACKUP",
    "LINEAGE",
    "PEERS",
    "REBUILD",
];

/// The suffix of the files that the conversion of format 1 writes beside the old store.
pub const STAGED_SUFFIX: &str = ".staged";
/// The suffix of the files of a store that is being rebuilt.
pub const COPY_SUFFIX: &str = ".copy";
/// The suffix of the files of a store that was kept because it had diverged.
pub const DIVERGED_SUFFIX: &str = ".diverged";

/// Whether the engine or this crate may create a file with this name.
#[must_use]
pub fn is_store_file(name: &str) -> bool {
    let name = [STAGED_SUFFIX, COPY_SUFFIX, DIVERGED_SUFFIX]
        .iter()
        .find_map(|it| name.strip_suffix(it))
        .unwrap_or(name);
    name == engine::disk::LOCK
        || engine::is_store_file(name)
        || METADATA.contains(&name.strip_suffix(".new").unwrap_or(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_the_store_are_claimed() {
        for name in
            [crate::local::identity::FILE, "PEERS.new", "CURRENT.new", "MANIFEST-00000002", "00000001.seg"]
        {
            assert!(is_store_file(name), "{name}");
        }
        for name in [
            "lost+found",
            "member_id",
            "config",
            "config.new",
            "LOCKFILE",
            "MANIFEST-",
            "MANIFEST-a",
            "MANIFEST-1",
            "LOCK.new",
            "names.sort",
            "export.tab",
            "export.tab.staged",
            "installer.run",
            "1.seg",
        ] {
            assert!(!is_store_file(name), "{name}");
        }
    }
}
