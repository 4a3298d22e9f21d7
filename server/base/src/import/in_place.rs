//! Implements `--import-etcd-data`, with which a server that is started on etcd's data directory imports the
//! data in place. A directory that `etcdutl` has just restored needs no flag: no etcd has served from it.
//!
//! The store goes into the subdirectory [`IMPORTED_STORE`], beside etcd's `member`, and is an ordinary data
//! directory. Once it is complete every start uses it, with or without the flag and whether or not `member`
//! is still there.
//!
//! INVARIANTS
//! * etcd's files are only read.
//! * A complete store is never replaced. An incomplete one has never served, and the next start imports
//!   again.
//! * If etcd's database changes after the import, because etcd ran again or a snapshot was restored, the
//!   start is rejected: only the operator knows which data is wanted.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine::disk::{DirDisk, Disk};
use raft::{Division, Identity, Origin, sealed_json};
use serde::{Deserialize, Serialize};

use super::membership::Membership;
use super::source::{self, Source};
pub use super::tail::EntryId;
use super::tail::{Extent, Owner};
use super::{ImportOptions, write};
use crate::config::Config;
use crate::data_dir::{self, ETCD_SOURCE, IMPORTED_STORE, failed, has_store, make_new as new_data_dir};
use crate::errors::ServeError;
use crate::settings::Settings;

/// Bytes at the start of a database that hold both meta pages, at the largest page size.
const HEAD_BYTES: u64 = 128 * 1024;

/// Where the store of a data directory is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    pub path: PathBuf,
    /// Whether the store has to be imported first.
    pub needs_import: bool,
}

/// Finds the store of the configured data directory; changes nothing. [`EtcdMember::open`] may still reject an
/// import.
///
/// # Errors
/// [`ServeError::Config`] if the directory is etcd's and may not be imported, or if etcd's database has changed
/// since it was imported; [`ServeError::DataDir`] if that cannot be checked.
pub fn locate(config: &Config) -> Result<Location, ServeError> {
    let (data_dir, path) = (&config.data_dir, super::store_dir(&config.data_dir));
    if path != *data_dir {
        check_unchanged(data_dir, &path, &config.remedies.import())?;
    } else if !has_store(data_dir) {
        let has = |name| data_dir.join(name).is_dir();
        if has("member") && (config.import_etcd_data || config.imports_restored) {
            return Ok(Location { path: data_dir.join(IMPORTED_STORE), needs_import: true });
        } else if has("member") || has("snap") && has("wal") {
            data_dir::validate(data_dir, config.remedies)?;
        }
    }
    Ok(Location { path, needs_import: false })
}

/// The data directory of a stopped etcd member. It is locked against etcd until this value is dropped.
pub struct EtcdMember {
    /// The member's identity as of the end of its etcd log, in the form of a founder's origin.
    pub origin: Origin,
    /// The set of raft voters at the etcd log's commit index, followed by the set after each later membership
    /// change.
    pub voter_sets: Vec<BTreeSet<u64>>,
    pub last: EntryId,
    /// The last entry that it knows to be committed.
    pub committed: EntryId,
    /// Whether etcd has served under this identity.
    pub has_run: bool,
    /// Whether the WAL has only the entries that found the cluster, as after `etcdutl snapshot restore`.
    is_untouched: bool,
    /// Whether a CORRUPT alarm names this member.
    pub is_corrupt: bool,
    data_dir: PathBuf,
    source: Source,
}

impl EtcdMember {
    /// Reads the WAL; changes nothing.
    ///
    /// # Errors
    /// [`ServeError::Config`] if the directory cannot be imported, or needs `--import-etcd-data`.
    pub fn open(data_dir: &Path, config: &Config, settings: &Settings) -> Result<EtcdMember, ServeError> {
        let source = Source::directory(data_dir, config.etcd_wal_dir.as_deref(), Extent::All, settings);
        match source.and_then(|source| EtcdMember::of(data_dir, source)) {
            Ok(member) if config.import_etcd_data || member.is_untouched => Ok(member),
            Err(reason) if config.import_etcd_data => {
                Err(ServeError::Config(format!("--import-etcd-data: {}: {reason}", data_dir.display())))
            }
            Ok(_) => Err(data_dir::is_etcds(data_dir, config.remedies)),
            Err(reason) => {
                let remedy = data_dir::is_etcds(data_dir, config.remedies);
                Err(ServeError::Config(format!("{remedy}. At present it cannot be imported: {reason}")))
            }
        }
    }

    fn of(data_dir: &Path, source: Source) -> Result<EtcdMember, String> {
        let tail = source.tail.as_ref().expect("a directory has a WAL");
        let Owner { member_id, cluster_id } = tail.owner().ok_or("its WAL has no member ID")?;
        let members = source.founders.clone().map_or_else(|| source.database.members(), Ok);
        let members = members.map_err(|error| error.to_string())?;
        let is_untouched = source.founders.as_ref().is_some_and(|it| tail.last().index == it.len() as u64);
        let Membership { members, voter_sets } =
            tail.membership(members).map_err(|error| error.to_string())?;
        if members.iter().all(|member| member.id != member_id) {
            return Err(format!(
                "member {member_id:x} is not in its cluster: use another member's data, or use `keelson import`, which takes the \
                 members from its flags"
            ));
        }
        Ok(EtcdMember {
            origin: Origin { cluster_id, member_id, founds: true, members, division: Division::default() },
            voter_sets,
            last: tail.last(),
            committed: tail.committed(),
            has_run: !is_untouched
                && source.database.has_run(member_id).map_err(|error| error.to_string())?,
            is_untouched,
            is_corrupt: tail.is_corrupt(member_id),
            data_dir: data_dir.to_owned(),
            source,
        })
    }

    /// Creates and locks the store's directory, and removes the leftovers of an interrupted import.
    ///
    /// # Errors
    /// As [`new_data_dir`].
    pub fn create_store_dir(&self, settings: &Settings) -> Result<Arc<DirDisk>, ServeError> {
        let disk = Arc::new(new_data_dir(&settings.data_dir)?);
        // Were the subdirectory's name lost in a power cut, the next start would import again and drop
        // acknowledged writes.
        let parent = DirDisk::open_unlocked(&self.data_dir).map_err(ServeError::Open)?;
        parent.sync_dir().map_err(|error| failed(&self.data_dir, &error))?;
        Ok(disk)
    }

    /// Records the state of etcd's database, and the end of the log that the members have `chosen`. Call it
    /// before the store is written.
    ///
    /// # Errors
    /// From the disk.
    pub fn record(&self, disk: &DirDisk, chosen: Option<EntryId>) -> Result<(), ServeError> {
        let database = Fingerprint::of(&self.data_dir).map_err(|error| failed(&self.data_dir, &error))?;
        let record = database.map(|database| Record { database, chosen, was_restored: self.is_untouched });
        Ok(sealed_json::store(disk, ETCD_SOURCE, &record)?)
    }

    /// Imports the database and the whole WAL into `disk`.
    ///
    /// # Errors
    /// [`ServeError::Config`]; nothing is left of the new store.
    pub fn import(
        &self,
        disk: Arc<DirDisk>,
        identity: Identity,
        settings: &Settings,
    ) -> Result<(), ServeError> {
        let (from, to) = (self.data_dir.display(), settings.data_dir.display());
        tracing::info!(%from, %to, "importing etcd's data");
        let imported = write(&self.source, disk, identity, settings, ImportOptions::default(), &mut |_| ());
        let imported = imported.map_err(|error| {
            // If it is not empty, it is marked as unfinished, or has only the vote.
            _ = std::fs::remove_dir(&settings.data_dir);
            ServeError::Config(format!("--import-etcd-data: {error}"))
        })?;
        tracing::info!(%from, %to, revision = imported.revision, "imported etcd's data");
        Ok(())
    }
}

/// The last entry of the etcd log from which the store on `disk` was imported, if the members chose that log
/// by a vote.
///
/// # Errors
/// [`ServeError::Store`] if the record cannot be read.
pub fn chosen(disk: &dyn Disk) -> Result<Option<EntryId>, ServeError> {
    Ok(Record::load(disk)?.and_then(|record| record.chosen))
}

/// Whether the store on `disk` is known to be imported from a directory that `etcdutl` had just restored.
pub fn was_restored(disk: &dyn Disk) -> bool {
    matches!(Record::load(disk), Ok(Some(Record { was_restored: true, .. })))
}

/// The content of the file [`ETCD_SOURCE`], which records the state of the etcd data that was imported.
#[derive(Serialize, Deserialize)]
struct Record {
    #[serde(flatten)]
    database: Fingerprint,
    #[serde(skip_serializing_if = "Option::is_none")]
    chosen: Option<EntryId>,
    /// Whether `etcdutl` had just restored the directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    was_restored: bool,
}

impl Record {
    fn load(disk: &dyn Disk) -> raft::Result<Option<Record>> {
        sealed_json::load(disk, ETCD_SOURCE).map(Option::flatten)
    }
}

/// Identifies one state of etcd's database without reading all of it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Fingerprint {
    /// The checksum of the meta pages, which every transaction rewrites.
    head_crc: u32,
    /// The database file's modification time, which distinguishes two restores of the same snapshot.
    modified_seconds: i64,
}

impl Fingerprint {
    /// The fingerprint of etcd's database in `data_dir`; `None` if there is none.
    fn of(data_dir: &Path) -> io::Result<Option<Fingerprint>> {
        let path = data_dir.join("member/snap/db");
        let metadata = match std::fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            metadata => metadata?,
        };
        let file = source::open(&path).map_err(io::Error::other)?;
        let mut head = vec![0; usize::try_from(metadata.len().min(HEAD_BYTES)).expect("at most 128 KiB")];
        file.read_at(0, &mut head)?;
        Ok(Some(Fingerprint { head_crc: crc32fast::hash(&head), modified_seconds: metadata.mtime() }))
    }
}

fn check_unchanged(data_dir: &Path, store: &Path, import: &str) -> Result<(), ServeError> {
    let Some(now) = Fingerprint::of(data_dir).map_err(|error| failed(data_dir, &error))? else {
        return Ok(());
    };
    let disk = DirDisk::open_unlocked(store).map_err(ServeError::Open)?;
    let finding = match Record::load(&disk) {
        Ok(Some(record)) if record.database == now => return Ok(()),
        Ok(_) if !store.join(ETCD_SOURCE).exists() => {
            format!("may have changed (the file {ETCD_SOURCE} is missing)")
        }
        Ok(_) => "has changed".to_owned(),
        Err(error) => format!("may have changed ({error})"),
    };
    let (member, store) = (data_dir.join("member"), store.display());
    let member = member.display();
    Err(ServeError::Config(format!(
        "etcd's data in {member} {finding} since it was imported into {store}. To keep Keelson's data, move {member} away; \
         to use etcd's, move {store} away and start with {import}"
    )))
}
