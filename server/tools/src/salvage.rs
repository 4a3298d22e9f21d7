//! Creates a data directory from the intact parts of a corrupt one. [`raft::Salvage`] decides which data can
//! be recovered.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine::disk::{DirDisk, Disk};
use raft::{Bump, FinishOptions, Identity, Past, Salvage, Salvaged};

use crate::data_dir::{absolute, clear, finish_new, make_new};
use crate::errors::ServeError;
use crate::import::store_dir;
use crate::settings::Settings;
use crate::util::clock;

/// The choices of a salvage.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SalvageOptions {
    /// Read the `*.diverged` files instead of the current store.
    pub(crate) diverged: bool,
    /// How far the revision is raised. [`Bump::AtStart`] exceeds the recoveries of the old directory.
    pub(crate) bump: Bump,
    /// Write the store even if that may turn authentication off.
    pub(crate) allows_no_auth: bool,
}

/// Why a salvage wrote no directory.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SalvageError {
    /// The old directory cannot be read.
    #[error("cannot salvage {0}: {1}")]
    Source(PathBuf, raft::Error),
    /// The old directory has no store.
    #[error("{0} has no Keelson store; pass a member's data directory as --from")]
    NoStore(PathBuf),
    /// The old directory has no diverged store.
    #[error("{0} has no *.diverged files; omit --diverged to salvage its current store")]
    NotDiverged(PathBuf),
    /// The new data directory is inside the old one, which must not be modified.
    #[error("--data-dir is within {0}, which a salvage never modifies; choose a directory outside it")]
    WithinSource(PathBuf),
    /// The lost data may have enabled authentication.
    #[error(
        "the new cluster would serve without authentication, which the data lost from {0} may have enabled. If the old cluster \
         had none, pass --allow-no-auth. Otherwise restore a backup, or pass it and keep clients away until you have enabled it again"
    )]
    AuthLost(PathBuf),
    /// The member's flags or the new directory were rejected.
    #[error(transparent)]
    Target(#[from] ServeError),
    /// The new directory's disk is full.
    #[error("no space left on the disk of {0}; free some, or choose another --data-dir")]
    NoSpace(PathBuf),
    /// The new store could not be completed.
    #[error("failed to write {0}: {1}; fix that, and salvage again")]
    Write(PathBuf, raft::Error),
}

/// Salvages the stopped member in `source` into the data directory of `settings`. `progress` receives the
/// number of keys written.
///
/// # Errors
/// See [`SalvageError`]. Lost data is no error: the result lists it.
pub(crate) fn run(
    source: &Path,
    settings: &Settings,
    options: SalvageOptions,
    progress: &mut dyn FnMut(u64),
) -> Result<Salvaged, SalvageError> {
    let origin = settings.bootstrap.clone().map_err(ServeError::Config)?;
    let identity = settings.new_identity(origin, clock::seed())?;
    let unreadable = |error| SalvageError::Source(source.to_owned(), error);
    let failed = |error: std::io::Error| raft::Error::Storage(error.to_string());
    // It stays locked to the end, so that no member starts on it.
    let old: Arc<dyn Disk> =
        Arc::new(DirDisk::open_read_only(&store_dir(source)).map_err(|error| unreadable(error.into()))?);
    crate::data_dir::swap::check_finished(&*old).map_err(|error| unreadable(error.into()))?;
    let store = if options.diverged { raft::diverged_store(&old) } else { Arc::clone(&old) };
    let is_of_store = |name: &String| engine::is_store_file(name.strip_suffix(".copy").unwrap_or(name));
    if !store.list().map_err(failed).map_err(unreadable)?.iter().any(is_of_store) {
        let error = if options.diverged { SalvageError::NotDiverged } else { SalvageError::NoStore };
        return Err(error(source.to_owned()));
    }
    let path = &settings.data_dir;
    let existing = absolute(path)?.ancestors().find_map(|path| path.canonicalize().ok());
    if existing.zip(source.canonicalize().ok()).is_some_and(|(new, old)| new.starts_with(old)) {
        return Err(SalvageError::WithinSource(source.to_owned()));
    }
    let new = Arc::new(make_new(path)?);
    let mut engine = settings.engine.clone();
    engine.log.seed = clock::seed();
    let target = (Arc::clone(&new) as Arc<dyn Disk>, engine, identity);
    let mut bump = options.bump;
    if let Bump::AtStart(other) = &mut bump {
        *other = Some(Past { highest: crate::recover::highest_revision(source), ..Past::default() });
    }
    // The identity may be among the corrupt files.
    let source_cluster_id = Identity::load(&*old).ok().flatten().map_or(0, |it| it.origin.cluster_id);
    let finish = FinishOptions { source_cluster_id, ..settings.finish_options(bump) };
    let salvage = if options.diverged { Salvage::read(&*old, &store) } else { Salvage::read_newest(&old) };
    let salvaged = salvage.map_err(unreadable).and_then(|salvage| {
        if salvage.may_lose_auth() && !options.allows_no_auth {
            return Err(SalvageError::AuthLost(source.to_owned()));
        }
        let written =
            salvage.write(target, settings.compression.clone(), settings.quota_bytes, finish, progress);
        written.and_then(|report| finish_new(&new).map(|()| report).map_err(failed)).map_err(|error| {
            match error {
                raft::Error::NoSpace => SalvageError::NoSpace(path.clone()),
                error => SalvageError::Write(path.clone(), error),
            }
        })
    });
    // Files that remain are marked as unfinished, so no member starts on them.
    salvaged.inspect_err(|_| _ = clear(path))
}
