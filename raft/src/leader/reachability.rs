//! How well a member could lead a group other than home. Such a leader must reach the home leader, or its writes get no revisions; and
//! it must have applied the home log, or it cannot respond.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::replica::{AppliedState, Availability};
use crate::transport::{Lane, Links, kinds};
use crate::types::codec;
use crate::types::sets::FIRST_SET;

/// A lead of this many entries of the home log makes no difference.
const APPLIED_SLACK: u64 = 100;

/// The response to [`kinds::REACH`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Reachability {
    /// Members of its own set and of the first one that it is not connected to.
    missed: usize,
    /// Raft index up to which it has applied the home log.
    pub(crate) applied: u64,
}

/// Measures this member's [`Reachability`], and requests that of others.
#[derive(Clone)]
pub(crate) struct ReachabilityProbe {
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) availability: Arc<Availability>,
    pub(crate) links: Arc<Links>,
}

impl Reachability {
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.missed == usize::MAX
    }

    pub(super) fn reaches_all(&self) -> bool {
        self.missed == 0
    }

    pub(super) fn is_better_than(&self, other: &Reachability) -> bool {
        self.missed < other.missed
            || self.missed == other.missed && self.applied > other.applied + APPLIED_SLACK
    }
}

impl ReachabilityProbe {
    pub(crate) fn local(&self) -> Reachability {
        let placement = self.applied.placement();
        let sets = [FIRST_SET, placement.own_set].map(|set| placement.members(set));
        let mut others: BTreeSet<u64> = sets.into_iter().flatten().copied().collect();
        others.remove(&self.links.us.member_id);
        let missed = others.iter().filter(|member| self.links.connected_since(**member).is_none()).count();
        // A member that is about to stop replicating is the worst choice.
        let missed = if self.availability.participation().is_withdrawn() { usize::MAX } else { missed };
        Reachability { missed, applied: self.applied.index() }
    }

    /// `None` if the member does not respond within `timeout`.
    pub(crate) async fn remote(&self, member: u64, timeout: Duration) -> Option<Reachability> {
        let link = self.links.to(member, Lane::Control);
        let response = tokio::time::timeout(timeout, link.call(kinds::REACH, Vec::new())).await;
        codec::decode(&response.ok()?.ok()?)
    }
}
