//! Explains why a drain is waiting: builds the `Waiting` condition and the message of NodeDrains, from the
//! cluster-wide plan or from the latest step of the drain's state machine.

use jiff::Timestamp;

use super::order::kept_for_others;
use super::{Change, Limits, name_of};
use crate::api::{Condition, Held, Late, NodeDrain, NodeDrainStatus, Phase, WAITING};
use crate::cluster::{Cluster, LOCAL_DATA};
use crate::drain::{MachineEnds, Order, Overdue, REFUSED, Step};
use crate::eviction::{Fate, PodPlan};
use crate::plan::{NodePlan, Plan, Turn, halt, replacement};
use crate::text::word;

/// Maximum number of pods that a status lists.
const HELD: usize = 10;

/// The reason and the message of a `Waiting` condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Wait {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Wait {
    pub(crate) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }

    pub(crate) fn provider_not_configured(provider: &str) -> Self {
        Self::new("ProviderNotConfigured", halt::not_configured(provider))
    }

    pub(super) fn set(wait: Option<&Self>, conditions: &mut Vec<Condition>, now: Timestamp) {
        let (reason, message) =
            (wait.map_or("None", |wait| wait.reason), wait.map(|wait| wait.message.as_str()));
        Condition::set(conditions, WAITING, wait.is_some(), reason, message, now);
    }
}

/// The reason why a due node's drain has not started.
pub(super) fn of_node(node: &NodePlan) -> Option<Wait> {
    let reasons = node.reasons.join("; ");
    match &node.turn {
        _ if node.causes.is_empty() => None,
        Turn::Running { .. } | Turn::Now => None,
        Turn::Next { limit, .. } => Some(Wait::new("Queued", format!("waits for others: {limit}"))),
        Turn::Later { at } => Some(Wait::new("Scheduled", format!("starts at {at}: {reasons}"))),
        Turn::Stays => Some(Wait::new("Deferred", reasons)),
        Turn::Blocked => {
            let pods = held(node.pods.iter().filter(|pod| pod.fate.bars_node()));
            let pod = pods.first().map(|pod| format!("{}; ", sentence(pod))).unwrap_or_default();
            Some(Wait::new("Blocked", pod + &reasons))
        }
    }
}

/// Status updates for drains that are not running.
pub(super) fn pending(cluster: &Cluster, plan: &Plan, now: Timestamp) -> Vec<Change> {
    let waiting = cluster.drains.iter().filter(|drain| {
        matches!(drain.phase(), Phase::Pending | Phase::Undone) && drain.metadata.deletion_timestamp.is_none()
    });
    let changes = waiting.filter_map(|drain| {
        let node = cluster.node(&drain.spec.node)?;
        let planned = plan.nodes.iter().find(|planned| planned.node == node.name)?;
        let other = cluster.open_drain(node).map(name_of).filter(|name| *name != name_of(drain));
        let wait = match (other, &planned.turn) {
            (Some(other), _) => Wait::new("OtherDrain", format!("NodeDrain {other} handles this node")),
            (None, Turn::Running { .. }) => Wait::new("OtherDrain", planned.reasons.join("; ")),
            (None, _) => of_node(planned)?,
        };
        let old = drain.status.clone().unwrap_or_default();
        let mut status = old.clone();
        // An undone drain keeps the pods that held it.
        if drain.phase() == Phase::Pending {
            let is_blocked = planned.turn == Turn::Blocked;
            status.held = held(planned.pods.iter().filter(|pod| is_blocked && pod.fate.bars_node()));
        }
        Wait::set(Some(&wait), &mut status.conditions, now);
        status.message = Some(wait.message);
        let status = status.with_conditions(now);
        (status != old).then(|| Change::Note { drain: name_of(drain), status: Box::new(status) })
    });
    changes.collect()
}

/// One step of a drain, with the inputs from which it was computed.
pub(crate) struct Stepped<'a> {
    pub(crate) drain: &'a NodeDrain,
    pub(crate) order: &'a Order,
    pub(crate) step: &'a Step,
    pub(crate) cluster: &'a Cluster,
    pub(crate) limits: Limits,
    /// An obstacle that only the controller knows, such as a provider's error. It overrides any other reason
    /// for waiting.
    pub(crate) obstacle: Option<Wait>,
}

impl Stepped<'_> {
    /// The status to store before the step's actions are carried out.
    pub(crate) fn status(&self, now: Timestamp) -> NodeDrainStatus {
        let old = self.drain.status.clone().unwrap_or_default();
        let (was, phase) = (old.progress.phase, self.step.progress.phase);
        if phase == was && !phase.is_running() {
            // The last status stays valid until the phase changes.
            return old;
        }
        // The pods that were left behind, or that caused an undo, stay on record.
        let keeps_held = matches!(
            was,
            Phase::Drained | Phase::Terminating | Phase::Removing | Phase::Settling | Phase::Renewed
        ) || was == Phase::Undoing && phase != Phase::Done;
        let is_recounted = matches!(phase, Phase::Draining | Phase::Detaching) || !self.step.held.is_empty();
        let held = if keeps_held && !is_recounted { old.held.clone() } else { held(self.step.held.iter()) };
        let wait = self.obstacle.clone().or_else(|| self.wait(&held, now));
        let message = wait.as_ref().map(|wait| wait.message.clone()).or_else(|| self.step.reason.clone());
        let message = message.or_else(|| match phase {
            Phase::Undoing | Phase::Undone | Phase::Failed if was == Phase::Undoing => old.message.clone(),
            Phase::Undoing => {
                held.first().map(|pod| format!("not empty in time: {}{}", sentence(pod), self.force_hint()))
            }
            _ => None,
        });
        let provider = match &self.order.machine_ends {
            MachineEnds::ByProvider(provider) if phase == Phase::Terminating => Some(provider.clone()),
            _ => old.provider.clone(),
        };
        let mut status = NodeDrainStatus { progress: self.step.progress, provider, held, message, ..old };
        Wait::set(wait.as_ref(), &mut status.conditions, now);
        status.with_conditions(now)
    }

    fn wait(&self, held: &[Held], now: Timestamp) -> Option<Wait> {
        let step = self.step;
        let remaining =
            held.first().map(|pod| format!("; left on the node: {}", sentence(pod))).unwrap_or_default();
        let (reason, message) = match (step.progress.phase, &step.reason, held.first()) {
            (Phase::Drained, ..) => {
                let (reason, message) = self.why_not_terminated();
                (reason, message + &remaining)
            }
            (Phase::Detaching, Some(reason), _) => ("VolumesAttached", reason.clone()),
            (Phase::Pending, Some(reason), _) if reason.starts_with(LOCAL_DATA) => {
                ("Blocked", reason.clone())
            }
            (Phase::Pending | Phase::Admitted | Phase::Draining, Some(reason), _) => {
                ("NodeLocked", reason.clone())
            }
            (Phase::Pending, None, Some(pod)) => ("Blocked", sentence(pod)),
            (Phase::Draining, None, Some(pod)) => {
                let reason = if pod.reason.starts_with(REFUSED) {
                    "EvictionRefused"
                } else if pod.why == word(Fate::Never) {
                    "DisruptionBudget"
                } else {
                    "PodsHeld"
                };
                (reason, sentence(pod) + self.force_hint())
            }
            (Phase::Draining, None, None) => {
                ("PodsTerminating", "waits for its pods to terminate".to_owned())
            }
            (Phase::Terminating, ..) => {
                let MachineEnds::ByProvider(provider) = &self.order.machine_ends else { return None };
                (
                    "MachineTerminating",
                    format!("waits for provider {provider} to terminate the machine{remaining}"),
                )
            }
            (Phase::Removing, ..) => {
                ("NodeDeleting", "the machine is gone; waits for the Node to be deleted".to_owned())
            }
            (Phase::Settling, ..) => match replacement::missing(self.cluster, self.drain, now) {
                Some(message) => (replacement::MISSING, message),
                None => ("Replacement", "waits for a replacement node".to_owned()),
            },
            _ => return None,
        };
        Some(Wait::new(reason, message))
    }

    fn why_not_terminated(&self) -> (&'static str, String) {
        let node = self.cluster.node(&self.order.node);
        if let Some(mark) = node.and_then(|node| kept_for_others(self.drain, node)) {
            return ("OtherTool", format!("is drained; the machine is left to the tool that set {mark}"));
        }
        let (reason, why) = if self.drain.spec.keep_machine {
            ("KeepMachine", "keepMachine is set")
        } else {
            ("NoProvider", "no policy names a provider for it")
        };
        (
            reason,
            format!(
                "is drained and counts against the budget until its machine is restarted or removed: {why}"
            ),
        )
    }

    /// A hint for the status message of a drain that would delete its pods if the operator were allowed to.
    fn force_hint(&self) -> &'static str {
        let name = self.drain.status.as_ref().and_then(|status| status.policy.as_ref());
        let policy = self.cluster.policies.iter().find(|policy| policy.metadata.name.as_ref() == name);
        let deadline = self.drain.spec.deadline.or(policy.map(|policy| policy.spec.deadline));
        let wants_force = deadline.is_some_and(|deadline| deadline.late == Late::Force)
            || self.order.overdue == Overdue::Persist && self.order.gone_at.is_some();
        if wants_force && !self.limits.may_force {
            "; pods are not deleted, because force.enabled is off"
        } else {
            ""
        }
    }
}

fn held<'a>(pods: impl Iterator<Item = &'a PodPlan>) -> Vec<Held> {
    let held = pods.take(HELD).map(|plan| Held {
        pod: plan.pod.clone(),
        why: word(plan.fate).to_owned(),
        reason: plan.reason.clone().unwrap_or_default(),
    });
    held.collect()
}

fn sentence(held: &Held) -> String {
    format!("{} {}: {}", held.pod, held.why, held.reason)
}
