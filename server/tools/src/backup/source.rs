//! The backup client's handle to a checkpoint: a consistent copy of the storage files that a running member
//! keeps while the client downloads them.

use std::time::Duration;

use futures_util::stream;
use raft::sets::SetId;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::{Request, Streaming};

use super::checkpoints::Unusable;
use super::meter::Meter;
use super::{BackupError, Result};
use crate::client::{Client, ClientError};
use crate::protocol::checkpoints::{IS_CONFIRMED, IS_INTACT, VERIFIES, WANTED_SET};
use crate::protocol::pb::keelsonpb as pb;

/// The placeholder file name in an error about corruption on the member.
const ON_MEMBER: &str = "the member's checkpoint";
/// A checkpoint that is still needed gets a request at least this often.
const KEEP_ALIVE: Duration = Duration::from_secs(60);
/// How long to wait until a member has removed its checkpoint.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A checkpoint on the member, which is kept until this is dropped.
pub(super) struct Source {
    asks: mpsc::UnboundedSender<pb::CheckpointRequest>,
    answers: Streaming<pb::CheckpointResponse>,
    /// The replica set whose keys the checkpoint has; `None` if it has all keys.
    pub(super) set: Option<SetId>,
    pub(super) cluster_id: u64,
    pub(super) member_id: u64,
    last_request: Instant,
    pub(super) files: Vec<pb::CheckpointFile>,
    /// The serials of the checkpoints that this one continues, and last its own. Empty if the member zeroes no
    /// values.
    serials: Vec<pb::Serials>,
}

impl Source {
    /// Requests a checkpoint. The member rejects that unless it has the keys of `set`, or all keys if `set`
    /// is `None`.
    pub(super) async fn open(client: &Client, set: Option<SetId>) -> Result<Source> {
        let (asks, asked) = mpsc::unbounded_channel();
        let first = pb::CheckpointRequest::default();
        asks.send(first).map_err(|_| gone())?;
        let mut request = Request::new(stream::unfold(asked, |mut asked| async move {
            let next = asked.recv().await?;
            Some((next, asked))
        }));
        if let Some(set) = set {
            request.metadata_mut().insert(WANTED_SET, set.into());
        }
        let answers = client.backups().checkpoint(request).await;
        let answers = answers.map_err(|status| ClientError::from(client.explain(status)))?;
        let verifies = answers.metadata().contains_key(VERIFIES);
        let mut answers = answers.into_inner();
        let pb::CheckpointResponse { header, files, serials, .. } = match answers.message().await {
            Ok(first) => first.ok_or_else(gone)?,
            // An etcd with TLS rejects the method only after it has sent headers.
            Err(status) => return Err(ClientError::from(client.explain(status)).into()),
        };
        if !verifies {
            let reason =
                "the member runs a release before 0.1.6; upgrade it, or use its own release of keelson";
            return Err(ClientError::from(tonic::Status::failed_precondition(reason)).into());
        }
        let header = header.unwrap_or_default();
        Ok(Source {
            asks,
            answers,
            set,
            cluster_id: header.cluster_id,
            member_id: header.member_id,
            last_request: Instant::now(),
            files,
            serials,
        })
    }

    /// The serial of this checkpoint; `None` if the member zeroes no values.
    pub(super) fn serial(&self) -> Option<u32> {
        self.serials.last().map(|serials| serials.last)
    }

    /// Whether all values that were zeroed in the checkpoint `serial` are compacted in this one.
    pub(super) fn continues(&self, serial: u32) -> bool {
        self.serials.iter().any(|serials| (serials.first..=serials.last).contains(&serial))
    }

    /// Reads a part of a file.
    pub(super) async fn read(&mut self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let append = |data: &[u8]| {
            bytes.extend_from_slice(data);
            Ok(())
        };
        self.download(&format!("{name}/{offset}/{len}"), len as u64, None, append).await?;
        Ok(bytes)
    }

    /// Whether the member finds a file intact. If it finds corruption, it starts a repair.
    pub(super) async fn vouches_for(&mut self, name: &str) -> Result<bool> {
        self.query(&format!("{name}{IS_INTACT}")).await
    }

    /// Whether a quorum confirmed that the checkpoint is up to date.
    pub(super) async fn is_confirmed(&mut self) -> Result<bool> {
        self.query(IS_CONFIRMED).await
    }

    async fn query(&mut self, query: &str) -> Result<bool> {
        let mut response = false;
        let read = |data: &[u8]| {
            response = data == [1];
            Ok(())
        };
        self.download(query, 1, None, read).await?;
        Ok(response)
    }

    /// Passes a file to `write`, and verifies its length and checksum.
    pub(super) async fn download(
        &mut self,
        name: &str,
        bytes: u64,
        meter: Option<&Meter<'_>>,
        mut write: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        self.asks.send(pb::CheckpointRequest { file: name.to_owned() }).map_err(|_| gone())?;
        self.last_request = Instant::now();
        let (mut copied, mut found) = (0, crc32fast::Hasher::new());
        let crc = loop {
            let response = self.answers.message().await.map_err(ClientError::from)?;
            let pb::CheckpointResponse { data, ends, crc, .. } = response.ok_or_else(gone)?;
            copied += data.len() as u64;
            if copied > bytes || ends && copied < bytes {
                return Err(invalid(&format!("file {name:?} is not {bytes} bytes long, as listed")));
            }
            found.update(&data);
            write(&data)?;
            if let Some(meter) = meter {
                meter.add(data.len() as u64).await;
            }
            if ends {
                break crc;
            }
        };
        if found.finalize() != crc {
            let reason = format!("checksum mismatch in {name} after the transfer");
            return Err(unusable(Unusable::Corrupt { name: None, reason }));
        }
        Ok(())
    }
}

/// Sends a request for each checkpoint that has been idle for `KEEP_ALIVE`, so that its member keeps it.
pub(super) async fn keep_alive(sources: &mut [Source]) -> Result<()> {
    for source in sources.iter_mut().filter(|source| source.last_request.elapsed() >= KEEP_ALIVE) {
        if let Some(file) = source.files.iter().min_by_key(|file| file.bytes).cloned() {
            source.download(&file.name, file.bytes, None, |_| Ok(())).await?;
        }
    }
    Ok(())
}

/// Ends checkpoints, and waits until their members can serve the next backup.
pub(super) async fn close(sources: impl IntoIterator<Item = Source>) {
    for Source { asks, mut answers, .. } in sources {
        drop(asks);
        // All files have arrived, so a failure here is not the backup's.
        _ = tokio::time::timeout(CLOSE_TIMEOUT, answers.message()).await;
    }
}

/// The error for members' checkpoints that cannot be restored.
pub(super) fn unusable(error: Unusable) -> BackupError {
    match error {
        Unusable::Corrupt { reason, .. } => BackupError::Damaged { file: ON_MEMBER.to_owned(), reason },
        error => BackupError::Folder(format!("no backup was added: {error}")),
    }
}

impl BackupError {
    /// Whether the member that was backed up has corrupt data. Another member may not.
    #[must_use]
    pub fn is_corrupt_member(&self) -> bool {
        matches!(self, BackupError::Damaged { file, .. } if file == ON_MEMBER)
    }
}

/// The error for a stream that the member has closed.
fn gone() -> BackupError {
    ClientError::from(tonic::Status::unavailable("the member closed the checkpoint stream")).into()
}

/// The error for an endpoint that has violated the protocol.
pub(super) fn invalid(reason: &str) -> BackupError {
    let text = format!(
        "the endpoint sent an invalid checkpoint: {reason}; check that --endpoints names a Keelson member"
    );
    ClientError::from(tonic::Status::invalid_argument(text)).into()
}
