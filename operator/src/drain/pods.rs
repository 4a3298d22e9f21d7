//! Decides how to empty a node that is being drained: which pods to evict or delete now, which to stop
//! waiting for, and when to give up.

use jiff::{SignedDuration, Timestamp};

use super::refusals::{REFUSED, Refusal};
use super::{Action, Lock, Overdue, Phase, PodId, Running, SOON, Step};
use crate::cluster::{LOCAL_DATA, Phase as PodPhase, Pod};
use crate::eviction::{Evictions, Fate, PodPlan};

/// Maximum number of a node's pods that terminate concurrently, unless the deadline requires more.
const AT_ONCE: usize = 8;

/// Time allowed beyond a pod's grace period for the request, the kubelet and the watch.
const SLACK: SignedDuration = SignedDuration::from_secs(10);

/// Maximum time for a cordon to reach the scheduler, even with a slow write and skewed clocks. A pod that
/// arrives later has bypassed the cordon.
const CORDON_TAKES: SignedDuration = SignedDuration::from_secs(60);

/// A pod that is to leave the node.
pub(super) struct Leaving<'a> {
    pod: &'a Pod,
    pub(super) plan: PodPlan,
    /// Whether the pod was scheduled on the node despite the cordon, so its replacement would be too.
    has_returned: bool,
    refusal: Option<&'a Refusal>,
}

impl Leaving<'_> {
    /// Whether the pod is terminating, and not overdue.
    fn is_ending(&self) -> bool {
        self.pod.gone_by.is_some() && self.plan.fate == Fate::Goes
    }

    /// The pod's predicted outcome, updated if the API server rejected a request for it, or if it bypassed
    /// the cordon.
    fn explained(&self) -> PodPlan {
        let (fate, reason) = (self.plan.fate, self.plan.reason.as_deref().unwrap_or_default());
        let (fate, reason) = match self.refusal.filter(|_| self.pod.gone_by.is_none()) {
            Some(refusal) if fate == Fate::Goes => (Fate::Waiting, format!("{REFUSED}{}", refusal.message)),
            Some(refusal) if refusal.is_deletion => (fate, format!("{REFUSED}{}", refusal.message)),
            None if self.has_returned => (fate, format!("{reason}; it was placed here despite the cordon")),
            _ => return self.plan.clone(),
        };
        PodPlan { fate, reason: Some(reason), ..self.plan.clone() }
    }
}

impl<'a> Running<'a> {
    /// The pods that must leave the node, each with its predicted outcome.
    pub(super) fn pods(&self, lock: Option<&Lock>) -> Vec<Leaving<'a>> {
        let mut pods: Vec<(&Pod, bool)> = self
            .cluster
            .pods
            .iter()
            .filter(|pod| pod.node.as_ref() == Some(&self.node.name) && pod.phase != PodPhase::Finished)
            .map(|pod| (pod, lock.is_some_and(|lock| has_returned(pod, lock))))
            .collect();
        // The evictions that a PDB allows go first to the pods that can use them.
        pods.sort_by_key(|(pod, has_returned)| {
            (*has_returned, self.refusals.of(pod).map(|last| last.retry_at))
        });
        let evictions = Evictions::new(self.cluster, self.now);
        let mut left = evictions.left();
        pods.into_iter()
            .map(|(pod, has_returned)| {
                let plan = evictions.plan(pod, &self.order.drain, &mut left);
                Leaving { pod, plan, has_returned, refusal: self.refusals.of(pod) }
            })
            .filter(|leaving| leaving.plan.fate != Fate::Stays)
            .collect()
    }

    /// Evicts the pods of the locked node, until none is left or the deadline has passed.
    pub(super) fn empty(&self, lock: Lock) -> Step {
        let deadline = lock.since + self.order.deadline.duration();
        let deadline = self.order.gone_at.map_or(deadline, |gone_at| gone_at.min(deadline));
        let all = self.pods(Some(&lock));
        if let Some(reason) = self.data_at_risk(&all, &lock) {
            return Step { reason: Some(reason), ..self.unlock(Phase::Undoing, lock) };
        }
        let (mut pods, mut left_behind) = (Vec::new(), Vec::new());
        for leaving in all {
            match self.leave_behind(&leaving, deadline) {
                Some(plan) => left_behind.push(plan),
                None => pods.push(leaving),
            }
        }
        if pods.is_empty() {
            return self.emptied(left_behind);
        }
        let progress = self.count(self.progress.to(Phase::Draining, self.now), pods.len());
        let mut held: Vec<PodPlan> =
            pods.iter().map(Leaving::explained).filter(|plan| plan.fate != Fate::Goes).collect();
        held.sort_by_key(|plan| !plan.fate.bars_node());
        let mut look_again = self.now + SOON;
        if matches!(self.order.overdue, Overdue::Undo { .. }) {
            let moved_at = progress.moved_at.map_or(lock.since, |moved_at| moved_at.max(lock.since));
            let trial_ends = (self.is_on_trial(&pods) && !pods.iter().any(Leaving::is_ending))
                .then(|| moved_at + self.order.drain.try_blocked.duration());
            let ends = trial_ends.map_or(deadline, |trial_ends| trial_ends.min(deadline));
            if self.now >= ends {
                return Step { held, ..self.unlock(Phase::Undoing, lock) };
            }
            look_again = look_again.min(ends);
        }
        let mut actions = Vec::new();
        let mut evictable = Vec::new();
        for leaving in pods.iter().filter(|leaving| !leaving.has_returned) {
            match self.deletion_at(leaving, deadline) {
                Some(at) if at <= self.now => {
                    let left = u32::try_from(deadline.duration_since(self.now).as_secs()).unwrap_or(0);
                    // At least one second: with no grace period, the Pod is removed while its containers may
                    // still run.
                    actions.push(Action::Delete(id(leaving.pod), left.min(leaving.pod.grace).max(1)));
                }
                later => {
                    look_again = later.map_or(look_again, |at| at.min(look_again));
                    evictable.push(leaving);
                }
            }
        }
        actions.extend(self.evictions(&evictable, &lock, deadline));
        Step { progress, actions, look_again: Some(look_again), held, ..self.to(Phase::Draining) }
    }

    /// Whether evictions are being retried against a PDB that allows none, in case its owner relaxes it.
    pub(super) fn is_on_trial(&self, pods: &[Leaving<'_>]) -> bool {
        pods.iter().any(|leaving| leaving.plan.fate.is_tried(&self.order.drain))
    }

    /// Force-deletes the pods that no kubelet will confirm as terminated. Only for a machine that is
    /// confirmed gone.
    pub(super) fn force_deletions(&self) -> Vec<Action> {
        if self.order.overdue != Overdue::Force {
            return Vec::new();
        }
        let is_orphaned = |leaving: &Leaving<'_>| {
            leaving.pod.gone_by.is_some()
                && leaving.pod.finalizers.is_empty()
                && leaving.refusal.is_none_or(|refusal| refusal.retry_at <= self.now)
        };
        self.pods(None)
            .into_iter()
            .filter(is_orphaned)
            .map(|leaving| Action::Delete(id(leaving.pod), 0))
            .collect()
    }

    /// Describes the local data that the drain would lose, but is not allowed to.
    fn data_at_risk(&self, pods: &[Leaving<'_>], lock: &Lock) -> Option<String> {
        match pods.iter().find(|leaving| leaving.plan.fate == Fate::EmptyDir) {
            Some(leaving) => Some(format!("{LOCAL_DATA}a volume of pod {}", leaving.plan.pod)),
            None => self.cluster.blocking_volumes(self.node, &self.order.drain, &lock.expendable_volumes),
        }
    }

    /// Decides whether the drain stops waiting for a pod. If so, returns the pod's outcome and the reason to
    /// report.
    fn leave_behind(&self, leaving: &Leaving<'_>, deadline: Timestamp) -> Option<PodPlan> {
        let Leaving { pod, plan, .. } = leaving;
        let is_late = self.now >= deadline && !matches!(self.order.overdue, Overdue::Undo { .. });
        let report = |fate, reason: String| Some(PodPlan { fate, reason: Some(reason), ..plan.clone() });
        let Some(gone_by) = pod.gone_by else {
            // The pod will be killed with the machine, so its PDB must allow that.
            if leaving.has_returned && (plan.fate == Fate::Goes || is_late) {
                return report(
                    Fate::Stays,
                    "was placed here despite the cordon, and is not evicted again".to_owned(),
                );
            }
            return None;
        };
        if !is_late || self.now < gone_by {
            return None;
        }
        let why = if !pod.finalizers.is_empty() {
            format!("finalizers hold it: {}", pod.finalizers.join(", "))
        } else if !self.node.is_ready() {
            "its node is not ready, so it may still be running".to_owned()
        } else if plan.fate == Fate::Stuck {
            "its kubelet has not confirmed termination".to_owned()
        } else {
            return None;
        };
        report(Fate::Stuck, format!("is not waited for after the deadline; {why}"))
    }

    /// When a forced drain deletes the pod: as late as its grace period allows.
    fn deletion_at(&self, leaving: &Leaving<'_>, deadline: Timestamp) -> Option<Timestamp> {
        let at = match leaving.pod.gone_by {
            _ if self.order.overdue != Overdue::Force => return None,
            None => deadline - grace(leaving.pod),
            // It is terminating with a grace period that outlasts the deadline.
            Some(gone_by) if gone_by > deadline.max(self.now) + SLACK => deadline,
            Some(_) => return None,
        };
        let refused = leaving.refusal.filter(|refusal| refusal.is_deletion);
        Some(refused.map_or(at, |refusal| refusal.retry_at.max(at)))
    }

    /// The evictions to request now. Pods in `lastNamespaces` wait for all other pods, unless the machine
    /// would terminate first.
    fn evictions(&self, pods: &[&Leaving<'_>], lock: &Lock, deadline: Timestamp) -> Vec<Action> {
        let is_last = |pod: &Pod| self.order.drain.last_namespaces.contains(&pod.namespace);
        let only_last = pods.iter().all(|leaving| is_last(leaving.pod));
        let ending = pods.iter().filter(|leaving| leaving.is_ending()).count();
        let mut slots = at_once(pods, deadline.duration_since(self.now)).saturating_sub(ending);
        let mut actions = Vec::new();
        for Leaving { pod, plan, refusal, .. } in pods.iter().copied() {
            // One that arrived after the lock may be pinned to the node, and would be re-created as fast as
            // it is evicted.
            let is_new =
                pod.created.is_some_and(|created| created > lock.since && self.now < created + SLACK);
            if pod.gone_by.is_some() || is_new || refusal.is_some_and(|refusal| self.now < refusal.retry_at) {
                continue;
            }
            // From here on, waiting or respecting an opt-out only costs the pod its graceful termination.
            let is_last_chance =
                self.order.gone_at.is_some_and(|gone_at| self.now + grace(pod) + SLACK >= gone_at);
            let goes = match plan.fate {
                _ if is_last_chance => true,
                _ if is_last(pod) && !only_last => false,
                Fate::Goes if refusal.is_some() => true,
                Fate::Goes if slots > 0 => {
                    slots -= 1;
                    true
                }
                fate => fate.is_tried(&self.order.drain),
            };
            if goes {
                actions.push(Action::Evict(id(pod)));
            }
        }
        actions
    }
}

/// How many pods must terminate at once for all to be gone in half of `time_left`, if each uses its whole
/// grace period.
fn at_once(pods: &[&Leaving<'_>], time_left: SignedDuration) -> usize {
    let seconds: u64 = pods.iter().map(|leaving| (grace(leaving.pod) + SLACK).as_secs().unsigned_abs()).sum();
    let needed = (2 * seconds).div_ceil(time_left.as_secs().max(1).unsigned_abs());
    usize::try_from(needed).unwrap_or(usize::MAX).max(AT_ONCE)
}

fn has_returned(pod: &Pod, lock: &Lock) -> bool {
    let from = if pod.tolerates_cordon() { lock.since } else { lock.since + CORDON_TAKES };
    pod.gone_by.is_none() && pod.created.is_some_and(|created| created >= from)
}

fn grace(pod: &Pod) -> SignedDuration {
    SignedDuration::from_secs(i64::from(pod.grace))
}

fn id(pod: &Pod) -> PodId {
    PodId { namespace: pod.namespace.clone(), name: pod.name.clone(), uid: pod.uid.clone() }
}
