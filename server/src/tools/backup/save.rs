//! One more backup: the files of its checkpoints that no other one has.
//!
//! The checkpoints of several replica sets are made at once and copied side by side, so no member waits for another's files.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use raft::has_same_flags;
use tokio::time::Instant;

use super::catalogue::Catalogue;
use super::entry::{Backup, Stored, empty, prefix};
use super::names::{self, Listed};
use super::source::{Source, invalid};
use super::{BackupError, Result, sets};
use crate::client::{Client, ClientError, ClientOptions};
use crate::clock;
use crate::pb::keelsonpb as pb;

/// How often checkpoints are taken before they must fit together.
const ATTEMPTS_MAX: u32 = 5;
/// Between two attempts. Members need a moment to end their last checkpoint.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);

/// How far it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// Bytes that were copied.
    pub copied: u64,
    /// Bytes that are to be.
    pub new: u64,
}

/// A backup that was made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Saved {
    /// What is in it.
    pub backup: Backup,
    /// Bytes that had to be copied for it.
    pub copied_bytes: u64,
}

/// Saves the member that `client` is connected to, at no more than `rate` bytes a second. An interrupted one leaves what it has copied to
/// the next.
///
/// # Errors
/// [`BackupError`], also if the cluster has several replica sets: see [`save_cluster`]. All backups that there were are still there.
pub async fn save(
    client: &Client,
    catalogue: &mut Catalogue,
    rate: Option<u64>,
    told: &mut dyn FnMut(Progress),
) -> Result<Saved> {
    let source = Source::open(client, None).await?;
    store(vec![source], clock::wall_time_ms(), catalogue, rate, told)
        .await?
        .map_err(|reason| incomplete(&reason))
}

/// As [`save`], but of several replica sets it saves one member each. It takes them from the endpoints of `options`, or else by their
/// advertised client URLs.
///
/// Also returns the highest revision that one of those members had beforehand; 0 for a single set. If the backup's revision is lower,
/// another member was behind and could not catch up.
///
/// # Errors
/// [`BackupError`]; all backups that there were are still there.
pub async fn save_cluster(
    client: &Client,
    options: &ClientOptions,
    catalogue: &mut Catalogue,
    rate: Option<u64>,
    told: &mut dyn FnMut(Progress),
) -> Result<(Saved, i64)> {
    let mut attempts = 0;
    loop {
        let begun_ms = clock::wall_time_ms();
        let (sources, made_ms, reached) = match Source::open(client, None).await {
            Ok(source) => (vec![source], clock::wall_time_ms(), 0),
            Err(error) => {
                let Some(needed) = sets::needed(&error) else { return Err(error) };
                let (sources, reached) = sets::open(client, options, &needed).await?;
                (sources, begun_ms, reached)
            }
        };
        attempts += 1;
        match store(sources, made_ms, catalogue, rate, told).await? {
            Ok(saved) => return Ok((saved, reached)),
            Err(reason) if attempts == ATTEMPTS_MAX => return Err(incomplete(&reason)),
            Err(_) => tokio::time::sleep(ATTEMPT_PAUSE).await,
        }
    }
}

/// Copies checkpoints, and adds them as one backup. The inner error is the reason why they are not one whole store.
async fn store(
    sources: Vec<Source>,
    made_ms: u64,
    catalogue: &mut Catalogue,
    rate: Option<u64>,
    told: &mut dyn FnMut(Progress),
) -> Result<std::result::Result<Saved, String>> {
    let cluster_id = sources[0].cluster_id;
    let mut ids = catalogue.backups().iter().map(|backup| backup.cluster_id);
    // After a restore they go on.
    if let Some(other) = ids.find(|other| !has_same_flags(*other, cluster_id)) {
        return Err(BackupError::Folder(format!(
            "the location holds backups of cluster {other:x}, but this is cluster {cluster_id:x}; specify another location"
        )));
    }
    let number = catalogue.backups().last().map_or(0, |newest| newest.number).saturating_add(1);
    let sets = sources.iter().filter_map(|source| source.set).collect();
    let mut backup = empty(number, made_ms, cluster_id).with_sets(sets);
    let listed: Vec<_> =
        sources.iter().map(|source| with_stored_names(source, &backup)).collect::<Result<_>>()?;
    catalogue.tidy()?;
    let (mut wanted, mut taken) = (Vec::new(), BTreeSet::new());
    for files in listed {
        let mut missing = Vec::new();
        for mut file in files {
            // Two sets may have a file with the same content name.
            let is_first = taken.insert(file.stored.clone());
            if is_first
                && let Some(known) = catalogue.find(&file.name, &file.remote.content, file.remote.bytes)
            {
                backup.files.push(known);
                continue;
            }
            if !is_first || catalogue.conflicts(&file.stored, file.remote.bytes) {
                file.stored = backup.own_name(&file.name);
            }
            missing.push(file);
        }
        wanted.push(missing);
    }
    let new = wanted.iter().flatten().fold(0u64, |sum, file| sum.saturating_add(file.remote.bytes));
    let meter =
        RefCell::new(Meter { progress: Progress { copied: 0, new }, rate, begun: Instant::now(), told });
    let copies =
        sources.into_iter().zip(wanted).map(|(source, files)| copy(source, files, catalogue, &meter));
    backup.files.extend(try_join_all(copies).await?.into_iter().flatten());
    // What cannot be listed or opened is no backup.
    backup.validate().map_err(|reason| invalid(&reason))?;
    let archive = match catalogue.archive(&backup)? {
        Ok(archive) => archive,
        Err(reason) => return Ok(Err(reason)),
    };
    (backup.revision, backup.oldest) = (archive.revision(), archive.oldest());
    backup.changed_ms = archive.wall_time_ms();
    backup.stores = archive.stores();
    drop(archive);
    catalogue.add(backup.clone())?;
    Ok(Ok(Saved { backup, copied_bytes: new }))
}

/// A file of a checkpoint.
struct Named {
    remote: pb::CheckpointFile,
    /// Its name in the backup.
    name: String,
    /// Its name in the backup directory.
    stored: String,
}

/// Counts the bytes of all sources together.
struct Meter<'a> {
    progress: Progress,
    rate: Option<u64>,
    begun: Instant,
    told: &'a mut dyn FnMut(Progress),
}

impl Meter<'_> {
    /// Returns when the rate allows more.
    fn add(&mut self, bytes: u64) -> Option<Instant> {
        self.progress.copied += bytes;
        (self.told)(self.progress);
        Some(self.begun + Duration::from_secs_f64(self.progress.copied as f64 / self.rate? as f64))
    }
}

/// Copies these files, and ends the checkpoint.
async fn copy(
    mut source: Source,
    files: Vec<Named>,
    catalogue: &Catalogue,
    meter: &RefCell<Meter<'_>>,
) -> Result<Vec<Stored>> {
    let mut done = Vec::new();
    for Named { remote, name, stored } in files {
        let (mut part, mut copied) = (catalogue.create(&stored)?, 0);
        source.ask(&remote.name)?;
        let crc = loop {
            let pb::CheckpointResponse { data, ends, crc, .. } = source.next().await?;
            copied += data.len() as u64;
            if copied > remote.bytes || ends && copied < remote.bytes {
                return Err(invalid(&format!("file {name:?} is not {} bytes long, as listed", remote.bytes)));
            }
            catalogue.write(&mut part, &data)?;
            let due = meter.borrow_mut().add(data.len() as u64);
            if let Some(due) = due {
                tokio::time::sleep_until(due).await;
            }
            if ends {
                break crc;
            }
        };
        done.push(catalogue.end(part, &name, crc)?);
    }
    Ok(done)
}

/// Validates the endpoint's file list, and names each file.
fn with_stored_names(source: &Source, backup: &Backup) -> Result<Vec<Named>> {
    let name = |remote: &pb::CheckpointFile| {
        let name = prefix(source.set) + &remote.name;
        let stored = if remote.content.is_empty() { backup.own_name(&name) } else { remote.content.clone() };
        Named { remote: remote.clone(), name, stored }
    };
    let named: Vec<_> = source.files.iter().map(name).collect();
    let listed =
        named.iter().map(|file| Listed { name: &file.name, stored: &file.stored, bytes: file.remote.bytes });
    names::validate(listed).map_err(|reason| invalid(&reason))?;
    if let Some(Named { stored, .. }) = named.iter().find(|file| names::is_own(&file.remote.content)) {
        return Err(invalid(&format!("invalid file name {stored:?}: it belongs to another backup")));
    }
    Ok(named)
}

fn incomplete(reason: &str) -> BackupError {
    let text = format!(
        "no backup was added: {reason}; check that the members keep up with the cluster, and try again"
    );
    ClientError::from(tonic::Status::aborted(text)).into()
}
