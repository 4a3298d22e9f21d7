//! A checkpoint of a running member, from the client's side.

use futures_util::stream;
use raft::sets::SetId;
use tokio::sync::mpsc;
use tonic::{Request, Streaming};

use super::{BackupError, Result};
use crate::checkpoints::WANTED_SET;
use crate::client::{Client, ClientError};
use crate::pb::keelsonpb as pb;

/// A checkpoint of the member, for as long as this lives.
pub(super) struct Source {
    asks: mpsc::UnboundedSender<pb::CheckpointRequest>,
    answers: Streaming<pb::CheckpointResponse>,
    /// The replica set whose keys it has; `None` if it has all.
    pub(super) set: Option<SetId>,
    pub(super) cluster_id: u64,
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
        let mut answers = answers.map_err(|status| ClientError::from(client.explain(status)))?.into_inner();
        let pb::CheckpointResponse { header, files, .. } = match answers.message().await {
            Ok(first) => first.ok_or_else(gone)?,
            // An etcd with TLS rejects the method only after it has sent headers.
            Err(status) => return Err(ClientError::from(client.explain(status)).into()),
        };
        Ok(Source { asks, answers, set, cluster_id: header.unwrap_or_default().cluster_id, files })
    }

    /// Asks for a file; it comes with [`Source::next`].
    pub(super) fn ask(&self, name: &str) -> Result<()> {
        self.asks.send(pb::CheckpointRequest { file: name.to_owned() }).map_err(|_| gone())
    }

    pub(super) async fn next(&mut self) -> Result<pb::CheckpointResponse> {
        self.answers.message().await.map_err(ClientError::from)?.ok_or_else(gone)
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
