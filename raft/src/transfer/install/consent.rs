//! Obtains permission to discard the old store before a rebuild, when the disk has no room for two. Peers
//! must first verify their copies of every entry that this member acknowledged. There are two ways:
//!
//! * A majority of the voters, not counting this member, CONSENTS.
//! * Failing that, one voter durably PROMISES to keep its store until this member runs again. Only a member
//!   whose raft has stopped requests that: one that still runs may be part of the only quorum.
//!
//! INVARIANT: a member never discards a store that it has promised to keep, so no two rely on each other.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::plan::Reach;
use super::promises::Promises;
use super::source::ImageSource;
use super::sources::Sources;
use super::{Piece, Want, fetch};
use crate::transport::Links;
use crate::types::is_majority;

/// How often a member that has promised to keep its store for a peer checks whether it can release the
/// promise.
const RELEASE_INTERVAL: Duration = Duration::from_secs(2);

/// The voters that can consent to this member discarding its store. They verify their own copies of the logs
/// up to `reach`.
pub(super) struct Verifiers<'a> {
    sources: &'a Sources<'a>,
    reach: &'a Reach,
    configs: Vec<BTreeSet<u64>>,
    running: BTreeSet<u64>,
}

impl<'a> Verifiers<'a> {
    /// Finds the voters that can consent to discarding this store. `None` if the store must be kept: a voter
    /// has no store, or a member in `promised` may still rely on this store.
    pub(super) fn find(sources: &'a Sources<'a>, reach: &'a Reach, promised: &BTreeSet<u64>) -> Option<Self> {
        let (me, inventories) = (sources.me(), &sources.inventories);
        let is_released = |member: &u64| {
            inventories.get(member).is_some_and(|it| it.is_running)
                || inventories.values().any(|it| it.departed.contains(member))
        };
        let configs = |group: &_| Promises { me, group: *group, inventories }.voters().configs;
        let configs: Vec<BTreeSet<u64>> = reach.keys().flat_map(configs).collect();
        let voters =
            || inventories.iter().filter(|(id, _)| **id != me && configs.iter().any(|it| it.contains(id)));
        let running = voters().filter(|(_, it)| it.is_running).map(|(id, _)| *id).collect();
        let may_ask = promised.iter().all(is_released) && voters().all(|(_, it)| it.has_store);
        may_ask.then_some(Verifiers { sources, reach, configs, running })
    }

    /// Whether a majority consents to discarding this store. Each peer scrubs its store before it responds.
    pub(super) async fn consent(&self) -> bool {
        if !self.is_quorum(&self.running) {
            return false;
        }
        let ask = |voter: &u64| self.sources.ask(*voter, Want::Renewal { reach: self.reach.clone() });
        let responses = self.running.iter().zip(join_all(self.running.iter().map(ask)).await);
        self.is_quorum(&responses.filter(|(_, it)| *it == Ok(Piece::Held)).map(|(id, _)| *id).collect())
    }

    /// Asks the running voters in turn to scrub their store and promise to keep it. Returns the first voter
    /// that promises. Skips those that do not vote in every configuration.
    pub(super) async fn promise(&self) -> Option<u64> {
        for &voter in &self.running {
            if self.configs.iter().all(|voters| voters.contains(&voter))
                && self.sources.ask(voter, Want::Keep { reach: self.reach.clone() }).await == Ok(Piece::Held)
            {
                return Some(voter);
            }
        }
        None
    }

    fn is_quorum(&self, members: &BTreeSet<u64>) -> bool {
        !self.configs.is_empty()
            && self.configs.iter().all(|voters| is_majority(voters, |voter| members.contains(&voter)))
    }
}

/// Releases each of this member's promises to keep its store, once the peer that received the promise runs
/// again or is removed. Never returns.
pub(crate) async fn release_promises(own: &ImageSource, links: &Links) {
    loop {
        let seen = own.keeping.until_promised().await;
        for &member in &seen.members {
            let has_ended = own.applied.is_removed(member)
                || matches!(
                    fetch(links, member, &Want::Inventory, RELEASE_INTERVAL).await,
                    Some(Piece::Inventory(inventory)) if inventory.is_running
                );
            let (keeping, seen) = (Arc::clone(&own.keeping), seen.clone());
            if has_ended
                && let Err(error) = own.io().run(move || keeping.release(member, &seen)).await.flatten()
            {
                tracing::warn!(%error, "failed to end a promise to keep the store; retrying");
            }
        }
        tokio::time::sleep(RELEASE_INTERVAL).await;
    }
}
