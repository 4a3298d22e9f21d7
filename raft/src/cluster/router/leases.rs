//! Routes lease renewals, and `LeaseTimeToLive` requests, which return a lease's remaining TTL. Only the home
//! leader knows the current lease time, so both go there.
//!
//! A renewal does not depend on the disk of a member that no longer leads. Lease time runs on while the other
//! members commit, so waiting for that disk would let the lease expire.

use super::{RETRY_PAUSE, Router};
use crate::transport::kinds;
use crate::types::request::{At, LeaseStatus};
use crate::types::{Boxed, Command, Error, HOME, Response, Result, boxed};

impl Router {
    /// Submits a renewal to the newest leader. If that leader is replaced before it responds, submits it to
    /// the successor: unlike a write, a renewal may take effect twice.
    pub(super) async fn try_renewal(&self, command: &Command, shard: usize) -> Result<At<Response>> {
        loop {
            let leader = self.home().newest_leader().ok_or(Error::NoLeader)?;
            let attempt = async {
                if leader == self.home().member() {
                    return self.evaluate_here(HOME, &self.io.home_queue, command.clone(), shard).await;
                }
                // A renewal changes nothing that a read could show, so this member need not apply it first.
                self.call_leader(leader, kinds::ASK, command).await?.0
            };
            tokio::select! {
                biased;
                result = attempt => return result,
                () = self.home().until_replaced(leader) => {}
            }
        }
    }

    /// Serves a lease's TimeToLive request.
    ///
    /// # Errors
    /// [`Error::Timeout`], [`Error::Stopped`].
    pub(crate) fn time_to_live(&self, id: i64, with_keys: bool) -> Boxed<'_, Result<At<LeaseStatus>>> {
        boxed(async move {
            if self.io.leadership.leads_alone() {
                return self.lease_status(id, with_keys).await;
            }
            self.with_timeout(async {
                loop {
                    let result = match self.home().leader() {
                        Some(leader) if leader == self.home().member() => {
                            self.time_to_live_as_leader(id, with_keys).await
                        }
                        Some(leader) => self.forward(leader, kinds::TIME_TO_LIVE, &(id, with_keys)).await,
                        None => Err(Error::NoLeader),
                    };
                    match result {
                        // Nothing is written, so a lost response is a reason to retry too.
                        Err(Error::NoLeader | Error::LeaderChanged) => {
                            self.home().leader_changed_within(RETRY_PAUSE).await
                        }
                        result => return result,
                    }
                }
            })
            .await
        })
    }

    pub(super) async fn time_to_live_as_leader(&self, id: i64, with_keys: bool) -> Result<At<LeaseStatus>> {
        let term = self.io.confirmer.confirm().await?;
        if self.home().leads_in() == Some(term) {
            self.lease_status(id, with_keys).await
        } else {
            Err(Error::NoLeader)
        }
    }

    async fn lease_status(&self, id: i64, with_keys: bool) -> Result<At<LeaseStatus>> {
        let (revision, lease, keys) = if with_keys {
            self.io.remote.attached(id).await.map(|(view, keys)| (view.revision, view.lease, keys))?
        } else {
            (self.io.engine.revision(), self.io.applied.lease(id), Vec::new())
        };
        let Some(lease) = lease else {
            return Ok(At {
                revision,
                answer: LeaseStatus { id, ttl_seconds: -1, ..LeaseStatus::default() },
            });
        };
        let left_ms = lease.deadline_ms.saturating_sub(self.io.leadership.lease_time_ms(&self.io.applied));
        let ttl_seconds = i64::try_from(left_ms / 1000).unwrap_or(i64::MAX);
        Ok(At {
            revision,
            answer: LeaseStatus { id, ttl_seconds, granted_ttl_seconds: lease.ttl_seconds, keys },
        })
    }
}
