//! One more backup: the files of a checkpoint that no other one has.

use std::time::Duration;

use futures_util::stream;
use raft::has_same_flags;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Streaming;

use super::catalogue::Catalogue;
use super::entry::{Backup, empty};
use super::names::{self, Listed};
use super::{BackupError, Result};
use crate::client::{Client, ClientError};
use crate::clock;
use crate::pb::keelsonpb as pb;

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
/// [`BackupError`]; all backups that there were are still there.
pub async fn save(
    client: &Client,
    catalogue: &mut Catalogue,
    rate: Option<u64>,
    told: &mut dyn FnMut(Progress),
) -> Result<Saved> {
    let mut source = Source::open(client).await?;
    let header = source.header.take().unwrap_or_default();
    let mut ids = catalogue.backups().iter().map(|backup| backup.cluster_id);
    // After a restore they go on.
    if let Some(other) = ids.find(|other| !has_same_flags(*other, header.cluster_id)) {
        return Err(BackupError::Folder(format!(
            "the location holds backups of cluster {other:x}, but this is cluster {:x}; specify another \
             location",
            header.cluster_id
        )));
    }
    let number = catalogue.backups().last().map_or(0, |newest| newest.number).saturating_add(1);
    let mut backup = empty(number, clock::wall_time_ms(), header.cluster_id);
    let files = with_stored_names(std::mem::take(&mut source.files), &backup)?;
    catalogue.tidy()?;
    let mut wanted = Vec::new();
    for (file, stored) in files {
        match catalogue.find(&file.name, &file.content, file.bytes) {
            Some(known) => backup.files.push(known),
            None if catalogue.conflicts(&stored, file.bytes) => {
                wanted.push((backup.own_name(&file.name), file))
            }
            None => wanted.push((stored, file)),
        }
    }
    let new = wanted.iter().map(|(_, file)| file.bytes).sum();
    let (mut copied, begun) = (0, Instant::now());
    for (stored, file) in wanted {
        let end = copied + file.bytes;
        let mut part = catalogue.create(&stored)?;
        source.ask(&file.name)?;
        let crc = loop {
            let pb::CheckpointResponse { data, ends, crc, .. } = source.next().await?;
            copied += data.len() as u64;
            if copied > end || ends && copied < end {
                return Err(invalid(&format!(
                    "file {:?} is not {} bytes long, as listed",
                    file.name, file.bytes
                )));
            }
            catalogue.write(&mut part, &data)?;
            told(Progress { copied, new });
            if let Some(rate) = rate {
                tokio::time::sleep_until(begun + Duration::from_secs_f64(copied as f64 / rate as f64)).await;
            }
            if ends {
                break crc;
            }
        };
        backup.files.push(catalogue.end(part, &file.name, crc)?);
    }
    drop(source);
    // What cannot be opened is no backup.
    let archive = catalogue.archive(&backup.files)?;
    (backup.revision, backup.oldest) = (archive.revision(), archive.oldest());
    backup.changed_ms = archive.wall_time_ms();
    backup.stores = archive.stores();
    drop(archive);
    catalogue.add(backup.clone())?;
    Ok(Saved { backup, copied_bytes: copied })
}

/// Validates the endpoint's file list; pairs each file with its name in the backup directory.
fn with_stored_names(
    files: Vec<pb::CheckpointFile>,
    backup: &Backup,
) -> Result<Vec<(pb::CheckpointFile, String)>> {
    let name = |file: pb::CheckpointFile| {
        let stored = if file.content.is_empty() { backup.own_name(&file.name) } else { file.content.clone() };
        (file, stored)
    };
    let named: Vec<_> = files.into_iter().map(name).collect();
    let listed = named.iter().map(|(file, stored)| Listed { name: &file.name, stored, bytes: file.bytes });
    names::validate(listed).map_err(|reason| invalid(&reason))?;
    if let Some((_, stored)) = named.iter().find(|(file, _)| names::is_own(&file.content)) {
        return Err(invalid(&format!("invalid file name {stored:?}: it belongs to another backup")));
    }
    Ok(named)
}

/// The endpoint has violated the protocol.
fn invalid(reason: &str) -> BackupError {
    let text = format!(
        "the endpoint sent an invalid checkpoint: {reason}; check that --endpoints names a Keelson member"
    );
    ClientError::from(tonic::Status::invalid_argument(text)).into()
}

/// A checkpoint of the member, for as long as this lives.
struct Source {
    asks: mpsc::UnboundedSender<pb::CheckpointRequest>,
    answers: Streaming<pb::CheckpointResponse>,
    header: Option<crate::pb::etcdserverpb::ResponseHeader>,
    files: Vec<pb::CheckpointFile>,
}

impl Source {
    async fn open(client: &Client) -> Result<Source> {
        let (asks, asked) = mpsc::unbounded_channel();
        let first = pb::CheckpointRequest::default();
        asks.send(first).map_err(|_| gone())?;
        let asked = stream::unfold(asked, |mut asked| async move {
            let next = asked.recv().await?;
            Some((next, asked))
        });
        let answers = client.backups().checkpoint(asked).await;
        let answers = answers.map_err(|status| ClientError::from(client.explain(status)))?.into_inner();
        let mut source = Source { asks, answers, header: None, files: Vec::new() };
        let pb::CheckpointResponse { header, files, .. } = match source.answers.message().await {
            Ok(first) => first.ok_or_else(gone)?,
            // An etcd with TLS rejects the method only after it has sent headers.
            Err(status) => return Err(ClientError::from(client.explain(status)).into()),
        };
        Ok(Source { header, files, ..source })
    }

    /// Asks for a file; it comes with [`Source::next`].
    fn ask(&self, name: &str) -> Result<()> {
        self.asks.send(pb::CheckpointRequest { file: name.to_owned() }).map_err(|_| gone())
    }

    async fn next(&mut self) -> Result<pb::CheckpointResponse> {
        self.answers.message().await.map_err(ClientError::from)?.ok_or_else(gone)
    }
}

/// The other side has ended the call.
fn gone() -> BackupError {
    ClientError::from(tonic::Status::unavailable("the member closed the checkpoint stream")).into()
}
