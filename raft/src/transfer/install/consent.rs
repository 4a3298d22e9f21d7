//! Requests the peers' consent to discard the old store before a rebuild, when the disk has no room for two.
//! A majority of the voters, not counting this member, must first verify their copies of every entry that
//! this member acknowledged.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::plan::Reach;
use super::promises::Promises;
use super::sources::Sources;
use super::{Piece, Want};

/// Requests the consent for a store whose logs end at `reach`. Each peer scrubs its store before it responds.
pub(super) async fn may_discard(sources: &Sources<'_>, reach: &Reach) -> bool {
    let (me, inventories) = (sources.me(), &sources.inventories);
    let configs = |group: &_| Promises { me, group: *group, inventories }.voters().configs;
    let configs: Vec<BTreeSet<u64>> = reach.keys().flat_map(configs).collect();
    let is_quorum = |members: &BTreeSet<u64>| {
        !configs.is_empty()
            && configs.iter().all(|voters| voters.intersection(members).count() > voters.len() / 2)
    };
    // Earlier releases have no inventory, and would consent without a scrub.
    let voters =
        || inventories.iter().filter(|(id, _)| **id != me && configs.iter().any(|it| it.contains(id)));
    let running: BTreeSet<u64> = voters().filter(|(_, it)| it.is_running).map(|(id, _)| *id).collect();
    if !is_quorum(&running) || voters().any(|(_, it)| !it.has_store) {
        return false;
    }
    let asked = running.iter().map(|voter| sources.ask(*voter, Want::Renewal { reach: reach.clone() }));
    let responses = join_all(asked).await;
    is_quorum(
        &running.iter().zip(responses).filter(|(_, it)| *it == Ok(Piece::Held)).map(|(id, _)| *id).collect(),
    )
}
