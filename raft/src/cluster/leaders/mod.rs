//! Decides which member should lead each raft group. Every leadership transfer that no operator has requested
//! starts here.
//!
//! `fitness` assesses this member's disk and connections, `disk_probe` gives it a sync to measure,
//! `tiebreakers` finds the voters that should not lead, `probe` exchanges such assessments with peers, and
//! `place` chooses the new leaders. This file collects the input for `place`, and starts the transfers. A healthy
//! member that leads only the groups that it should sends no requests.
//!
//! INVARIANT: every action is a leadership transfer, so no decision here can affect safety.

mod disk_probe;
mod fitness;
mod place;
mod probe;
mod tiebreakers;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use engine::log::GroupId;
use futures_util::future::join_all;
use parking_lot::Mutex;
use sorted::VecMap;
use tokio::time::{Instant, sleep};

use super::router::Router;
use crate::consensus::{Group, GroupSet};
use crate::transport::{Lane, kinds};
use crate::types::{Boxed, Error, HOME, boxed, codec};
pub(crate) use disk_probe::DiskProbe;
use place::{LedGroup, Reason, View, place};
#[cfg(test)]
pub(crate) use probe::Reachability;
pub(crate) use probe::ReachabilityProbe;
pub(crate) use tiebreakers::Tiebreakers;

/// Maximum number of entries by which a candidate may lag and still count as caught up.
const LAG_ENTRIES_MAX: u64 = 64;
/// Polling interval while waiting for a leadership transfer to complete.
const HANDOVER_PAUSE: Duration = Duration::from_millis(5);
/// How long a slow leader's batches in flight may delay its transfer, in election timeouts. Other leaders get
/// one. This is the slowest response for which raft's timers allow.
const SLOW_HANDOVER_ELECTIONS: u32 = 4;

/// Hands over the groups that another member should lead.
pub(crate) struct Leaders {
    election: Duration,
    groups: Arc<GroupSet>,
    pub(crate) probe: ReachabilityProbe,
    disk: DiskProbe,
    router: Arc<Router>,
    /// Whether this member was removed and now votes only in the home group, so that it should hand over that
    /// group too.
    leaves_home: AtomicBool,
    planned: Mutex<VecMap<GroupId, Planned>>,
}

/// A pending leadership transfer. It is kept only as long as every check still chooses to move the group.
struct Planned {
    reason: Reason,
    /// When the transfer is to be started or retried.
    due_at: Instant,
    is_started: bool,
}

impl Leaders {
    pub(crate) fn new(
        election: Duration,
        groups: Arc<GroupSet>,
        probe: ReachabilityProbe,
        disk: DiskProbe,
        router: Arc<Router>,
    ) -> Self {
        Leaders {
            election,
            groups,
            probe,
            disk,
            router,
            leaves_home: false.into(),
            planned: Mutex::default(),
        }
    }

    /// Assesses this member and checks its groups, four times per election timeout, for ever.
    pub(crate) async fn run(&self) {
        let mut monitor =
            fitness::FitnessMonitor::new(self.election, self.groups.clone(), self.probe.clone());
        loop {
            self.disk.check(&self.groups);
            monitor.assess();
            tokio::join!(biased; sleep(self.election / 4), self.check());
        }
    }

    /// Hands over all groups before a clean stop, and takes none back.
    pub(crate) fn stop(&self) -> Boxed<'_, ()> {
        boxed(async move {
            self.probe.is_stopping.store(true, Ordering::Relaxed);
            self.hand_over().await;
        })
    }

    /// Transfers leadership of the home group away from this member, after its removal from the cluster.
    pub(crate) async fn leave_home(&self) {
        self.leaves_home.store(true, Ordering::Relaxed);
        self.hand_over().await;
    }

    /// Notifies `to` that an operator has requested it as the home leader, so that it keeps the leadership
    /// even if it is a tiebreaker. Call it on the home leader, before the transfer.
    pub(crate) fn announce_request(&self, to: u64) {
        let Some(term) = self.groups.home.leads_in() else { return };
        if to == self.groups.home.member() {
            self.probe.note_requested(term);
        } else {
            // Raft's transfer request follows on the same connection.
            let link = self.probe.links.to(to, Lane::Control);
            link.send_one_way(kinds::LEAD_REQUESTED, vec![codec::encode(&(term + 1))]);
        }
    }

    /// Starts the transfers that are due, and waits for the new leaders, for the request timeout at most.
    pub(crate) async fn hand_over(&self) {
        let mut led = self.groups.all();
        led.retain(|group| group.leads_in().is_some());
        // The outgoing leader is reported for as long as its transfer's election may take.
        let is_electing = |group: &Group| group.leader().is_none() && group.reported_status().leader != 0;
        let handed_over = async {
            while self.check().await || led.iter().any(is_electing) {
                sleep(HANDOVER_PAUSE).await;
            }
            if led.iter().all(|group| group.leader().is_some()) { Ok(()) } else { Err(Error::NoLeader) }
        };
        if let Err(error) = self.router.with_timeout(handed_over).await {
            tracing::warn!(%error, "failed to transfer leadership");
        }
        for group in led {
            if let Some(to) = group.leader().filter(|to| *to != group.member()) {
                tracing::info!(group = group.id(), to = %format_args!("{to:x}"), "transferred leadership");
            }
        }
    }

    /// Starts the transfers that are due. Returns whether any group should have another leader.
    async fn check(&self) -> bool {
        let view = self.view().await;
        let placed = place(&view);
        self.planned
            .lock()
            .retain(|id, plan| placed.get(id).is_some_and(|(_, reason)| *reason == plan.reason));
        for led in &view.groups {
            let Some((&(to, reason), group)) = placed.get(&led.id).zip(self.groups.get(led.id)) else {
                continue;
            };
            let Some(is_retry) = self.take_due(led.id, reason).filter(|_| !group.is_handing_over()) else {
                continue;
            };
            log_transfer(&view, led.id, to, reason);
            // Batches in flight finish first, so that no outcome is unknown, unless this member may never
            // learn of them.
            let lacks_cuts =
                led.id != HOME && (is_retry || led.is_starting || view.fitness.handicap.lacks_home);
            if reason != Reason::Stalled && (!lacks_cuts || reason == Reason::Preferred) {
                // If the evaluator is gone, so is this leader.
                let _ = self.router.transfer_leader(led.id, to);
            } else if reason == Reason::Stalled || group.until_caught_up(to).await {
                // A stalled leader has no writes to lose by a failed transfer.
                group.transfer_leader(to).await;
            }
        }
        !placed.is_empty()
    }

    /// Schedules the leadership transfer of `group`. Returns `None` if it is not due yet, and otherwise
    /// whether it is a retry.
    fn take_due(&self, group: GroupId, reason: Reason) -> Option<bool> {
        // A peer that has just returned is connected again within two election timeouts.
        // A tiebreaker's own timeout is long only to mark it.
        let Tiebreakers { members, median } = self.probe.tiebreakers();
        let election = if members.contains(&self.groups.home.member()) { median } else { self.election };
        let patience = match (reason, group) {
            (Reason::Fitter, HOME) => 2 * election,
            (Reason::Fitter, _) => election,
            _ => Duration::ZERO,
        };
        let is_slow = reason == Reason::Fitter && group != HOME && self.probe.fitness.lock().handicap.is_slow;
        let (mut planned, now) = (self.planned.lock(), Instant::now());
        let plan =
            planned.entry(group).or_insert(Planned { reason, due_at: now + patience, is_started: false });
        (plan.due_at <= now).then(|| {
            plan.due_at = now + if is_slow { SLOW_HANDOVER_ELECTIONS } else { 1 } * self.election;
            std::mem::replace(&mut plan.is_started, true)
        })
    }

    /// Collects the input for leader placement. It probes the candidates only if some rule could move a
    /// group.
    async fn view(&self) -> View {
        let (probe, fitness) = (&self.probe, *self.probe.fitness.lock());
        let mut groups = Vec::from_iter(self.groups.all().iter().filter_map(|group| self.led(group)));
        let own = probe.local();
        groups.retain(|group| {
            let may_be_outdone = match group.id {
                HOME => {
                    let makes_way = own.is_tiebreaker() && group.requested.is_none();
                    fitness.is_slow || fitness.lost_sets > 0 || !own.can_lead() || makes_way
                }
                _ => own.penalty() > 0 || group.is_starting,
            };
            may_be_outdone || group.is_removed || group.preferred.is_some()
        });
        let candidates: BTreeSet<u64> = groups.iter().flat_map(|group| &group.candidates).copied().collect();
        let request = |id| async move { (id, probe.request(id, self.election / 4).await) };
        let mut peers = VecMap::new();
        for (id, response) in join_all(candidates.into_iter().map(request)).await {
            if response.is_none() {
                // Drop the preference, since the member may have just failed.
                groups.iter_mut().for_each(|group| _ = group.preferred.take_if(|preferred| *preferred == id));
            }
            peers.extend(response.or_else(|| probe.recent(id)).map(|probed| (id, probed)));
        }
        View {
            member: self.groups.home.member(),
            election: self.election,
            fitness,
            syncs: probe.availability.syncs.lock().times(Instant::now()),
            is_leaving: own.is_withdrawn() || probe.is_stopping.load(Ordering::Relaxed),
            groups,
            peers,
        }
    }

    fn led(&self, group: &Group) -> Option<LedGroup> {
        let (id, term, applied) = (group.id(), group.leads_in()?, &self.probe.applied);
        let voters = group.configuration().voters;
        let staying = &voters & &applied.member_ids();
        let mut candidates = group.successors();
        candidates
            .retain(|voter| staying.contains(voter) && self.probe.links.connected_since(*voter).is_some());
        let has_log = |voter: &u64| group.progress(*voter).is_some_and(|at| at.is_within(LAG_ENTRIES_MAX));
        let lagging = candidates.iter().copied().filter(|voter| !has_log(voter)).collect();
        let mut led = LedGroup { id, voters, candidates, lagging, ..LedGroup::default() };
        if id == HOME {
            led.is_removed = self.leaves_home.load(Ordering::Relaxed);
            let is_requested = self.probe.requested_term.load(Ordering::Relaxed) == term;
            led.requested = is_requested.then(|| group.member());
        } else {
            let chosen =
                applied.group(id).map(|state| state.leader).filter(|chosen| staying.contains(chosen));
            led.requested = chosen.filter(|_| !applied.ranges().automatic.leaders.contains(&id));
            led.preferred = self
                .preferred(&led, chosen, &staying)
                .filter(|voter| led.candidates.contains(voter) && has_log(voter));
            led.is_removed = applied.is_removed(group.member());
            led.is_starting = applied.group(id).is_none_or(|state| state.numbered.order.term < term);
        }
        Some(led)
    }

    /// The group's preferred leader: the member that an operator or the reconciler has chosen, or else a
    /// voter picked round-robin by group ID. The home leader is the busiest member, so it takes group 0's
    /// slot in the rotation, or is excluded when there are several replica sets. Only an operator can choose a
    /// tiebreaker.
    fn preferred(&self, led: &LedGroup, chosen: Option<u64>, voters: &BTreeSet<u64>) -> Option<u64> {
        let (id, applied, home_leader) = (led.id, &self.probe.applied, self.groups.home.leader()?);
        // The IDs of one set's groups may all leave the same remainder.
        let rank = || self.groups.others.all().iter().filter(|(other, _)| *other <= id).count();
        let number = if applied.is_divided() { rank() } else { id as usize };
        let is_apart = applied.is_divided();
        let mut order = Vec::from_iter(voters.iter().filter(|voter| !is_apart || **voter != home_leader));
        if let Some(position) = order.iter().position(|voter| **voter == home_leader) {
            // A swap, so that a new home leader moves few groups.
            order.swap(0, position);
        }
        let tiebreakers = self.probe.tiebreakers().members;
        let mut choices = chosen.into_iter().chain(in_rotation(order.into_iter().copied().collect(), number));
        led.requested.or_else(|| choices.find(|voter| !tiebreakers.contains(voter)))
    }
}

/// The voter of `order` whose turn `number` is, and then the others, which take turns to substitute for it.
/// The sequence does not depend on who is a tiebreaker, so members that disagree on that do not pass a group
/// back and forth.
fn in_rotation(mut order: Vec<u64>, number: usize) -> Vec<u64> {
    let Some(round) = number.checked_div(order.len()) else { return order };
    let first = order.remove(number % order.len());
    let substitutes = order.iter().rev().cycle().skip(round).take(order.len());
    std::iter::once(first).chain(substitutes.copied()).collect()
}

fn log_transfer(view: &View, group: GroupId, to: u64, reason: Reason) {
    let to = format_args!("{to:x}");
    match (reason, group) {
        (Reason::Stalled, _) => {
            tracing::warn!(group, %to, "log sync is slower than the election timeout; transferring leadership");
        }
        (Reason::Fitter, HOME) if view.fitness.is_slow => tracing::warn!(
            %to,
            sync_ms = view.syncs.typical.as_millis(),
            "log syncs are much slower than on a majority of the members; transferring leadership"
        ),
        (Reason::Fitter, HOME) if view.fitness.lost_sets > 0 => {
            tracing::warn!(%to, "another member reaches more replica sets; transferring leadership");
        }
        (Reason::Fitter, _) if view.peers.values().any(|peer| peer.ours.is_tiebreaker()) => {
            tracing::info!(group, %to, "election timeout marks this member as a tiebreaker; transferring leadership");
        }
        (Reason::Fitter, _) if view.fitness.handicap.is_slow => {
            tracing::warn!(group, %to, "disk or network is too slow to lead; transferring leadership");
        }
        _ => tracing::info!(group, %to, ?reason, "transferring leadership"),
    }
}
