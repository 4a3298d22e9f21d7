//! Determines which replica set (members that store the same key ranges) a member without data joins. With
//! `--replication-factor=N`, every N consecutive members of `--initial-cluster` form a set.
//!
//! The first set grows from the founder, one member at a time. Each further set is added with all its members
//! at once, as by `keelson sets add`, once the set before it is complete. A set is recognized by its members
//! and not by its position in the list, since set numbers are never reused.
//!
//! INVARIANT: a set is added only if the cluster knows none of its members. So a set that has lost its data
//! is never replaced by an empty one.

use std::sync::Arc;

use futures_util::future::join_all;
use raft::request::Member;
use raft::sets::{FIRST_SET, SetId, SetStatus};

use super::AutoJoin;
use super::protocol::{self, ListedSet, Status};
use crate::config::Resolver;
use crate::tls::Tls;

impl AutoJoin {
    /// This member's set; `None` if the flags list only one.
    pub(super) fn listed_set(&self) -> Option<ListedSet> {
        let urls = |set: &[Member]| set.iter().map(|member| member.peer_urls.clone()).collect();
        let sets: Vec<_> = self.listed.members.chunks(self.set_size?).collect();
        let own = sets.iter().position(|set| set.contains(self.myself()))?;
        let previous = own.checked_sub(1).map_or_else(Vec::new, |previous| urls(sets[previous]));
        Some(ListedSet { members: urls(sets[own]), previous, fingerprint: self.fingerprint() })
    }
}

/// The existing replica set for a joining member: the set of the member that it replaces, or else of the
/// members that it is listed with.
pub(super) fn existing_set(
    sets: &[SetStatus],
    members: &[Member],
    predecessor: Option<u64>,
    listed: Option<&ListedSet>,
) -> Option<SetId> {
    let peers = listed.into_iter().flat_map(|set| &set.members).filter_map(|urls| find(members, urls));
    let mut ids = predecessor.into_iter().chain(peers.map(|peer| peer.id));
    let found = ids.find_map(|id| sets.iter().find(|set| set.members.contains(&id)));
    found.map(|set| set.id).or_else(|| listed?.previous.is_empty().then_some(FIRST_SET))
}

/// Polls the members of the new replica set `listed`, which the member at `requester` asks to add. Returns
/// them with the IDs that their processes have generated.
///
/// # Errors
/// The reason why the set cannot be added yet.
pub(super) async fn new_members(
    listed: &ListedSet,
    requester: &[String],
    members: &[Member],
    tls: Option<&Arc<Tls>>,
) -> Result<Vec<Member>, String> {
    // Concurrent requests would each create a group for the keys of the home group.
    if listed.members[0] != requester {
        return Err(format!(
            "this replica set is added when its first member, {}, joins",
            listed.members[0].join(",")
        ));
    }
    for urls in &listed.previous {
        if find(members, urls).is_none_or(|member| member.is_learner || member.name.is_empty()) {
            return Err(format!("{} has not joined the previous replica set yet", urls.join(",")));
        }
    }
    let statuses = join_all(listed.members.iter().map(|urls| protocol::status(urls, tls))).await;
    let member = |(urls, status): (&Vec<String>, Result<Status, String>)| match status {
        Ok(Status::Empty { id, fingerprint, .. }) if fingerprint == listed.fingerprint => {
            Ok(Member { id, peer_urls: urls.clone(), ..Member::default() })
        }
        Ok(Status::Empty { name, .. }) => {
            Err(format!("member {name:?} of the new replica set has different cluster flags"))
        }
        Ok(Status::Member) => {
            Err(format!("a new replica set needs empty members, but {} has data", urls.join(",")))
        }
        Err(reason) => Err(format!("cannot reach a member of the new replica set: {reason}")),
    };
    listed.members.iter().zip(statuses).map(member).collect()
}

pub(super) fn find<'a>(members: &'a [Member], peer_urls: &[String]) -> Option<&'a Member> {
    members.iter().find(|member| Resolver::OFFLINE.is_same(&member.peer_urls, peer_urls))
}
