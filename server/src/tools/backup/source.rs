//! A checkpoint of a running member, from the client's side.

use futures_util::stream;
use raft::sets::SetId;
use tokio::sync::mpsc;
use tonic::{Request, Streaming};

use super::meter::Meter;
use super::{BackupError, Result};
use crate::api::checkpoints::{SERVES_RANGES, WANTED_SET};
use crate::client::{Client, ClientError};
use crate::protocol::pb::keelsonpb as pb;

/// A checkpoint of the member, for as long as this lives.
pub(super) struct Source {
    asks: mpsc::UnboundedSender<pb::CheckpointRequest>,
    answers: Streaming<pb::CheckpointResponse>,
    /// The replica set whose keys it has; `None` if it has all.
    pub(super) set: Option<SetId>,
    pub(super) cluster_id: u64,
    pub(super) member_id: u64,
    /// Whether [`Source::read`] works. Members up to release 26b16b3 serve only whole files.
    pub(super) serves_ranges: bool,
    pub(super) files: Vec<pb::CheckpointFile>,
}

impl Source {
    /// The member refuses unless it has the keys of `set`, or all for `None`.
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
        let serves_ranges = answers.metadata().contains_key(SERVES_RANGES);
        let mut answers = answers.into_inner();
        let pb::CheckpointResponse { header, files, .. } = match answers.message().await {
            Ok(first) => first.ok_or_else(gone)?,
            // An etcd with TLS rejects the method only after it has sent headers.
            Err(status) => return Err(ClientError::from(client.explain(status)).into()),
        };
        let header = header.unwrap_or_default();
        Ok(Source {
            asks,
            answers,
            set,
            cluster_id: header.cluster_id,
            member_id: header.member_id,
            serves_ranges,
            files,
        })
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

    /// Shows the member that the checkpoint is still in use.
    pub(super) async fn keep_alive(&mut self) -> Result<()> {
        let Some(file) = self.files.iter().min_by_key(|file| file.bytes).cloned() else { return Ok(()) };
        self.download(&file.name, file.bytes, None, |_| Ok(())).await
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
            let reason = "checksum mismatch after the transfer".to_owned();
            return Err(BackupError::Damaged { file: name.to_owned(), reason });
        }
        Ok(())
    }
}

/// The other side has ended the call.
fn gone() -> BackupError {
    ClientError::from(tonic::Status::unavailable("the member closed the checkpoint stream")).into()
}

/// The endpoint has violated the protocol.
pub(super) fn invalid(reason: &str) -> BackupError {
    let text = format!(
        "the endpoint sent an invalid checkpoint: {reason}; check that --endpoints names a Keelson member"
    );
    ClientError::from(tonic::Status::invalid_argument(text)).into()
}
