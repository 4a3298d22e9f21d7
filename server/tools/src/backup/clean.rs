//! `keelson backup --clean`: takes a backup that contains no remains of compacted values. A member's files
//! may still hold such values, so the data is first restored to a temporary store, whose files are saved
//! instead.
//!
//! The values in such a backup are not compressed. Compression needs a dictionary built from values, and only
//! the members know which key prefixes must be kept out of a dictionary.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use engine::disk::Disk;
use raft::request::Member;
use raft::{Archive, Identity, Origin};

use super::catalogue::Catalogue;
use super::checkpoints::Checkpoints;
use super::encryption::Output;
use super::entry::Backup;
use super::meter::{Meter, Progress};
use super::remote::blocking;
use super::staging::Staging;
use super::storage::Files;
use super::{BackupError, Result, SaveOptions};
use crate::recover::offline_options;

/// The size of one read.
const READ_BYTES: u64 = 256 << 10;

/// The disk, engine options and identity for writing a temporary store.
type Target = (Arc<dyn Disk>, engine::Options, Identity);

/// Rewrites the uncompacted data of `archive` as the files of `backup`. Returns their total size in bytes.
pub(super) async fn write(
    archive: Archive,
    backup: &mut Backup,
    catalogue: &Catalogue,
    how: &SaveOptions,
    told: &mut dyn FnMut(Progress),
) -> Result<u64> {
    let fill = move |target| {
        archive.restore(archive.revision(), Default::default(), target, &mut || ())?;
        Ok((archive.oldest()..=archive.revision(), ()))
    };
    Ok(write_with(fill, backup, catalogue, how, told).await?.0)
}

/// Builds a temporary store with `fill`, and writes its files to `backup`. `fill` returns the store's
/// revision range and a value of its own. Returns the total size in bytes, and that value.
pub(super) async fn write_with<T: Send + 'static>(
    fill: impl FnOnce(Target) -> raft::Result<(RangeInclusive<i64>, T)> + Send + 'static,
    backup: &mut Backup,
    catalogue: &Catalogue,
    how: &SaveOptions,
    told: &mut dyn FnMut(Progress),
) -> Result<(u64, T)> {
    let staging = Arc::new(Staging::new(catalogue.directory())?);
    let target = Arc::clone(&staging);
    let (files, result) = blocking(move || rewrite(fill, &target)).await.map_err(|error| match error {
        raft::Error::SetChange(_) => unusable(error),
        error => {
            staging.failed(&format!("{error}; if that names corruption, run `keelson check` on the source"))
        }
    })?;
    let failed = |error: io::Error| staging.failed(&error);
    let sizes: Vec<u64> = files.iter().map(|(_, file)| file.len().map_err(failed)).collect::<Result<_>>()?;
    let meter = Meter::new(sizes.iter().copied(), how.rate, told);
    for ((name, file), len) in files.iter().zip(sizes) {
        let stored = backup.own_name(name);
        let mut output = Output::create(catalogue, &stored, how.recipients.as_ref())?;
        for at in (0..len).step_by(READ_BYTES as usize) {
            let mut bytes = vec![0; READ_BYTES.min(len - at) as usize];
            file.read_at(at, &mut bytes).map_err(failed)?;
            output.write(&bytes)?;
            meter.add(bytes.len() as u64).await;
        }
        backup.files.push(output.finish(name)?);
    }
    Ok((meter.total, result))
}

/// The error for backup sources that cannot be read as one store.
pub(super) fn unusable(error: raft::Error) -> BackupError {
    let reason = match error {
        raft::Error::SetChange(reason) | raft::Error::Storage(reason) => reason,
        error => error.to_string(),
    };
    BackupError::Folder(format!("no backup was added: {reason}"))
}

/// Builds a store in `staging` by calling `fill`, and validates it.
fn rewrite<T>(
    fill: impl FnOnce(Target) -> raft::Result<(RangeInclusive<i64>, T)>,
    staging: &Arc<Staging>,
) -> raft::Result<(Files, T)> {
    // A restore takes its members from its flags.
    let identity = Identity::new(Origin::alone(0, Member { id: 1, ..Member::default() }), 1);
    let options = offline_options(&engine::Options::default());
    let (expected, result) = fill((Arc::clone(staging) as Arc<dyn Disk>, options, identity))?;
    let mut files = staging.files();
    files.retain(|(name, _)| name != "IDENTITY");
    let names = files.iter().map(|(name, _)| name.clone()).collect();
    let verified = Checkpoints::new(&[], files.clone()).verify(&names);
    let copy = verified.map_err(|error| raft::Error::Storage(error.to_string()))?.archive;
    let found = copy.oldest()..=copy.revision();
    if found != expected {
        return Err(raft::Error::Storage(format!("the copy has revisions {found:?}, not {expected:?}")));
    }
    Ok((files, result))
}
