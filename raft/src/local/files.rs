//! Which names in a data directory belong to the store.
//!
//! The directory may be the root of a volume, and launchers keep files of their own in it. Code that empties a store removes only the
//! names listed here.

use engine::log::{LOG_END, RESERVE};

/// Files with a fixed name. Those that are replaced atomically are written with the suffix `.new` first.
const FIXED: [&str; 9] =
    ["COMMITTED", "CURRENT", "IDENTITY", "JOINING", "KEPT", "LOCK", LOG_END, "PEERS", RESERVE];
/// The engine claims every file with one of these suffixes.
const SUFFIXES: [&str; 4] = [".run", ".seg", ".sort", ".tab"];

/// Ends the names of the files that the conversion of format 1 writes beside the old store.
pub(crate) const STAGED_SUFFIX: &str = ".staged";

/// Whether the engine or this crate may create a file with this name.
#[must_use]
pub fn is_store_file(name: &str) -> bool {
    let name = name.strip_suffix(STAGED_SUFFIX).unwrap_or(name);
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    FIXED.contains(&name.strip_suffix(".new").unwrap_or(name))
        || name.strip_prefix("MANIFEST-").is_some_and(is_number)
        || SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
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
        for name in ["lost+found", "member_id", "config", "config.new", "LOCKFILE", "MANIFEST-", "MANIFEST-a"]
        {
            assert!(!is_store_file(name), "{name}");
        }
    }
}
