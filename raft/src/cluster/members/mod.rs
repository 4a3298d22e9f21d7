//! Reconciles raft's configuration with the cluster's member list.
//!
//! The replicated member list is the desired membership, and changes on a client's request
//! (`leader::member_rules`). Raft's configuration defines the actual quorum. The leader moves it toward the
//! list one step at a time (`step`). The next step depends only on those two, so a new leader resumes
//! wherever the last one stopped.
//!
//! A new voter starts as a learner, and is promoted once it has caught up. Until then it does not count
//! toward the quorum, so a member that never starts blocks nothing.
//!
//! GROUPS. Each group has its own configuration, which its leader reconciles independently, with one
//! exception. A removed member stays a voter of the home group until it votes in no other group, and receives
//! the logs of all groups until it has left the home group. It can therefore lead the home group up to the
//! end, if necessary.
//!
//! REPLICA SETS. A group other than home has the members of its set. The home group has all members, but only
//! those of the first set vote.
//!
//! REMOVAL. A removed member takes part until a configuration without it is committed. Its peers then reject
//! it. It learns the reason when it reconnects, and shuts down. That requires a connection, so every member
//! stays connected to all others.
//!
//! INVARIANTS
//! * Raft's membership changes by one voter at a time, and only once the change before it is committed.
//! * Every voter is a current or former member.

mod step;
mod votes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use engine::log::GroupId;
use sorted::VecMap;

use super::leaders::Leaders;
use super::router::Router;
use crate::consensus::{Group, GroupSet, Memberships};
use crate::local::StoreConfig;
use crate::replica::{AppliedState, Lifecycle};
use crate::transport::{Lane, Links};
use crate::types::request::Member;
use crate::types::{Error, HOME};
use step::{Next, Of, next};
pub(crate) use votes::agreed_voters;

/// Pause before a leader rechecks a lagging member, or retries a rejected change.
const PAUSE: Duration = Duration::from_millis(50);

/// Reconciles each group's raft configuration with the member list.
pub(crate) struct Reconciler {
    pub(crate) config: Arc<StoreConfig>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) memberships: Arc<Memberships>,
    pub(crate) groups: Arc<GroupSet>,
    pub(crate) links: Arc<Links>,
    pub(crate) leaders: Arc<Leaders>,
    pub(crate) router: Arc<Router>,
}

impl Reconciler {
    /// Reconciles a group's membership with the member list whenever this member leads the group.
    pub(crate) async fn reconcile(&self, id: GroupId) {
        if self.config.forces_new_cluster && self.groups.home.standing().is_alone {
            self.until_lost_are_removed().await;
        }
        // It may have been retired meanwhile.
        let Some(mut group) = self.groups.get(id).as_deref().cloned() else { return };
        loop {
            let term = group.until_leader().await;
            // Once leadership is confirmed, all entries that earlier leaders committed are applied here.
            if group.confirm().await.is_err() {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            while group.leads_in() == Some(term) {
                self.take_step(id, &mut group).await;
            }
        }
    }

    /// After a forced new cluster, waits until all other members are removed, so that raft never replicates
    /// to them.
    async fn until_lost_are_removed(&self) {
        let mut lost = self.applied.member_ids();
        lost.remove(&self.config.member.id);
        let are_removed = |(): &()| lost.is_disjoint(&self.applied.member_ids());
        // The sender lives as long as `self`.
        let _ = self.applied.subscribe_members().wait_for(are_removed).await;
    }

    /// Takes the next reconciliation step, or waits until there is one.
    async fn take_step(&self, id: GroupId, group: &mut Group) {
        let mut changes = self.applied.subscribe_members();
        let wanted = self.applied.roles_in(id);
        // A group that is still starting may need the vote of a departing member. Imported data names the
        // founders before their sets.
        let awaits_sets = self.applied.awaits_initial_sets(&self.config.identity);
        if awaits_sets || id == HOME && !have_all_started(&self.applied, &self.groups) {
            tokio::time::sleep(PAUSE).await;
            return;
        }
        let next = match group.agreed_configuration() {
            // Another change is under way.
            None => Next::Rest,
            Some(now) => {
                let elsewhere = if id == HOME {
                    self.voters_of_others(&now).await
                } else {
                    self.memberships.home().members()
                };
                let of = match id {
                    HOME => Of::Home { voters_elsewhere: &elsewhere },
                    _ => Of::Other { in_home: &elsewhere },
                };
                next(of, group.member(), &wanted, &now, |member| group.progress(member))
            }
        };
        match next {
            Next::Rest => {
                tokio::select! {
                    () = group.changed() => {}
                    // The sender lives as long as `self`.
                    _ = changes.changed() => {}
                }
            }
            Next::Wait => tokio::time::sleep(PAUSE).await,
            // `leaders` hands it over by itself.
            Next::HandOver if id != HOME => tokio::time::sleep(PAUSE).await,
            Next::Reconfigure(_) if id != HOME && !self.are_members(id, &wanted).await => {
                tokio::time::sleep(PAUSE).await;
            }
            Next::Reconfigure(to) => {
                let mut leading = group.clone();
                let term = group.leads_in();
                let lost = async {
                    while leading.leads_in() == term {
                        leading.changed().await;
                    }
                };
                tokio::select! {
                    done = group.reconfigure(&to) => match done {
                        Ok(()) => {
                            tracing::info!(group = id, voters = %format_args!("{:x?}", to.voters), learners = %format_args!("{:x?}", to.learners), "raft membership changed");
                        }
                        Err(error) => {
                            tracing::debug!(%error, "failed to change raft membership; retrying");
                            tokio::time::sleep(PAUSE).await;
                        }
                    },
                    () = lost => {}
                }
            }
            Next::HandOver => {
                self.leaders.leave_home().await;
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Confirms that `members` is current. The leader of a group other than home may lag behind the home log.
    async fn are_members(&self, id: GroupId, members: &VecMap<u64, Member>) -> bool {
        self.router.confirm().await.is_ok() && self.applied.roles_in(id) == *members
    }

    /// Connects to each new home leader in advance, so that the first forwarded request need not wait for a
    /// connection.
    pub(crate) async fn keep_connected_to_leader(&self) {
        let home = &self.groups.home;
        loop {
            if let Some(leader) =
                home.leader().filter(|id| *id != home.member() && !self.applied.is_removed(*id))
            {
                self.links.to(leader, Lane::Requests);
                self.links.for_writes(leader, home.id());
            }
            home.leader_changed_within(Duration::from_secs(60)).await;
        }
    }

    /// Keeps a connection to every other member, and to no other peer.
    pub(crate) async fn keep_connected(&self) {
        let mut changes = self.applied.subscribe_members();
        loop {
            drop(changes.borrow_and_update());
            let mut others: BTreeSet<u64> =
                self.applied.members().into_iter().map(|member| member.id).collect();
            others.extend(self.memberships.home().members());
            others.remove(&self.groups.home.member());
            self.links.keep(&others);
            for other in others {
                self.links.to(other, Lane::Control);
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Whether every raft group of this member's replica set has started on this member.
pub(crate) fn have_all_started(applied: &AppliedState, groups: &GroupSet) -> bool {
    applied.position_in_all_groups().into_keys().all(|group| groups.get(group).is_some())
}

/// Waits until the removed member `id` has left every group; it leaves the home group last. Never returns if
/// the remaining members have no quorum.
pub(crate) async fn until_left(groups: &GroupSet, lifecycle: &Lifecycle, id: u64) {
    if id != groups.home.member() {
        Group::clone(&groups.home).until_agreed(|now| !now.members().contains(&id)).await;
    } else if lifecycle.until_failed().await != Error::Removed {
        // A removed member is not sent the entry that drops it, so it learns of that only from a peer's
        // rejection.
        std::future::pending::<()>().await;
    }
}

/// Waits until a promoted member votes in all of its groups. Returns at once if the member belongs to another
/// replica set.
pub(crate) async fn until_voting(applied: &AppliedState, groups: &GroupSet, id: u64) {
    if applied.set_peers().contains(&id) || id == groups.home.member() {
        for mut group in groups.voted_in(applied.own_set()) {
            group.until_agreed(|now| now.voters.contains(&id)).await;
        }
    }
}
