//! Tracks which removed members are still voters in groups other than home. The home leader keeps them in the
//! cluster meanwhile, because a group may need their vote to commit their removal.
//!
//! The groups of this member's replica set are checked locally. Another set is polled while one of its
//! members is being removed.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::{Reconciler, have_all_started};
use crate::consensus::{Configuration, GroupSet};
use crate::replica::AppliedState;
use crate::transport::{Lane, kinds};
use crate::types::codec;
use crate::types::sets::{FIRST_SET, SetId};

/// The response to [`kinds::VOTERS`]: the voters of this member's groups other than home. `None` if it has
/// not applied the home log up to raft index `index`, or a group is starting or changing its membership.
pub(crate) fn agreed_voters(applied: &AppliedState, groups: &GroupSet, index: u64) -> Option<BTreeSet<u64>> {
    if applied.index() < index || !have_all_started(applied, groups) {
        return None;
    }
    let agreed: Option<Vec<_>> =
        groups.others.all().iter().map(|(_, group)| group.agreed_configuration()).collect();
    Some(agreed?.into_iter().flat_map(|agreed| agreed.voters).collect())
}

impl Reconciler {
    /// The members of the `home` group that may still be voters in another group.
    pub(super) async fn voters_of_others(&self, home: &Configuration) -> BTreeSet<u64> {
        let own = self.groups.others.all();
        let mut voters: BTreeSet<u64> = own.iter().flat_map(|(_, group)| group.possible_voters()).collect();
        let placement = self.applied.placement();
        for member in home.learners.iter().copied().filter(|member| self.applied.is_removed(*member)) {
            let set = placement.sets.of_member(member);
            if set != FIRST_SET
                && self.applied.sets_with_groups().contains(&set)
                && !self.has_dropped(set, member).await
            {
                voters.insert(member);
            }
        }
        voters
    }

    /// Whether a majority of a set reports that `member` votes in none of its groups.
    async fn has_dropped(&self, set: SetId, member: u64) -> bool {
        let (voters, index) = (self.applied.voters_of(set), self.applied.index());
        let confirms = async |voter: u64| {
            let link = self.links.to(voter, Lane::Control);
            let call = link.call(kinds::VOTERS, vec![codec::encode(&index)]);
            let response = tokio::time::timeout(self.links.silence / 4, call).await.ok()?.ok()?;
            codec::decode::<Option<BTreeSet<u64>>>(&response)?.filter(|voters| !voters.contains(&member))
        };
        let responses = join_all(voters.iter().copied().map(confirms)).await;
        2 * responses.iter().flatten().count() > voters.len()
    }
}
