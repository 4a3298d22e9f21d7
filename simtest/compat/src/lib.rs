//! Checks the code against what each release wrote, and what the last one documented.
//!
//! `file_format` checks the file format pages of the manual against what a release wrote, and `charts` the
//! values of the Helm charts. `embedded` opens a store of the released library. [`surface`] serves the tests
//! of the crates that have a binary. `property_seed` checks that property tests are repeatable.

pub mod archive;
pub mod surface;

#[cfg(test)]
mod charts;
#[cfg(test)]
mod embedded;
#[cfg(test)]
mod file_format;
#[cfg(test)]
mod property_seed;

use std::path::{Path, PathBuf};

/// The commits of all releases, oldest first.
pub const RELEASES: &[&str] = &[
    "c6e6d92", "1068678", "26b16b3", "26ac069", "5bcff03", "76b3ec2", "d0553f03", "30f283f4", "d1a992d1",
    "09fabe97", "c561b789",
];

/// The path of a file that was recorded for `release`.
pub fn release_file(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("releases").join(release).join(name)
}
