//! Proposes a batch to a raft group, and waits until it is applied or has failed.

use bytes::Bytes;
use openraft::error::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use tokio::sync::oneshot;

use super::Group;
use crate::consensus::types::{BatchBody, CommittedLeaderId, TypeConfig};
use crate::types::{Error, Result};

/// A proposal in flight.
pub struct Proposed {
    done: oneshot::Receiver<ClientWriteResult<TypeConfig>>,
}

impl Group {
    /// Proposes a batch in `term`. Batches are appended, or rejected, in the order of these calls.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn propose(&self, term: u64, body: Bytes) -> Result<Proposed> {
        let (responder, done) = ProgressResponder::complete_only();
        let write = self.raft.write(BatchBody { body, at: None });
        write
            .with_leader(CommittedLeaderId::new(term))
            .responder(responder)
            .await
            .map_err(|_| Error::Stopped)?;
        Ok(Proposed { done })
    }
}

impl Proposed {
    /// Waits until this member has applied the proposal. Cancel safe.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if it was rejected: neither it nor a batch evaluated on top of it can take effect.
    /// [`Error::LeaderChanged`] if the outcome is unknown.
    pub async fn applied(&mut self) -> Result<()> {
        match (&mut self.done).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(lost)) => Err(outcome(&lost)),
            Err(_) => Err(Error::LeaderChanged),
        }
    }
}

/// The error for a proposal that this member did not apply.
fn outcome(lost: &ClientWriteError<TypeConfig>) -> Error {
    match lost {
        // Reported before the entry is appended.
        ClientWriteError::ForwardToLeader(_) => Error::NoLeader,
        _ => Error::LeaderChanged,
    }
}

#[cfg(test)]
mod tests {
    use openraft::error::ForwardToLeader;

    use super::*;

    #[test]
    fn a_rejection_differs_from_an_unknown_outcome() {
        for (lost, want, why) in [
            (ClientWriteError::ForwardToLeader(ForwardToLeader::empty()), Error::NoLeader, "never appended"),
            (
                ClientWriteError::LogEntryDiscarded(ForwardToLeader::empty()),
                Error::LeaderChanged,
                "another member may have committed it",
            ),
        ] {
            assert_eq!(outcome(&lost), want, "{why}");
        }
    }
}
