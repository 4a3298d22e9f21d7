//! The state machine of one drain: a pure function of the cluster's current state and the drain's stored
//! progress.
//!
//! The driver (the controller or the command line) loops: it reads the cluster, calls [`step`], stores the
//! [`Progress`], and executes the actions. An action may fail, or succeed with its response lost. The driver
//! may crash between any two actions, and another can resume. The actions' effects are visible in the
//! cluster, so they are not recorded separately. To *lock* a node is to cordon, taint and annotate it for
//! this drain.
//!
//! ```text
//! Pending ──its turn──▶ Admitted ──lock──▶ Draining ──▶ Detaching ──┬─▶ Drained ──by hand──▶ Renewed ──unlock──▶ Done
//!    ▲                                        │ deadline            │                                             ▲
//!    │                                        ▼                     └─▶ Terminating ──▶ Removing ──▶ Settling ────┘
//!    └─after a pause─ Undone ◀──unlock───── Undoing ──too often──▶ Failed
//! ```
//!
//! The controller also moves a drain from `Terminating` to `Undoing` if its provider rejects the termination.
//!
//! Admitting a drain and matching a removed node with its replacement need a view of all drains, so
//! [`steer`](crate::steer) does both.
//!
//! A machine that restarts while it is locked counts as renewed, which completes the drain. So a leftover
//! lock never causes a second drain.
//!
//! INVARIANTS
//! * No pod is evicted before the node is locked, and none is deleted while it could still terminate
//!   gracefully before the deadline.
//! * A node whose pods can never be evicted is not locked. If only a PodDisruptionBudget blocks them, the
//!   node is locked for a limited time, to test whether the budget then allows evictions.
//! * A node with local data that the order protects is not locked, even by a forced drain. If such data appears
//!   before `Terminating`, the drain is undone.
//! * Undoing a drain restores the node's previous state, including an earlier cordon.
//! * No machine is terminated before its pods are gone, except for pods that are reported as left behind:
//!   those that return despite the cordon, and those still terminating after a forced deadline.
//! * No node is deleted, and no pod is deleted without a grace period, before the machine is gone. Finalizers
//!   are never removed.

mod lock;
mod order;
mod pods;
mod refusals;

use jiff::{SignedDuration, Timestamp};

use crate::cluster::{Cluster, Node};
use crate::eviction::{Fate, PodPlan};

pub use crate::api::{Phase, Progress};
pub use lock::{LOCK, Lock, TAINT};
pub use order::{MachineEnds, Order, Overdue};
pub(crate) use refusals::{REFUSED, Refusals};

/// Polling interval while pods terminate. `SELDOM` applies while the drain waits for outside intervention.
const SOON: SignedDuration = SignedDuration::from_secs(5);
const SELDOM: SignedDuration = SignedDuration::from_secs(60);

const WITHDRAWN: &str = "is no longer to be drained: the request or notice was withdrawn";

/// A change to make in the cluster. Every action is idempotent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Cordon, taint and annotate the node, if it is unchanged since it was read.
    Lock(Lock),
    /// Revert the lock, if the node is unchanged since it was read. If the machine has restarted, its age
    /// counts from the `since` given here.
    Unlock(Lock),
    /// Request the pod's eviction. A rejection is a normal outcome.
    Evict(PodId),
    /// Delete the pod, with this grace period in seconds.
    Delete(PodId, u32),
    /// Delete the node, if it is unchanged since it was read.
    Remove,
}

/// Identifies one pod, as opposed to a later pod with the same name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub struct PodId {
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

/// The next step of a drain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The new progress, which must be stored first.
    pub progress: Progress,
    /// The actions to execute afterwards, in any order.
    pub actions: Vec<Action>,
    /// Whether to request termination from the provider. Repeat the request until it reports that the machine
    /// is gone, then call [`after_termination`].
    pub turn_off: bool,
    /// The latest time for the next step, if the node and its pods do not change before.
    pub look_again: Option<Timestamp>,
    /// Pods that cannot be evicted now, with the reasons.
    pub held: Vec<PodPlan>,
    /// The reason why the drain waits or has ended, apart from the pods in `held`.
    pub reason: Option<String>,
}

impl Progress {
    /// The progress after entering `phase` at `now`; unchanged if it is in that phase already.
    #[must_use]
    pub fn to(self, phase: Phase, now: Timestamp) -> Self {
        if phase == self.phase {
            return self;
        }
        let begun_at = if phase == Phase::Admitted { self.begun_at.or(Some(now)) } else { self.begun_at };
        Self { phase, since: Some(now), begun_at, ..self }
    }
}

/// The progress once the provider has reported that the machine is gone. Store it before any further action.
#[must_use]
pub fn after_termination(progress: Progress, now: Timestamp) -> Progress {
    if progress.phase == Phase::Terminating { progress.to(Phase::Removing, now) } else { progress }
}

/// Computes the next step of a drain.
///
/// The cluster must have the node, its pods, its local and attached volumes, and the PDBs of their namespaces.
#[must_use]
pub fn step(order: &Order, progress: Progress, cluster: &Cluster, now: Timestamp) -> Step {
    step_after(order, progress, cluster, &Refusals::default(), now)
}

/// Computes the next step of a drain like [`step`], taking earlier rejected evictions and deletions into
/// account.
pub(crate) fn step_after(
    order: &Order,
    progress: Progress,
    cluster: &Cluster,
    refusals: &Refusals,
    now: Timestamp,
) -> Step {
    let done =
        |reason: &str| Step { reason: Some(reason.to_owned()), ..Step::to(Phase::Done, progress, now) };
    let to = |phase| Step::to(phase, progress, now);
    let gone = if order.is_replaced { Phase::Settling } else { Phase::Done };
    let Some(node) = cluster.node(&order.node) else {
        return match progress.phase {
            Phase::Done | Phase::Failed | Phase::Settling => to(progress.phase),
            Phase::Pending | Phase::Admitted | Phase::Undone => done("does not exist"),
            // The machine may still be running although its Node is gone.
            Phase::Terminating => Step { turn_off: true, ..to(Phase::Terminating).soon(now) },
            _ => to(gone),
        };
    };
    let drain = Running { order, progress, cluster, node, refusals, now };
    let lock = match Lock::on(node) {
        Ok(lock) => lock,
        Err(text) => return drain.wait(format!("its annotation {LOCK} cannot be read: {text}")),
    };
    let (ours, by_another) = match lock {
        Some(lock) if lock.by == order.name => (Some(lock), None),
        Some(lock) => (None, Some(lock.by)),
        None => (None, None),
    };
    let is_new = node.uid != order.uid || ours.as_ref().is_some_and(|lock| lock.boot != node.boot_id);
    match (progress.phase, ours) {
        (Phase::Done | Phase::Failed | Phase::Settling, _) => to(progress.phase),
        (_, Some(lock)) if is_new => drain.unlock(Phase::Renewed, Lock { since: now, ..lock }),
        (Phase::Pending | Phase::Admitted | Phase::Undone, None) if is_new => to(Phase::Done),
        // The new machine has taken its place already.
        (_, None) if is_new => to(Phase::Done),
        (Phase::Renewed, Some(lock)) => drain.unlock(Phase::Renewed, lock),
        (Phase::Undoing, Some(lock)) => drain.unlock(Phase::Undoing, lock),
        (Phase::Terminating, Some(_)) => Step { turn_off: true, ..to(Phase::Terminating).soon(now) },
        (Phase::Removing, Some(_)) => {
            let mut actions = drain.force_deletions();
            actions.push(Action::Remove);
            Step { actions, ..to(Phase::Removing).soon(now) }
        }
        // Without the lock, the Node may belong to another machine by now, so it is not deleted.
        (Phase::Removing, None) => to(gone),
        (_, Some(lock)) if order.is_withdrawn => {
            Step { reason: Some(WITHDRAWN.to_owned()), ..drain.unlock(Phase::Undoing, lock) }
        }
        (Phase::Drained, Some(lock)) if order.is_as_desired => drain.unlock(Phase::Renewed, lock),
        // A provider was named since, or another tool has given up its claim on the machine.
        (Phase::Drained, Some(lock)) if order.machine_ends != MachineEnds::ByHand => drain.empty(lock),
        (Phase::Drained, Some(_)) => {
            drain.wait("is empty: turn the machine off, or start it anew".to_owned())
        }
        (
            Phase::Pending | Phase::Admitted | Phase::Undone | Phase::Draining | Phase::Detaching,
            Some(lock),
        ) => drain.empty(lock),
        // Removing the lock from an empty node means that its machine has been dealt with.
        (Phase::Renewed | Phase::Drained, None) => to(Phase::Done),
        (Phase::Undoing, None) => drain.undone(),
        (_, None) if order.is_withdrawn => done(WITHDRAWN),
        (Phase::Pending | Phase::Undone, None) => to(progress.phase),
        // An unlocked node may have pods again, so if its machine still exists it is drained again.
        (Phase::Admitted | Phase::Draining | Phase::Detaching | Phase::Terminating, None) => match by_another
        {
            Some(by) => Step { reason: Some(format!("is drained by {by}")), ..to(Phase::Pending) },
            None => drain.begin(),
        },
    }
}

impl Step {
    fn to(phase: Phase, progress: Progress, now: Timestamp) -> Self {
        Self {
            progress: progress.to(phase, now),
            actions: Vec::new(),
            turn_off: false,
            look_again: None,
            held: Vec::new(),
            reason: None,
        }
    }

    fn soon(self, now: Timestamp) -> Self {
        Self { look_again: Some(now + SOON), ..self }
    }
}

/// An unfinished drain, and the inputs of its next step.
struct Running<'a> {
    order: &'a Order,
    progress: Progress,
    cluster: &'a Cluster,
    node: &'a Node,
    refusals: &'a Refusals,
    now: Timestamp,
}

impl Running<'_> {
    fn to(&self, phase: Phase) -> Step {
        Step::to(phase, self.progress, self.now)
    }

    fn wait(&self, reason: String) -> Step {
        let look_again = Some(self.now + SELDOM);
        Step { look_again, reason: Some(reason), ..self.to(self.progress.phase) }
    }

    /// Locks the node, unless a pod or a local volume would block the drain. In that case the drain returns
    /// to `Pending`, and another can be admitted.
    fn begin(&self) -> Step {
        let pods = self.pods(None);
        let is_forced = !matches!(self.order.overdue, Overdue::Undo { .. });
        let held: Vec<PodPlan> = pods
            .iter()
            .map(|pod| &pod.plan)
            .filter(|plan| plan.fate.prevents(&self.order.drain, is_forced))
            .cloned()
            .collect();
        let reason = self.cluster.blocking_volumes(self.node, &self.order.drain, &[]);
        if !held.is_empty() || reason.is_some() {
            return Step { held, reason, ..self.to(Phase::Pending) };
        }
        let lock = Lock {
            by: self.order.name.clone(),
            uid: self.node.uid.clone(),
            boot: self.node.boot_id.clone(),
            since: self.now,
            was_cordoned: !self.node.schedulable,
            expendable_volumes: self.cluster.expendable_volumes(self.node),
        };
        let progress = self.count(self.progress.to(Phase::Draining, self.now), pods.len());
        Step { progress, actions: vec![Action::Lock(lock)], ..self.to(Phase::Draining).soon(self.now) }
    }

    /// Records how many pods are left, and when that number last changed.
    fn count(&self, progress: Progress, pods: usize) -> Progress {
        let pods_left = u32::try_from(pods).unwrap_or(u32::MAX);
        let has_moved = pods_left != progress.pods_left || progress.moved_at.is_none();
        let moved_at = if has_moved { Some(self.now) } else { progress.moved_at };
        Progress { pods_left, moved_at, ..progress }
    }

    /// Computes the next step once no pod is left. The drain first waits for volumes to detach: if the
    /// machine vanished before that, they would be unusable elsewhere for minutes.
    fn emptied(&self, held: Vec<PodPlan>) -> Step {
        let progress = self.count(self.progress, 0);
        let since = progress.since.filter(|_| progress.phase == Phase::Detaching).unwrap_or(self.now);
        let until = since + self.order.drain.detach.duration();
        let attached: Vec<&str> = self
            .cluster
            .attachments
            .iter()
            .filter(|attachment| attachment.node == self.node.name)
            .map(|attachment| attachment.volume.as_str())
            .collect();
        // The volumes of a pod that never terminates never detach.
        let can_detach = held.iter().all(|pod| pod.fate != Fate::Stuck);
        if !attached.is_empty() && can_detach && self.now < until {
            let reason = Some(format!("has volumes attached: {}", attached.join(", ")));
            let progress = progress.to(Phase::Detaching, self.now);
            return Step { progress, look_again: Some(until), reason, held, ..self.to(Phase::Detaching) };
        }
        let phase = match self.order.machine_ends {
            MachineEnds::ByHand => Phase::Drained,
            MachineEnds::ByProvider(_) => Phase::Terminating,
        };
        Step { progress: progress.to(phase, self.now), look_again: Some(self.now), held, ..self.to(phase) }
    }

    fn unlock(&self, phase: Phase, lock: Lock) -> Step {
        Step { actions: vec![Action::Unlock(lock)], ..self.to(phase).soon(self.now) }
    }

    /// The step after a rollback has restored the node.
    fn undone(&self) -> Step {
        if self.order.is_withdrawn {
            return Step { reason: Some(WITHDRAWN.to_owned()), ..self.to(Phase::Done) };
        }
        let undone = self.progress.undone + 1;
        let phase = match self.order.overdue {
            // Blocked is not failed: it must not halt the pool, and it resumes when the PDB changes.
            _ if self.is_on_trial(&self.pods(None)) => Phase::Undone,
            Overdue::Undo { max, .. } if undone >= max => Phase::Failed,
            _ => Phase::Undone,
        };
        Step { progress: Progress { undone, ..self.progress.to(phase, self.now) }, ..self.to(phase) }
    }
}
