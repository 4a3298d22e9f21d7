//! Brings this member up to date before a snapshot or a backup.
//!
//! The member waits as it does for a linearizable read. Unlike a read, a snapshot or backup must not fail for
//! lack of a quorum, because this member's data may then be all that is left. So if the wait fails, the
//! member queries the voters directly:
//!
//! * If a majority of each of its raft groups responds, and some voter has applied more than this member, the
//!   request fails, since that voter can provide a newer copy.
//! * Otherwise the member serves its local data, and logs a warning. It cannot distinguish lost peers from a
//!   network partition.
//!
//! A missing leader or a silent peer does not end the wait early: the cause may be an election or a slow
//! link. The wait ends early only if there is no leader, and too many voters refuse connections for one to be
//! elected.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use sorted::VecMap;
use tokio::time::Instant;

use super::leaders::ReachabilityProbe;
use super::router::Router;
use crate::consensus::GroupSet;
use crate::replica::{AppliedState, Availability};
use crate::transport::{Lane, Links};
use crate::types::{Error, Result, is_majority};

/// Waits for this member to catch up with the cluster before its store is copied.
pub(crate) struct CatchUp<'a> {
    pub(crate) applied: &'a AppliedState,
    pub(crate) availability: &'a Availability,
    pub(crate) groups: &'a GroupSet,
    pub(crate) links: &'a Links,
    pub(crate) probe: &'a ReachabilityProbe,
    pub(crate) router: &'a Router,
}

impl CatchUp<'_> {
    /// Waits until this member has applied every write acknowledged before the call, unless there is no
    /// quorum. Takes at most the request timeout plus two election timeouts. Returns whether the member has
    /// caught up.
    ///
    /// # Errors
    /// [`Error::Timeout`] or [`Error::DiskFull`] if this member stays behind a quorum; [`Error::Stopped`].
    pub(crate) async fn run(&self) -> Result<bool> {
        let confirm = async {
            self.availability.check_replicating()?;
            self.router.confirm().await
        };
        tokio::select! {
            biased;
            confirmed = confirm => match confirmed {
                Ok(()) | Err(Error::Stopped) => return confirmed.map(|()| true),
                Err(error) if self.is_behind_quorum().await => {
                    tracing::warn!(%error, "rejected a snapshot or backup: this member cannot catch up; use another member");
                    return Err(error);
                }
                Err(_) => {}
            },
            () = self.until_quorum_is_down() => {}
        }
        tracing::warn!(
            applied_index = self.applied.index(),
            "serving a snapshot or backup without a quorum; it may lack writes that other members acknowledged"
        );
        Ok(false)
    }

    /// Waits until there is no leader, and too many of the home group's voters refuse connections to elect
    /// one.
    async fn until_quorum_is_down(&self) {
        let (home, start) = (&self.groups.home, Instant::now());
        let may_be_up =
            |voter| voter == home.member() || !self.links.to(voter, Lane::Control).is_refused_since(start);
        loop {
            tokio::time::sleep(self.links.silence).await;
            if home.status().leader == 0 && !is_majority(&home.configuration().voters, may_be_up) {
                return;
            }
        }
    }

    /// Whether a majority of each of this member's groups responds, and some responding voter has applied
    /// more than this member.
    async fn is_behind_quorum(&self) -> bool {
        let me = self.groups.home.member();
        let mut groups: Vec<_> = self.groups.all().iter().map(|group| group.configuration().voters).collect();
        // A group whose log has not arrived yet.
        groups.retain(|voters| !voters.is_empty());
        let others: BTreeSet<u64> = groups.iter().flatten().copied().filter(|voter| *voter != me).collect();
        // Time to connect, and to respond.
        let timeout = 2 * self.links.silence;
        let request = |voter| async move { Some((voter, self.probe.remote(voter, timeout).await?.applied)) };
        let applied: VecMap<u64, u64> =
            join_all(others.into_iter().map(request)).await.into_iter().flatten().collect();
        groups.iter().all(|voters| is_majority(voters, |voter| voter == me || applied.contains_key(&voter)))
            && applied.values().any(|index| *index > self.applied.index())
    }
}
