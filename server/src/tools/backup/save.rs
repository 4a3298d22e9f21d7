//! One more backup: the files of its checkpoints that no other one has.
//!
//! The checkpoints of several replica sets are made at once and copied side by side, so no member waits for another's files.
//!
//! INVARIANT: a backup gets its entry only after it was opened as a store. A plain one is opened at the destination; an encrypted or clean
//! one before any of it is written.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use raft::{Archive, has_same_flags};
use tonic::Code;

use super::catalogue::{Catalogue, open_archive};
use super::encryption::{Output, conceal, content_id};
use super::entry::{Backup, Stored, empty, prefix};
use super::keys::Recipients;
use super::meter::{Meter, Progress};
use super::names::{self, Listed};
use super::source::{Source, invalid};
use super::staging::Staging;
use super::{BackupError, Result, clean, remote, sets};
use crate::client::{Client, ClientError, ClientOptions};
use crate::protocol::pb::keelsonpb as pb;
use crate::util::clock;

/// How often checkpoints are taken before they must fit together.
const ATTEMPTS_MAX: u32 = 5;
/// Between two attempts. Members need a moment to end their last checkpoint.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);

/// How a backup is made.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct SaveOptions {
    /// Limit in bytes per second.
    pub rate: Option<u64>,
    /// Encrypts it to these keys.
    pub recipients: Option<Recipients>,
    /// Leaves out all remains of compacted data. Such a backup is staged in `TMPDIR`, shares no file, and has no times of changes.
    pub is_clean: bool,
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
    store(
        vec![source],
        clock::wall_time_ms(),
        catalogue,
        &SaveOptions { rate, ..SaveOptions::default() },
        told,
    )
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
    save_cluster_with(client, options, catalogue, &SaveOptions { rate, ..SaveOptions::default() }, told).await
}

/// As [`save_cluster`], also for encrypted and clean backups.
///
/// # Errors
/// As there.
pub async fn save_cluster_with(
    client: &Client,
    options: &ClientOptions,
    catalogue: &mut Catalogue,
    how: &SaveOptions,
    told: &mut dyn FnMut(Progress),
) -> Result<(Saved, i64)> {
    let (mut client, mut attempts) = (client.clone(), 0);
    loop {
        attempts += 1;
        match open_sources(&client, options).await {
            // A member that falls behind ends its connections, but serves checkpoints on new ones.
            Err(BackupError::Store(ClientError::Refused(status)))
                if attempts == 1
                    && matches!(status.code(), Code::Unknown | Code::Cancelled | Code::Internal) => {}
            Err(error) => return Err(error),
            Ok((sources, made_ms, reached)) => match store(sources, made_ms, catalogue, how, told).await? {
                Ok(saved) => return Ok((saved, reached)),
                Err(reason) if attempts == ATTEMPTS_MAX => return Err(incomplete(&reason)),
                Err(_) => {}
            },
        }
        tokio::time::sleep(ATTEMPT_PAUSE).await;
        client = Client::connect(&ClientOptions {
            endpoints: vec![client.endpoint().to_owned()],
            ..options.clone()
        })
        .await?;
    }
}

/// Opens the checkpoints of one backup. Also returns its time, and the revision that [`save_cluster`] does.
async fn open_sources(client: &Client, options: &ClientOptions) -> Result<(Vec<Source>, u64, i64)> {
    let begun_ms = clock::wall_time_ms();
    match Source::open(client, None).await {
        Ok(source) => Ok((vec![source], clock::wall_time_ms(), 0)),
        Err(error) => {
            let Some(needed) = sets::needed(&error) else { return Err(error) };
            let (sources, reached) = sets::open(client, options, &needed).await?;
            Ok((sources, begun_ms, reached))
        }
    }
}

/// Copies checkpoints, and adds them as one backup. The inner error is the reason why they are not one whole store.
async fn store(
    mut sources: Vec<Source>,
    made_ms: u64,
    catalogue: &mut Catalogue,
    how: &SaveOptions,
    told: &mut dyn FnMut(Progress),
) -> Result<std::result::Result<Saved, String>> {
    let encrypts = how.recipients.is_some();
    let backup = next_backup(catalogue, sources[0].cluster_id, made_ms, encrypts)?;
    let sets = sources.iter().filter_map(|source| source.set).filter(|_| !how.is_clean).collect();
    let backup = Backup { clean: how.is_clean, ..backup };
    let listed: Vec<_> =
        sources.iter().map(|source| with_stored_names(source, &backup)).collect::<Result<_>>()?;
    let mut backup = backup.with_format(sets, encrypts);
    catalogue.tidy()?;
    let copied_bytes;
    if encrypts || how.is_clean {
        let archive = match open_checkpoints(&mut sources, catalogue, how, told).await? {
            Ok(archive) => archive,
            Err(raft::Error::SetChange(reason)) => return Ok(Err(reason)),
            Err(error) => {
                return Err(BackupError::Damaged {
                    file: "the member's checkpoint".to_owned(),
                    reason: error.to_string(),
                });
            }
        };
        backup.describe(&archive);
        if let Some(recipients) = how.recipients.as_ref().filter(|_| !how.is_clean) {
            drop(archive);
            let wanted = share_encrypted(listed, &mut sources, &mut backup, catalogue, recipients).await?;
            copied_bytes = copy(sources, wanted, &mut backup, catalogue, how, told).await?;
        } else {
            drop(sources);
            copied_bytes = clean::write(archive, &mut backup, catalogue, how, told).await?;
        }
    } else {
        let wanted = share_plain(listed, &mut backup, catalogue);
        copied_bytes = copy(sources, wanted, &mut backup, catalogue, how, told).await?;
        match catalogue.archive(&backup)? {
            Ok(archive) => backup.describe(&archive),
            Err(reason) => return Ok(Err(reason)),
        }
    }
    if encrypts {
        conceal(&mut backup);
    }
    catalogue.add(backup.clone())?;
    if encrypts {
        catalogue.finish_sharing()?;
    }
    Ok(Ok(Saved { backup, copied_bytes }))
}

/// The next backup of `catalogue`, still without files. Fails if the location is for another cluster or kind.
pub(super) fn next_backup(
    catalogue: &Catalogue,
    cluster_id: u64,
    made_ms: u64,
    encrypts: bool,
) -> Result<Backup> {
    catalogue.check_kind(encrypts)?;
    let mut ids = catalogue.backups().iter().map(|backup| backup.cluster_id);
    // After a restore they go on.
    if let Some(other) = ids.find(|other| !has_same_flags(*other, cluster_id)) {
        return Err(BackupError::Folder(format!(
            "the location holds backups of cluster {other:x}, but this is cluster {cluster_id:x}; specify another location"
        )));
    }
    let number = catalogue.backups().last().map_or(0, |newest| newest.number).saturating_add(1);
    Ok(empty(number, made_ms, cluster_id))
}

/// Opens checkpoints without writing to the destination: on their members if that suffices, else from a temporary copy.
async fn open_checkpoints(
    sources: &mut [Source],
    catalogue: &Catalogue,
    how: &SaveOptions,
    told: &mut dyn FnMut(Progress),
) -> Result<raft::Result<Archive>> {
    // A directory without it could open as a new store.
    if sources.iter().any(|source| source.files.iter().all(|file| file.name != "CURRENT")) {
        return Err(invalid("it lists no file CURRENT"));
    }
    if !how.is_clean && sources.iter().all(|source| source.serves_ranges) {
        return remote::open(sources).await;
    }
    let meter =
        Meter::new(sources.iter().flat_map(|source| &source.files).map(|file| file.bytes), how.rate, told);
    let files = Staging::new(catalogue.directory())?.download(sources, &meter).await?;
    let sets: Vec<_> = sources.iter().filter_map(|source| source.set).collect();
    Ok(open_archive(&sets, &files))
}

/// Adds the files that the destination has already to `backup`, and returns the others.
fn share_plain(listed: Vec<Vec<Named>>, backup: &mut Backup, catalogue: &Catalogue) -> Vec<Vec<Named>> {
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
    wanted
}

/// As [`share_plain`], for files that are encrypted to the same recipients.
async fn share_encrypted(
    listed: Vec<Vec<Named>>,
    sources: &mut [Source],
    backup: &mut Backup,
    catalogue: &Catalogue,
    recipients: &Recipients,
) -> Result<Vec<Vec<Named>>> {
    let (mut shareable, mut wanted) = (catalogue.shareable()?, Vec::new());
    for (number, files) in listed.into_iter().enumerate() {
        // A member records its store just after its first start. Until then there is no salt, and so no sharing.
        let (store, mut missing) = (backup.stores.get(&sources[number].member_id).copied(), Vec::new());
        for file in files {
            let pb::CheckpointFile { content, bytes, .. } = &file.remote;
            let Some(store) = store.filter(|_| !content.is_empty()) else {
                missing.push(Named { stored: backup.own_name(&file.name), ..file });
                continue;
            };
            let id = content_id(recipients, store, content, *bytes);
            if let Some(known) = shareable.remove(&id) {
                try_join_all(sources.iter_mut().map(Source::keep_alive)).await?;
                match catalogue.check_shared(&known) {
                    Ok(()) => {
                        backup.files.push(Stored { name: file.name, ..known });
                        continue;
                    }
                    Err(error @ BackupError::Damaged { .. }) => {
                        eprintln!("keelson: warning: {error}; copying it again")
                    }
                    Err(error) => return Err(error),
                }
            }
            missing.push(Named { stored: backup.shared_name(&id), ..file });
        }
        wanted.push(missing);
    }
    Ok(wanted)
}

/// A file of a checkpoint.
struct Named {
    remote: pb::CheckpointFile,
    /// Its name in the backup.
    name: String,
    /// Its name in the backup directory.
    stored: String,
}

/// Copies the `wanted` files of each source into `backup`, and ends the checkpoints. Returns the bytes that were copied.
async fn copy(
    sources: Vec<Source>,
    wanted: Vec<Vec<Named>>,
    backup: &mut Backup,
    catalogue: &Catalogue,
    how: &SaveOptions,
    told: &mut dyn FnMut(Progress),
) -> Result<u64> {
    let meter = Meter::new(wanted.iter().flatten().map(|file| file.remote.bytes), how.rate, told);
    let copy = async |(mut source, files): (Source, Vec<Named>)| -> Result<Vec<Stored>> {
        let mut done = Vec::new();
        for Named { remote, name, stored } in files {
            let mut output = Output::create(catalogue, &stored, how.recipients.as_ref())?;
            source.download(&remote.name, remote.bytes, Some(&meter), |data| output.write(data)).await?;
            done.push(output.finish(&name)?);
        }
        Ok(done)
    };
    backup.files.extend(try_join_all(sources.into_iter().zip(wanted).map(copy)).await?.into_iter().flatten());
    // What cannot be listed is no backup.
    backup.validate().map_err(|reason| invalid(&reason))?;
    Ok(meter.total)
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
        "no backup was added: {reason}; check that the members keep up with the cluster, and try again. If a replica set has lost its \
         majority, use --from-data-dir"
    );
    ClientError::from(tonic::Status::aborted(text)).into()
}
