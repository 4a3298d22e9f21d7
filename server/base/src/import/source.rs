//! Opens and checks the source of an import: a snapshot file, or the data directory of a stopped etcd member.

use std::fs::File as StdFile;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine::disk::{DirDisk, Disk as _, File};
use raft::request::Member;
use ring::digest::{Context, SHA256};

use super::database::{Database, Position, StoredMember};
use super::tail::{Extent, Tail, TailError};
use crate::bolt::Reader;
use crate::settings::Settings;
use crate::wal::{ConfChangeKind, Log, Logged};

/// The size of a snapshot's trailing checksum. A database without one is a multiple of `BLOCK_BYTES` long.
const SUM_BYTES: u64 = 32;
const BLOCK_BYTES: u64 = 512;
/// Bytes read at once for the checksum.
const READ_BYTES: u64 = 1024 * 1024;
/// Maximum number of founding members that `founders` looks for in the WAL. The limit keeps a long WAL from
/// being read twice.
const FOUNDERS_MAX: u64 = 64;

/// The source of an import, validated as far as possible without reading all keys.
pub(super) struct Source {
    pub(super) database: Database,
    /// The WAL entries that the database has not applied, if the source is a member's directory.
    pub(super) tail: Option<Tail>,
    /// The members of a directory that was just restored or created; those in its database may be another
    /// cluster's.
    pub(super) founders: Option<Vec<Member>>,
    /// Keeps etcd from starting on the directory while it is read.
    _lock: Option<StdFile>,
}

impl Source {
    /// Opens a snapshot that is not compressed. With `skips_hash_check` it need not have a checksum, and one
    /// that it has is ignored.
    ///
    /// # Errors
    /// The reason, with what to do about it.
    pub(super) fn snapshot(file: Arc<dyn File>, skips_hash_check: bool) -> Result<Source, String> {
        let mut len = file.len().map_err(|error| error.to_string())?;
        let has_sum = len % BLOCK_BYTES == SUM_BYTES;
        if has_sum {
            len -= SUM_BYTES;
        }
        if !skips_hash_check {
            if !has_sum {
                return Err("no checksum at the end of the file: it is truncated, or was not written by `etcdctl snapshot save`. For a copy of member/snap/db, add --skip-hash-check"
                    .to_owned());
            }
            check_sum(&*file, len)?;
        }
        let database = Reader::open(file, len).and_then(Database::new).map_err(|error| error.to_string())?;
        Ok(Source { database, tail: None, founders: None, _lock: None })
    }

    /// Opens a member's directory: the data directory or `member` in it.
    ///
    /// # Errors
    /// The reason, with what to do about it.
    pub(super) fn directory(
        path: &Path,
        wal_dir: Option<&Path>,
        extent: Extent,
        settings: &Settings,
    ) -> Result<Source, String> {
        let ttl_seconds_min =
            i64::try_from((settings.election_ms * 3 / 2).div_ceil(1000)).unwrap_or(i64::MAX);
        let candidates = [path.join("member"), path.to_owned()];
        let has_database = |folder: &&PathBuf| folder.join("snap").join("db").is_file();
        let folder = candidates
            .iter()
            .find(has_database)
            .ok_or("not an etcd data directory: member/snap/db is missing")?;
        let log_folder = wal_dir.map_or_else(|| folder.join("wal"), Path::to_owned);
        if !log_folder.is_dir() {
            return Err(format!(
                "no WAL found in {}: set --wal-dir as it was set for etcd",
                log_folder.display()
            ));
        }
        let database = folder.join("snap").join("db");
        let lock = lock(&database)?;
        let file = open(&database)?;
        let len = file.len().map_err(|error| error.to_string())?;
        let text = |error: &dyn std::fmt::Display| format!("{}: {error}", database.display());
        let database = Reader::open(file, len).and_then(Database::new).map_err(|error| text(&error))?;
        let alarms = database.alarms().map_err(|error| text(&error))?;
        let founders = founders(&log_folder, database.applied_index().map_err(|error| text(&error))?);
        let position = match &founders {
        Some(members) => {
            Position { index: members.len() as u64, term: 1, voters: members.iter().map(|it| it.id).collect() }
        }
        None => database.position().map_err(|error| text(&error))?.ok_or(
            "written by etcd 3.4 or older, which does not record how much of its WAL is applied. Start etcd on it, and use \
             `keelson migrate` or import a snapshot from `etcdctl snapshot save`",
        )?,
    };
        let log = Log::open(&log_folder, position.index, position.term).map_err(|error| error.to_string())?;
        let tail = Tail::new(log, extent, position, alarms, ttl_seconds_min);
        tail.each(&mut |_, _| Ok(())).map_err(|error: TailError| error.to_string())?;
        Ok(Source { database, tail: Some(tail), founders, _lock: Some(lock) })
    }
}

/// Returns the founding members from the WAL's first entries, if the database has applied exactly those
/// entries, as after a restore.
///
/// Such a database's own records are unreliable. etcdctl 3.4 leaves the old cluster's term, voters and
/// members in it, and etcdutl adds no voters to a snapshot of 3.4. Whatever makes the WAL unreadable here is
/// reported when it is opened for the import.
fn founders(log_folder: &Path, applied_index: u64) -> Option<Vec<Member>> {
    if !(1..=FOUNDERS_MAX).contains(&applied_index) {
        return None;
    }
    let log = Log::open(log_folder, 0, 0).ok()?;
    let founder = |index| {
        log.term(index).filter(|term| *term == 1)?;
        let Logged::Member { kind: ConfChangeKind::AddVoter, context, .. } = log.entry(index).ok()? else {
            return None;
        };
        serde_json::from_slice::<StoredMember>(&context).ok().map(Member::from)
    };
    (1..=applied_index).map(founder).collect()
}

/// Takes a shared lock on the database, which a running etcd locks exclusively.
#[allow(clippy::disallowed_methods, reason = "another program's file, which is locked and not read here")]
pub(super) fn lock(database: &Path) -> Result<StdFile, String> {
    let file = StdFile::open(database).map_err(|error| error.to_string())?;
    match file.try_lock_shared() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::WouldBlock) => {
            Err("in use by a running etcd: stop it first, or import a snapshot from `etcdctl snapshot save`"
                .to_owned())
        }
        Err(std::fs::TryLockError::Error(error)) => Err(format!("failed to lock it: {error}")),
    }
}

/// Opens a file for reading.
pub(super) fn open(path: &Path) -> Result<Arc<dyn File>, String> {
    let (Some(folder), Some(name)) = (path.parent(), path.file_name().and_then(|name| name.to_str())) else {
        return Err("not a regular file".to_owned());
    };
    let folder = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
    let disk = DirDisk::open_unlocked(folder).map_err(|error| error.to_string())?;
    disk.open(name).map_err(|error| error.to_string())
}

/// Verifies the first `len` bytes against the checksum that follows them.
fn check_sum(file: &dyn File, len: u64) -> Result<(), String> {
    let said = |error: io::Error| error.to_string();
    let (mut sum, mut at) = (Context::new(&SHA256), 0);
    let mut buffer = vec![0; usize::try_from(READ_BYTES).expect("1 MiB")];
    while at < len {
        let part = &mut buffer[..usize::try_from(READ_BYTES.min(len - at)).expect("at most 1 MiB")];
        file.read_at(at, part).map_err(said)?;
        sum.update(part);
        at += part.len() as u64;
    }
    let mut told = [0; 32];
    file.read_at(len, &mut told).map_err(said)?;
    if sum.finish().as_ref() == told {
        Ok(())
    } else {
        Err("checksum mismatch: the snapshot is corrupt".to_owned())
    }
}
