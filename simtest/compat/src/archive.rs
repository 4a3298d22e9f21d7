//! Unpacks the archives of fixtures, so that the tests need neither `tar` nor `gzip`.

use std::path::Path;

/// Unpacks the `.tar.gz` file `archive` into `directory`.
///
/// # Panics
/// If that fails.
pub fn unpack(archive: impl AsRef<Path>, directory: impl AsRef<Path>) {
    std::fs::read(&archive)
        .and_then(|bytes| tar::Archive::new(flate2::read::GzDecoder::new(&bytes[..])).unpack(directory))
        .unwrap_or_else(|error| panic!("failed to unpack {}: {error}", archive.as_ref().display()));
}
