//! Formats plans, lint findings and a drain's progress for the terminal.

use std::fmt;

use crate::drain::{Action, Phase, Step};
use crate::drive::News;
use crate::eviction::{Fate, PodPlan};
use crate::hands::Answer;
use crate::lint::{Finding, Severity};
use crate::plan::{NodePlan, Plan, Turn};
use crate::steer::Change;

/// Formats a drain plan for display.
#[derive(Debug)]
pub struct PlanText<'a> {
    /// The plan to show.
    pub plan: &'a Plan,
    /// Whether to list every pod, rather than only the blocked ones.
    pub all_pods: bool,
}

impl fmt::Display for PlanText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = &self.plan.nodes;
        let names = nodes.iter().map(|node| node.node.len()).max().unwrap_or(0);
        let turns = nodes.iter().map(|node| when(&node.turn).len()).max().unwrap_or(0);
        for node in nodes {
            let mut reasons = node.reasons.clone();
            if let Turn::Next { limit, .. } = &node.turn {
                reasons.push(format!("waits for others: {limit}"));
            }
            let turn = when(&node.turn);
            let line = format!("{:names$}  {turn:turns$}  {}", node.node, reasons.join("; "));
            writeln!(f, "{}", line.trim_end())?;
            self.pods(f, node)?;
        }
        let count = |wanted: fn(&Turn) -> bool| nodes.iter().filter(|node| wanted(&node.turn)).count();
        let counts = [
            (count(|turn| matches!(turn, Turn::Running { .. })), "going"),
            (count(|turn| matches!(turn, Turn::Now)), "now"),
            (count(|turn| matches!(turn, Turn::Next { .. })), "next"),
            (count(|turn| matches!(turn, Turn::Later { .. })), "later"),
            (count(|turn| matches!(turn, Turn::Blocked)), "blocked"),
            (count(|turn| matches!(turn, Turn::Stays)), "staying"),
        ];
        writeln!(f, "\nnodes: {}", nonzero(&counts))
    }
}

/// Formats counts as `3 now, 1 later`, omitting zeros.
fn nonzero(counts: &[(usize, &str)]) -> String {
    let told: Vec<String> = counts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!("{count} {what}"))
        .collect();
    if told.is_empty() { "none".to_owned() } else { told.join(", ") }
}

impl PlanText<'_> {
    fn pods(&self, f: &mut fmt::Formatter<'_>, node: &NodePlan) -> fmt::Result {
        let is_plain = |pod: &&PodPlan| matches!(pod.fate, Fate::Goes | Fate::Stays);
        let (plain, held): (Vec<_>, Vec<_>) = node.pods.iter().partition(is_plain);
        let shown: Vec<&PodPlan> = if self.all_pods { node.pods.iter().collect() } else { held };
        let names = shown.iter().map(|pod| pod.pod.len()).max().unwrap_or(0);
        let fates = shown.iter().map(|pod| word(pod.fate).len()).max().unwrap_or(0);
        for pod in &shown {
            let line = format!(
                "    {:names$}  {:fates$}  {}",
                pod.pod,
                word(pod.fate),
                pod.reason.as_deref().unwrap_or_default()
            );
            writeln!(f, "{}", line.trim_end())?;
        }
        if !self.all_pods && !plain.is_empty() {
            let going = plain.iter().filter(|pod| pod.fate == Fate::Goes).count();
            let which = if shown.is_empty() { "pods" } else { "other pods" };
            writeln!(f, "    {which}: {}", nonzero(&[(going, "going"), (plain.len() - going, "staying")]))?;
        }
        Ok(())
    }
}

fn when(turn: &Turn) -> String {
    match turn {
        Turn::Running { phase } => format!("{phase:?}").to_lowercase(),
        Turn::Now => "now".to_owned(),
        Turn::Next { after: 0, .. } => "next".to_owned(),
        Turn::Next { after, .. } => format!("after {after} more"),
        Turn::Later { at } => at.to_string(),
        Turn::Blocked => "blocked".to_owned(),
        Turn::Stays => "stays".to_owned(),
    }
}

pub(crate) fn word(fate: Fate) -> &'static str {
    match fate {
        Fate::Goes => "goes",
        Fate::Stays => "stays",
        Fate::Waiting => "waiting",
        Fate::Stuck => "stuck",
        Fate::Never => "never",
        Fate::Misconfigured => "misconfigured",
        Fate::OptOut => "opt-out",
        Fate::Unmanaged => "unmanaged",
        Fate::EmptyDir => "emptyDir",
    }
}

/// Describes the change in one line.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Admit(admission) => {
                let reasons = admission.causes.iter().filter_map(|cause| cause.reason.as_deref());
                let reasons: Vec<&str> = reasons.collect();
                write!(f, "{} goes: {}", admission.node, reasons.join("; "))
            }
            Self::AddCauses { drain, causes } => write!(f, "{drain} has {} causes now", causes.len()),
            Self::Note { drain, status } => {
                let message = status.message.as_deref().unwrap_or_default();
                write!(f, "{drain} is {:?}: {message}", status.progress.phase)
            }
            Self::Unlock { node, lock } => write!(f, "{node} is unlocked, since {} is over", lock.by),
            Self::Delete { drain } => write!(f, "{drain} is deleted"),
            Self::Annotate { node, annotations } => {
                let annotations = annotations.iter().map(|(key, value)| format!("{key}={value}"));
                write!(f, "{node} is annotated with {}", annotations.collect::<Vec<_>>().join(", "))
            }
            Self::Policy { name, status } => {
                write!(
                    f,
                    "policy {name}: {} nodes, {} due, {} draining, {} blocked, {} failed",
                    status.nodes, status.due, status.draining, status.blocked, status.failed
                )
            }
            Self::Migration { name, status } => {
                write!(
                    f,
                    "migration {name} is {:?}: {} of {} as desired, {} draining, {} blocked",
                    status.phase, status.as_desired, status.nodes, status.draining, status.blocked
                )
            }
        }
    }
}

/// Formats a list of findings for display.
#[derive(Debug)]
pub struct FindingsText<'a>(pub &'a [Finding]);

impl fmt::Display for FindingsText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Finding { severity, object, problem, remedy } in self.0 {
            let severity = match severity {
                Severity::Blocks => "blocks drains",
                Severity::Risks => "risks an outage",
            };
            writeln!(f, "{object} {problem}\n    {severity}: {remedy}")?;
        }
        let count = |severity| self.0.iter().filter(|finding| finding.severity == severity).count();
        let counts =
            [(count(Severity::Blocks), "blocking drains"), (count(Severity::Risks), "risking an outage")];
        let gap = if self.0.is_empty() { "" } else { "\n" };
        writeln!(f, "{gap}findings: {}", nonzero(&counts))
    }
}

/// Formats a drain's progress, without repeating unchanged lines.
#[derive(Debug)]
pub struct DrainText<'a> {
    node: &'a str,
    phase: Phase,
    /// The last reported reasons why the drain is blocked.
    held: Vec<String>,
}

impl<'a> DrainText<'a> {
    /// Creates the formatter for the drain of `node`.
    #[must_use]
    pub fn new(node: &'a str) -> Self {
        Self { node, phase: Phase::Pending, held: Vec::new() }
    }

    /// The lines to print for an event; empty if it brings nothing new.
    pub fn tell(&mut self, news: &News<'_>) -> String {
        let lines = match news {
            News::Step(step) => self.step(step),
            News::Answer(Action::Evict(pod), Answer::Accepted) => {
                vec![format!("{}/{} goes", pod.namespace, pod.name)]
            }
            News::Answer(Action::Delete(pod, grace), Answer::Accepted) => {
                vec![format!("{}/{} is deleted, with {grace} s to end", pod.namespace, pod.name)]
            }
            // The next step shows the result: the node has changed, or the pod is gone.
            News::Answer(_, Answer::Accepted | Answer::Gone) => Vec::new(),
            News::Answer(
                Action::Evict(pod) | Action::Delete(pod, _),
                Answer::Refused(reason) | Answer::Denied(reason) | Answer::Failed(reason),
            ) => vec![format!("{}/{} does not go yet: {reason}", pod.namespace, pod.name)],
            News::Answer(_, Answer::Refused(reason) | Answer::Denied(reason) | Answer::Failed(reason)) => {
                vec![format!("{} is not changed yet: {reason}", self.node)]
            }
            News::Unreachable(error) => vec![format!("{error}; trying again")],
        };
        lines.into_iter().map(|line| line + "\n").collect()
    }

    fn step(&mut self, step: &Step) -> Vec<String> {
        let node = self.node;
        let mut lines = Vec::new();
        if self.phase != step.progress.phase {
            self.phase = step.progress.phase;
            lines.push(match self.phase {
                Phase::Pending | Phase::Admitted => format!("{node} is as it was"),
                Phase::Draining => format!("{node} takes no more pods, and its pods go"),
                Phase::Detaching => format!("{node} is empty, and its volumes are to follow"),
                Phase::Terminating => format!("{node} is empty, and its provider turns it off"),
                Phase::Drained if !step.held.is_empty() => {
                    format!("{node} is drained, but these pods remain:")
                }
                Phase::Drained => format!("{node} is empty: turn it off, or start it anew and `undrain` it"),
                Phase::Renewed => format!("{node} has started anew"),
                Phase::Undoing if step.reason.is_some() => {
                    format!("{node} is blocked: the drain is rolled back")
                }
                Phase::Undoing => format!("{node} is not empty in time: what was done is undone"),
                Phase::Undone | Phase::Failed => format!("{node} takes pods again"),
                Phase::Removing | Phase::Settling | Phase::Done => {
                    format!("{node} is gone, or a new machine")
                }
            });
        }
        let held = step.held.iter().map(|pod| {
            format!("{} {}: {}", pod.pod, word(pod.fate), pod.reason.as_deref().unwrap_or_default())
        });
        let held: Vec<String> =
            step.reason.iter().map(|reason| format!("{node} {reason}")).chain(held).collect();
        lines.extend(held.iter().filter(|line| !self.held.contains(line)).cloned());
        self.held = held;
        lines
    }
}
