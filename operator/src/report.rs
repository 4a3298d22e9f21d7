//! Reports the operator's activity: a JSON log line for each decision, and Kubernetes events on nodes and on
//! the pods that block drains.
//!
//! Both report each change once. The current state is in the objects' status.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Client, ResourceExt as _};
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::api::{self, Condition, NodeDrain, NodeDrainStatus, Phase};
use crate::cluster::Node;
use crate::control::Clock;
use crate::drain::Action;
use crate::events::{Pending, Sender};
use crate::eviction::PodPlan;
use crate::hands::Answer;
use crate::text::word;

/// Maximum number of queued events. During a longer outage of the API server, the oldest are dropped.
const WAITING: usize = 100;

/// The sink for log lines.
pub type Lines = Rc<dyn Fn(&Value)>;

/// Writes log lines, and publishes Kubernetes events.
#[derive(Clone)]
pub struct Report {
    clock: Clock,
    lines: Lines,
    /// This replica's name.
    instance: String,
    events: Rc<(RefCell<VecDeque<Pending>>, Notify)>,
}

impl Report {
    /// Creates the reporter for the replica named `instance`.
    #[must_use]
    pub fn new(clock: Clock, lines: Lines, instance: &str) -> Self {
        Self { clock, lines, instance: instance.to_owned(), events: Rc::default() }
    }

    fn say(&self, level: &str, message: &str, more: &Value) {
        let mut line = json!({ "ts": (self.clock)().to_string(), "level": level, "msg": message });
        if let (Some(line), Some(more)) = (line.as_object_mut(), more.as_object()) {
            line.extend(more.clone());
        }
        (self.lines)(&line);
    }

    /// Logs a message that needs no action.
    pub fn info(&self, message: &str) {
        self.say("info", message, &Value::Null);
    }

    /// Logs a problem that may need attention.
    pub fn warn(&self, message: &str, reason: &str) {
        self.say("warn", message, &json!({ "reason": reason }));
    }

    /// Reports that a provider used a fallback to terminate the machine.
    pub(crate) fn provider_warning(&self, drain: &NodeDrain, warning: &str) {
        self.say("warn", "provider warning", &json!({ "node": drain.spec.node, "reason": warning }));
        self.event(drain, true, "ProviderWarning", warning);
    }

    /// Reports the changes from a drain's current status to `new`.
    pub(crate) fn moved(&self, drain: &NodeDrain, new: &NodeDrainStatus) {
        let old = drain.status.clone().unwrap_or_default();
        let phase = new.progress.phase;
        if phase != old.progress.phase {
            let more = json!({
                "drain": drain.name_any(), "node": drain.spec.node, "phase": phase, "message": new.message,
            });
            self.say("info", "drain moves on", &more);
            if let Some((reason, usual)) = event(phase) {
                let is_bad = matches!(phase, Phase::Undoing | Phase::Failed);
                self.event(drain, is_bad, reason, new.message.as_deref().unwrap_or(usual));
            }
        }
        self.conditions(drain, &old.conditions, &new.conditions);
        let was_emptied = old.progress.pods_left > 0 && new.progress.pods_left == 0;
        let is_known = |pod: &str, why: &str| {
            !was_emptied && old.held.iter().any(|held| held.pod == pod && held.why == why)
        };
        for held in new.held.iter().filter(|held| !is_known(&held.pod, &held.why)) {
            let more = json!({
                "drain": drain.name_any(), "node": drain.spec.node, "pod": held.pod, "why": held.why,
                "reason": held.reason,
            });
            self.say("info", "pod does not go", &more);
            let note = format!("{} {}: {}", held.pod, held.why, held.reason);
            let is_left = new.progress.pods_left == 0 && phase.is_running();
            let reason = if is_left { "PodLeftBehind" } else { "EvictionBlocked" };
            self.event(drain, true, reason, &note);
            self.add(pod(&held.pod), true, reason, &note);
        }
    }

    /// Publishes an event on a policy, migration or drain for each new reason why it waits or has stopped.
    pub(crate) fn conditions(
        &self,
        object: &impl kube::Resource<DynamicType = ()>,
        old: &[Condition],
        new: &[Condition],
    ) {
        let is_obstacle = |condition: &&Condition| match condition.kind.as_str() {
            // These alternate with every pod, and held pods have events of their own.
            _ if matches!(condition.reason.as_str(), "PodsTerminating" | "PodsHeld") => false,
            "Valid" => condition.status == "False",
            kind => [api::WAITING, "Degraded", "Stalled"].contains(&kind) && condition.status == "True",
        };
        for condition in new.iter().filter(is_obstacle) {
            if !old
                .iter()
                .filter(is_obstacle)
                .any(|old| old.kind == condition.kind && old.reason == condition.reason)
            {
                let is_bad = condition.kind != api::WAITING
                    || condition.is_failure()
                    || matches!(condition.reason.as_str(), "Blocked" | "EvictionRefused" | "NoProvider");
                self.add(object.object_ref(&()), is_bad, &condition.reason, &condition.message);
            }
        }
    }

    /// Reports that a due node's drain cannot start because of this pod, and that waiting will not help.
    pub(crate) fn blocked(&self, node: &Node, held: &PodPlan) {
        let (why, reason) = (word(held.fate), held.reason.as_deref().unwrap_or_default());
        let more = json!({ "node": node.name, "pod": held.pod, "why": why, "reason": reason });
        self.say("warn", "node is not begun", &more);
        let note = format!("{} keeps {} from being drained: {reason}", held.pod, node.name);
        self.add(self::node(&node.name, Some(node.uid.clone())), true, "DrainBlocked", &note);
        self.add(pod(&held.pod), true, "DrainBlocked", &note);
    }

    /// Reports an accepted eviction or deletion.
    pub(crate) fn acted(&self, drain: &NodeDrain, action: &Action, answer: &Answer) {
        let (pod, message) = match (action, answer) {
            (Action::Evict(pod), Answer::Accepted) => (pod, "pod goes"),
            (Action::Delete(pod, _), Answer::Accepted) => (pod, "pod is deleted at the deadline"),
            _ => return,
        };
        let name = format!("{}/{}", pod.namespace, pod.name);
        self.say(
            "info",
            message,
            &json!({ "drain": drain.name_any(), "node": drain.spec.node, "pod": name }),
        );
        if matches!(action, Action::Delete(_, 0)) {
            self.event(
                drain,
                true,
                "ForceDeleted",
                &format!("{name} is force-deleted, since its machine is gone"),
            );
        } else if matches!(action, Action::Delete(..)) {
            self.event(drain, true, "Forced", &format!("{name} is deleted, whatever disruption budgets say"));
        }
    }

    fn event(&self, drain: &NodeDrain, is_bad: bool, reason: &str, note: &str) {
        let uid = drain.machine().map(|machine| machine.uid.clone());
        self.add(node(&drain.spec.node, uid.or_else(|| drain.spec.uid.clone())), is_bad, reason, note);
    }

    fn add(&self, regarding: ObjectReference, is_bad: bool, reason: &str, note: &str) {
        let event =
            Pending { regarding, is_warning: is_bad, reason: reason.to_owned(), note: note.to_owned() };
        let (waiting, added) = &*self.events;
        let mut waiting = waiting.borrow_mut();
        if waiting.len() == WAITING {
            waiting.pop_front();
        }
        waiting.push_back(event);
        added.notify_one();
    }

    /// Sends events to the API server. Never returns.
    pub async fn send(&self, client: &Client) {
        let (waiting, added) = &*self.events;
        let mut sender = Sender::new(client, &self.instance);
        loop {
            let next = waiting.borrow_mut().pop_front();
            let Some(event) = next else {
                added.notified().await;
                continue;
            };
            if let Err(reason) = sender.send(&event).await {
                self.warn("an event is lost", &format!("{reason}: {}", event.note));
            }
        }
    }
}

fn node(name: &str, uid: Option<String>) -> ObjectReference {
    let (api_version, kind) = (Some("v1".to_owned()), Some("Node".to_owned()));
    ObjectReference { api_version, kind, name: Some(name.to_owned()), uid, ..ObjectReference::default() }
}

/// Builds the object reference for the pod `id`, which is `namespace/name`.
fn pod(id: &str) -> ObjectReference {
    let (namespace, name) = id.split_once('/').unwrap_or(("default", id));
    let (api_version, kind) = (Some("v1".to_owned()), Some("Pod".to_owned()));
    let (namespace, name) = (Some(namespace.to_owned()), Some(name.to_owned()));
    ObjectReference { api_version, kind, namespace, name, ..ObjectReference::default() }
}

/// The reason and the default message of the event for a phase.
fn event(phase: Phase) -> Option<(&'static str, &'static str)> {
    match phase {
        Phase::Draining => Some(("DrainStarted", "takes no more pods, and its pods go")),
        Phase::Drained => Some(("Drained", "is empty: turn it off, or start it anew")),
        Phase::Terminating => Some(("Drained", "is empty, and its provider turns it off")),
        Phase::Removing => Some(("Terminated", "its machine is gone")),
        Phase::Undoing => Some(("Undone", "is not empty in time, and takes pods again")),
        Phase::Done => Some(("Recycled", "is gone, or a new machine")),
        Phase::Failed => Some(("DrainFailed", "was undone too often")),
        Phase::Pending
        | Phase::Admitted
        | Phase::Detaching
        | Phase::Settling
        | Phase::Renewed
        | Phase::Undone => None,
    }
}

/// A sink that writes each log line to standard output.
#[must_use]
pub fn stdout_lines() -> Lines {
    Rc::new(|line: &Value| {
        use std::io::Write as _;
        // There is nowhere to report this error.
        let _ = writeln!(std::io::stdout().lock(), "{line}");
    })
}

/// The system clock.
#[must_use]
pub fn clock() -> Clock {
    Rc::new(Timestamp::now)
}
