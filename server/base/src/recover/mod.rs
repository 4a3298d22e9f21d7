//! Turns the stopped survivor of a lost quorum into a cluster of one, with a new history.
//!
//! [`raft::Survivors`] writes the new store, and `data_dir::swap` puts it in place of the old one. The old
//! stores are only read, so an error before the swap changes nothing.
//!
//! * `peers` rejects a recovery while the old cluster, or a successor of it, runs.
//! * `rehearsal` writes an unrelated cluster to another directory instead.
//! * `undo` swaps the stores back.

mod peers;
mod rehearsal;
mod undo;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine::disk::{DirDisk, Disk};
use raft::{RecoverOptions, Recovery, StoppedMember, Survivors};
use serde::{Deserialize, Serialize};

use crate::data_dir::shadow::shadow;
use crate::data_dir::{has_member, swap};
use crate::errors::ServeError;
use crate::import::store_dir;
use crate::settings::Settings;
use crate::util::clock;
use crate::values::spelling::Remedies;

pub use crate::data_dir::swap::check_finished;
pub use rehearsal::rehearse;
pub use undo::{Undone, undo};

/// A recovery with at least this bump need not be repeated for the default one.
const SUFFICIENT_BUMP: u64 = 1_000_000_000;

/// A completed recovery. It is stored beside the old store, so that a repeated command can print it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Report {
    /// The name of the new cluster's only member.
    pub member: String,
    /// The last revision that was kept.
    pub last_revision: i64,
    /// When that revision was written, as text such as `at 2027-01-01T09:30:00Z`.
    pub last_write: String,
    /// The highest revision in any survivor's log.
    pub highest_revision: i64,
    /// The new cluster's first revision.
    pub revision: i64,
    /// The number of replica sets that were merged into one.
    pub sets: usize,
    /// See [`Recovery::is_bump_unreliable`].
    #[serde(default)]
    pub is_bump_unreliable: bool,
    /// Whether the revision was taken from the clock. Release 0.1.5 does not record that.
    #[serde(default)]
    is_bump_default: bool,
    /// The directory that has the survivor's old store.
    #[serde(skip)]
    pub old_store: PathBuf,
    /// The URLs of old members that accept connections, but did not form a quorum.
    #[serde(skip)]
    pub listening: Vec<String>,
    /// Whether an earlier run had done the work.
    #[serde(skip)]
    pub was_done: bool,
}

/// Recovers the stopped member in `survivor`. `others` has a directory of each further replica set.
/// A `revision_bump` of `None` is the default of [`RecoverOptions::bump`].
/// `progress` receives the number of keys written. Changes nothing if the directory was already recovered
/// with at least this bump, and its member has not run since. Blocks on the disk.
///
/// # Errors
/// [`ServeError::Config`] with the cause and the remedy if the recovery is rejected; others from the disk.
pub async fn run(
    survivor: &Path,
    others: &[PathBuf],
    settings: &Settings,
    revision_bump: Option<u64>,
    progress: &mut dyn FnMut(u64),
) -> Result<Report, ServeError> {
    let path = store_dir(survivor);
    if !has_member(&path) {
        crate::data_dir::validate(&path, Remedies::FLAGS)?;
        return Err(rejected(&path, "it has no file IDENTITY; specify the --data-dir of a Keelson member"));
    }
    let mut locked = vec![(DirDisk::open(&path).map_err(|error| not_locked(&path, &error))?, path.clone())];
    swap::settle(&path, &locked[0].0)?;
    let member = StoppedMember::read(&view(&locked[0].0, &path)?).await?.expect("a view has a store");
    if member.is_freshly_recovered() {
        let bump = |it: &Report| u64::try_from(it.revision - it.highest_revision).unwrap_or(0);
        let wanted = revision_bump.unwrap_or(SUFFICIENT_BUMP);
        let is_enough = |it: &Report| bump(it) >= wanted || it.is_bump_default && revision_bump.is_none();
        if let Some(report) = swap::last_report(&path).filter(is_enough) {
            return Ok(Report { old_store: swap::last_kept(&path), was_done: true, ..report });
        }
    } else {
        for other in others.iter().map(|other| store_dir(other)) {
            locked.push((DirDisk::open_read_only(&other).map_err(|error| not_locked(&path, &error))?, other));
        }
    }
    let listening = peers::check_quorum_is_lost(member, settings, &path).await?;
    let all: Vec<_> = locked.iter().map(|(disk, path)| (disk as &dyn Disk, path.as_path())).collect();
    Ok(Report { listening, ..replace_store(&all, &settings.engine, revision_bump, progress)? })
}

/// The highest revision at which a recovery of `data_dir` began, as far as the stores that it has kept tell;
/// 0 if there is none. `data_dir` may itself be such a store.
#[must_use]
pub fn highest_revision(data_dir: &Path) -> i64 {
    swap::reports::<Report>(&store_dir(data_dir)).iter().map(|it| it.revision).fold(0, i64::max)
}

/// Recovers the first of the locked directories, without contacting any peer.
pub fn replace_store(
    directories: &[(&dyn Disk, &Path)],
    options: &engine::Options,
    revision_bump: Option<u64>,
    progress: &mut dyn FnMut(u64),
) -> Result<Report, ServeError> {
    let ((disk, path), source) = (directories[0], Source::open(directories, options, revision_bump)?);
    let committed = swap::begin(path).and_then(|new| {
        let report = source.write(Arc::new(new), progress).map_err(|error| explain(path, &error))?;
        swap::commit(path, &report).map(|()| report)
    });
    let settled = swap::settle(path, disk);
    committed.and_then(|report| settled.map(|()| Report { old_store: swap::last_kept(path), ..report }))
}

/// The old stores, replayed in memory, and how to write the new one.
struct Source {
    survivors: Survivors,
    /// The view of the first directory.
    first: Arc<dyn Disk>,
    options: engine::Options,
    how: RecoverOptions,
}

impl Source {
    fn open(
        directories: &[(&dyn Disk, &Path)],
        options: &engine::Options,
        revision_bump: Option<u64>,
    ) -> Result<Source, ServeError> {
        let options = offline_options(options);
        let mut views = Vec::new();
        for (disk, path) in directories {
            views.push((path.display().to_string(), view(*disk, path)?));
        }
        let first = Arc::clone(&views[0].1);
        let survivors =
            Survivors::open(views, &options).map_err(|error| explain(directories[0].1, &error))?;
        let (now_ms, seed) = (clock::wall_time_ms(), clock::seed());
        let how = RecoverOptions { bump: revision_bump, now_ms, seed, is_rehearsal: false };
        Ok(Source { survivors, first, options, how })
    }

    fn write(self, new: Arc<dyn Disk>, progress: &mut dyn FnMut(u64)) -> raft::Result<Report> {
        let mut keys = 0;
        let mut count = || {
            keys += 1;
            progress(keys);
        };
        let recovery = self.survivors.recover(&*self.first, (new, self.options), self.how, &mut count)?;
        Ok(Report { is_bump_default: self.how.bump.is_none(), ..describe(recovery) })
    }
}

/// `options` for a store that a tool reads or writes, and that serves no requests.
#[must_use]
pub fn offline_options(options: &engine::Options) -> engine::Options {
    let mut options = options.clone();
    options.log.seed = clock::seed();
    // The member creates its spare files when it starts.
    (options.log.reserve_bytes, options.log.pool_files, options.log.prepare_after_bytes) = (0, 0, u64::MAX);
    options
}

fn describe(Recovery { kept, last_write_ms, revision, member, is_bump_unreliable, .. }: Recovery) -> Report {
    let time = |ms: u64| jiff::Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default();
    Report {
        member: member.name,
        last_revision: kept.revision,
        last_write: match (last_write_ms, kept.wall_time_ms) {
            (Some(ms), _) => format!("at {}", time(ms)),
            (None, 0) => "at an unknown time".to_owned(),
            (None, ms) => format!("at or before {}", time(ms)),
        },
        highest_revision: kept.highest,
        revision,
        sets: kept.sets.len(),
        is_bump_unreliable,
        ..Report::default()
    }
}

fn view(disk: &dyn Disk, path: &Path) -> Result<Arc<dyn Disk>, ServeError> {
    Ok(Arc::new(shadow(disk).map_err(|reason| rejected(path, &reason.to_string()))?))
}

fn explain(path: &Path, error: &raft::Error) -> ServeError {
    let reason = match error {
        raft::Error::NoSpace => {
            "its disk has no room for a second copy of the keys and one log segment; free some space, or move the directory to a larger disk".to_owned()
        }
        raft::Error::Storage(reason) => {
            format!("{reason}. If the store is corrupt, recover another member, or use `keelson salvage`")
        }
        other => other.to_string(),
    };
    rejected(path, &reason)
}

fn not_locked(path: &Path, error: &engine::Error) -> ServeError {
    rejected(path, &format!("{error}; each --data-dir must be that of a different, stopped member"))
}

fn rejected(path: &Path, reason: &str) -> ServeError {
    ServeError::Config(format!("cannot recover {}, which is unchanged: {reason}", path.display()))
}
