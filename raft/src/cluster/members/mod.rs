//! Who is in the cluster, and how raft follows.
//!
//! TWO LISTS. The home state has the members: who is to be in the cluster. Raft has its own membership, which says whose
//! majority decides. The first changes when somebody asks for it (`rules`); the second follows, driven by whoever leads,
//! one small step after the other (`step`). What to do next depends on the two lists alone, so it does not matter where a
//! leader died: the next one goes on.
//!
//! A new voter gets the log first, as a learner, and its vote once it has it. Until then the others decide without it, and
//! a member that never comes stops nobody.
//!
//! EVERY GROUP has a membership of its own, and a leader that sees to it. They go their ways, but for one thing: a member that goes
//! votes in the home group until it votes nowhere else, and gets the logs of all groups until it has left the home group. So it
//! can lead the home group, if need be, up to its end.
//!
//! LEAVING. A member that was removed takes part until the others have agreed to go on without it. Then nobody listens to it
//! any more; when it dials again it is told why, and ends. So it must be connected to somebody: every member is, to all.
//!
//! INVARIANTS
//! * Raft's membership changes by one voter at a time, and only once the change before it is committed.
//! * It never has a voter that is not, or was not, a member.

mod rules;
mod step;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::log::GroupId;

use crate::eval::Ask;
use crate::group::{Group, HOME};
use crate::peer::Lane;
use crate::request::{Member, MemberChange};
use crate::route::Router;
pub(crate) use rules::{Situation, judge};
use step::{Next, Of, next};

/// Pause before a leader looks again at a member that lacks the log, or tries again what was refused.
const PAUSE: Duration = Duration::from_millis(50);

/// Keeps the membership of the home group in step with the members, and this member connected to the others, for as long as it lives.
pub(crate) async fn keep(router: Router) {
    tokio::select! {
        biased;
        () = router.shared.until_stopped() => {}
        () = reconcile(&router, HOME) => {}
        () = keep_in_touch(&router) => {}
    }
}

/// The same for the membership of another group.
pub(crate) async fn keep_other(router: Router, id: GroupId) {
    tokio::select! {
        biased;
        () = router.shared.until_stopped() => {}
        () = reconcile(&router, id) => {}
    }
}

/// Waits until raft has followed a change, but not for ever: nothing is left to do for whoever asked for it.
pub(crate) async fn until_followed(router: &Router, change: &MemberChange, at_most: Duration) {
    let followed = async {
        match change {
            // It leaves the home group last.
            MemberChange::Remove(id) if *id != router.group.member() => {
                router.group.clone().until_agreed(|now| !now.members().contains(id)).await;
            }
            MemberChange::Promote(id) => {
                for mut group in groups(router) {
                    group.until_agreed(|now| now.voters.contains(id)).await;
                }
            }
            // The one will be told, the others need nobody's consent.
            MemberChange::Remove(_) | MemberChange::Add(_) | MemberChange::Move { .. } => {}
        }
    };
    // If it takes longer, it is done later.
    let _ = tokio::time::timeout(at_most, followed).await;
}

async fn reconcile(router: &Router, id: GroupId) {
    if router.shared.config.forces_new_cluster && router.group.standing().is_alone {
        until_lost_are_removed(router).await;
    }
    let mut group = router.group_of(id).expect("it was asked for").clone();
    loop {
        let term = group.until_leader().await;
        // Once that is confirmed, all that leaders before it wrote down is applied here.
        if group.confirm().await.is_err() {
            tokio::time::sleep(PAUSE).await;
            continue;
        }
        while group.leads_in() == Some(term) {
            take_step(router, id, &mut group).await;
        }
    }
}

/// Waits until the members that a forced new cluster leaves behind are removed, so that raft never replicates to them.
async fn until_lost_are_removed(router: &Router) {
    let state = &router.shared.state;
    let lost: Vec<u64> =
        state.lock().members.keys().copied().filter(|id| *id != router.group.member()).collect();
    let are_removed = |_: &u64| lost.iter().all(|id| !state.lock().members.contains_key(id));
    // The sender lives as long as the router.
    let _ = router.shared.members_changed.subscribe().wait_for(are_removed).await;
}

/// Does what is to be done next, or waits until there is something.
async fn take_step(router: &Router, id: GroupId, group: &mut Group) {
    let mut changes = router.shared.members_changed.subscribe();
    let (wanted, others) = {
        let state = router.shared.state.lock();
        (state.members.clone(), state.groups.len())
    };
    if id == HOME && router.doors.others.len() < others {
        // One that has only just begun may count on who is to leave.
        tokio::time::sleep(PAUSE).await;
        return;
    }
    let next = match group.agreed_configuration() {
        // Another change is under way.
        None => Next::Rest,
        Some(now) => {
            let elsewhere = if id == HOME { voters_of_others(router) } else { router.shared.in_raft() };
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
                // The sender lives as long as the router.
                _ = changes.changed() => {}
            }
        }
        Next::Wait => tokio::time::sleep(PAUSE).await,
        // Its evaluator lets another member lead by itself.
        Next::HandOver if id != HOME => tokio::time::sleep(PAUSE).await,
        Next::Reconfigure(_) if id != HOME && !are_members(router, &wanted).await => {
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
                        tracing::info!(group = id, voters = ?to.voters, learners = ?to.learners, "raft's membership changed");
                    }
                    Err(error) => {
                        tracing::debug!(%error, "raft's membership cannot change yet");
                        tokio::time::sleep(PAUSE).await;
                    }
                },
                () = lost => {}
            }
        }
        Next::HandOver => {
            if let Some(successor) = group.successor(|member| wanted.contains_key(&member)) {
                // If the evaluator is gone, so is this leader.
                let _ = router.asks.send((Ask::HandOver(successor), None));
                group
                    .clone()
                    .leader_changed_within(Duration::from_millis(router.shared.config.election_ms))
                    .await;
            } else {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// All raft groups of this member.
pub(crate) fn groups(router: &Router) -> Vec<Group> {
    let others = router.doors.others.all();
    let others = others.iter().map(|(_, door)| door.group.clone());
    std::iter::once(router.group.clone()).chain(others).collect()
}

/// Who votes in another group than home, as far as this member knows.
fn voters_of_others(router: &Router) -> BTreeSet<u64> {
    let others = router.doors.others.all();
    others.iter().flat_map(|(_, door)| door.group.configuration().voters).collect()
}

/// Whether these are the members. Who leads another group than home may be late with what the home group says.
async fn are_members(router: &Router, members: &BTreeMap<u64, Member>) -> bool {
    router.confirm().await.is_ok() && router.shared.state.lock().members == *members
}

/// Keeps a connection to each other member, and to nobody else.
async fn keep_in_touch(router: &Router) {
    let mut changes = router.shared.members_changed.subscribe();
    loop {
        drop(changes.borrow_and_update());
        let mut others: BTreeSet<u64> = router.shared.members().into_iter().map(|member| member.id).collect();
        others.extend(router.shared.in_raft());
        others.remove(&router.group.member());
        router.links.keep(&others);
        for other in others {
            router.links.to(other, Lane::Control);
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}
