//! Evaluates one node as a candidate for a drain: finds its policy, the causes for draining it, the earliest
//! start time and its priority. Pods and budgets are checked elsewhere.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

use super::Turn;
use super::due::{Cause, by_taints, causes};
use crate::api::{
    self, Budget, CauseKind, Deadline, Drain, Late, NodeDrain, NodePolicy, OptOut, Phase, Precedence,
};
use crate::cluster::{Cluster, Node};
use crate::drain::Lock;
use crate::eviction::Fate;
use crate::text::word;
use crate::window::{self, Opening};

/// An interrupted node ignores the budgets from this long before its termination, or from `deadline.after`
/// before it if that is longer.
const IMMINENT: SignedDuration = SignedDuration::from_hours(1);

/// A node ignores the budgets for at most this long before its `lifetime` ends.
const LAST_CALL: SignedDuration = SignedDuration::from_mins(10);

pub(super) struct Candidate<'a> {
    pub(super) node: &'a Node,
    /// The policy that selects the node; `None` if none or several do.
    pub(super) policy: Option<&'a NodePolicy>,
    /// The node's unfinished drain.
    pub(super) drain: Option<&'a NodeDrain>,
    /// Whether a PDB allows no eviction of one of the node's pods, so that the drain is only tried for
    /// `tryBlocked`. Set by the caller, which has the pods.
    pub(super) needs_trial: bool,
    by_hand: bool,
    causes: Vec<Cause>,
    /// Explanations of why other causes do not apply, such as a stalled migration, conflicting policies or an
    /// earlier finished drain.
    notes: Vec<String>,
}

/// The sort key among due nodes: interruptions first, then manual drains, trials last, and otherwise by the
/// policy's precedence, then by name.
pub(super) type Place<'a> = ([bool; 3], Vec<Rank<'a>>, &'a str);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank<'a> {
    Time(Timestamp),
    Pods(usize),
    Zone(&'a str),
}

impl<'a> Candidate<'a> {
    /// Finds the node's policy and its causes for a drain. `stalled` has the migrations that start no more
    /// drains, with the reason.
    pub(super) fn new(
        node: &'a Node,
        cluster: &'a Cluster,
        stalled: &BTreeMap<&str, String>,
        by_hand: bool,
        now: Timestamp,
    ) -> Self {
        let policies = NodePolicy::selecting(&cluster.policies, &node.labels);
        let policy = policies.first().copied().filter(|_| policies.len() == 1);
        let (mut causes, mut notes) = if policies.len() > 1 {
            let names: Vec<&str> = policies.iter().map(|policy| name(policy)).collect();
            (Vec::new(), vec![format!("policies {} both select it, so none holds", names.join(" and "))])
        } else {
            causes(node, policy, &cluster.migrations, now)
        };
        causes.retain(|cause| {
            let reason = stalled.get(cause.by.as_str()).filter(|_| cause.kind == CauseKind::Migration);
            notes.extend(reason.map(|reason| format!("migration {} has stalled: {reason}", cause.by)));
            reason.is_none()
        });
        let of_node = || cluster.drains.iter().filter(|drain| drain.spec.node == node.name);
        let drain = cluster.open_drain(node);
        let is_meant = |drain: &&NodeDrain| drain.spec.uid.as_ref().is_none_or(|uid| *uid == node.uid);
        // One drain handles the node for all of its NodeDrains, so the causes of each count.
        for drain in of_node().filter(|drain| !drain.phase().is_final()).filter(is_meant) {
            let standing = drain.spec.causes.iter().filter(|cause| !node.has_withdrawn(cause));
            causes.extend(standing.filter_map(|cause| given(drain, cause, now)));
        }
        // Prefer a cause already recorded in a drain: its termination time is fixed, so the time left counts
        // down.
        let is_given = |new: &Cause| causes.iter().any(|old| (old.kind, &old.by) == (new.kind, &new.by));
        let new: Vec<Cause> = by_taints(node, now).filter(|cause| !is_given(cause)).collect();
        causes.extend(new);
        // A cause for which this machine already has a finished drain is not retried automatically.
        for over in of_node().filter(|drain| drain.phase().is_final() && node.is_machine_of(drain)) {
            let before = causes.len();
            causes.retain(|cause| {
                cause.gone_at.is_some()
                    || !over
                        .spec
                        .causes
                        .iter()
                        .any(|old| old.kind == cause.kind && old.by.as_ref().is_none_or(|by| *by == cause.by))
            });
            if causes.len() < before {
                let (name, phase) = (over.metadata.name.as_deref().unwrap_or_default(), over.phase());
                notes.push(format!("its NodeDrain {name} is {phase:?}: delete it to try again"));
            }
        }
        if causes.is_empty() && notes.is_empty() {
            notes.push(match policy {
                None => "no policy selects it".to_owned(),
                Some(policy) => format!("is as policy {} wants it", name(policy)),
            });
        }
        Self { node, policy, drain, needs_trial: false, by_hand, causes, notes }
    }

    /// Decides when the node would be drained, assuming that its pods and the budgets allow it. Also returns
    /// the reasons.
    pub(super) fn turn(&self, now: Timestamp) -> (Turn, Vec<String>) {
        if let Some(status) = self.drain.and_then(|drain| drain.status.as_ref())
            && status.progress.phase.is_running()
        {
            let causes = self.drain.iter().flat_map(|drain| &drain.spec.causes);
            let reasons = causes.filter_map(|cause| cause.reason.clone()).chain(status.message.clone());
            return (Turn::Running { phase: status.progress.phase }, reasons.collect());
        }
        if let Ok(Some(lock)) = Lock::on(self.node) {
            return (Turn::Running { phase: Phase::Draining }, vec![format!("is drained by {}", lock.by)]);
        }
        if self.by_hand {
            return (Turn::Now, vec!["asked for by hand".to_owned()]);
        }
        let Some(first) = self.causes.iter().min_by_key(|cause| cause.at) else {
            return (Turn::Stays, self.notes.clone());
        };
        let from = first.at.max(now);
        let mut reasons: Vec<String> =
            self.causes.iter().filter(|cause| cause.at <= from).map(|cause| cause.reason.clone()).collect();
        if self.is_urgent(now) {
            return (Turn::Now, reasons);
        }
        if first.at <= now
            && let Some((turn, reason)) = self.obstacle(now)
        {
            reasons.push(reason);
            return (turn, reasons);
        }
        if self.is_asked_for(now) {
            return (Turn::Now, reasons);
        }
        // A machine that will be terminated anyway waits no longer than this.
        let latest = self.at_latest().map(|latest| latest.max(from));
        if let Some(again) = self.pauses_until().filter(|again| *again > now)
            && latest.is_none_or(|latest| again < latest)
        {
            let mut conditions = self.drain.iter().flat_map(|it| &it.status).flat_map(|it| &it.conditions);
            let rejected = conditions.find(|condition| condition.kind == api::TERMINATION_REJECTED);
            reasons.push(
                rejected
                    .map_or("was not empty in time, and is tried again later", |it| &it.message)
                    .to_owned(),
            );
            return (Turn::Later { at: again }, reasons);
        }
        let windows = self.policy.map_or(&[][..], |policy| &policy.spec.windows);
        let at = match window::at(windows, from) {
            Ok(Opening::Open(_)) => Some(from),
            Ok(Opening::From(opens)) if latest.is_none_or(|latest| opens < latest) => {
                reasons.push("waits for a window".to_owned());
                Some(opens)
            }
            Ok(Opening::From(_)) => latest,
            Err(reason) => {
                reasons.push(reason);
                latest
            }
        };
        let turn = match at {
            None => Turn::Stays,
            Some(at) if at <= now => Turn::Now,
            Some(at) => Turn::Later { at },
        };
        (turn, reasons)
    }

    /// The obstacle to draining a due node, other than windows, pods and budgets.
    fn obstacle(&self, now: Timestamp) -> Option<(Turn, String)> {
        let is_manual = self.causes.iter().any(|cause| cause.kind == CauseKind::Manual);
        if let Some(claim) = self.node.claim().filter(|_| !is_manual) {
            return Some((Turn::Stays, format!("another tool is removing or restarting it: {claim}")));
        }
        if self.must_go(now) {
            return None;
        }
        if let Some(annotation) = self.node.opt_out()
            && self.drain(now).opt_out == OptOut::Respect
            && !is_manual
        {
            return Some((Turn::Blocked, format!("the node opts out by {annotation}")));
        }
        let again = self.pauses_until().filter(|_| self.needs_trial)?;
        let undone = self.drain?.status.as_ref()?.progress.undone;
        if undone >= self.deadline().max_undos {
            return Some((
                Turn::Blocked,
                "all attempts were undone; it resumes when the PDB allows an eviction".to_owned(),
            ));
        }
        (again > now).then(|| (Turn::Blocked, format!("an attempt was undone; the next is at {again}")))
    }

    /// The end of the backoff after a rollback.
    pub(super) fn pauses_until(&self) -> Option<Timestamp> {
        let status = self.drain?.status.as_ref()?;
        let (progress, deadline) = (status.progress, self.deadline());
        let is_unblocked = !self.needs_trial
            && status.held.iter().any(|held| held.why == word(Fate::Never))
            && progress.undone <= deadline.max_undos;
        (progress.phase == Phase::Undone && !is_unblocked)
            .then_some(progress.since? + deadline.undo_backoff.duration())
    }

    /// Whether a drain is explicitly requested now, so that windows do not apply. The backoff after a
    /// rollback still does.
    pub(super) fn is_asked_for(&self, now: Timestamp) -> bool {
        let pauses = self.pauses_until().is_some_and(|again| again > now);
        self.by_hand || self.causes.iter().any(|cause| !cause.kind.is_by_policy()) && !pauses
    }

    /// Whether the drain must start now, because the machine is about to be terminated.
    pub(super) fn must_go(&self, now: Timestamp) -> bool {
        self.at_latest().is_some_and(|latest| latest <= now)
    }

    /// The time from which the drain ignores budgets: the machine terminates so soon that waiting would only
    /// deny its pods a graceful shutdown.
    pub(super) fn urgent_at(&self) -> Option<Timestamp> {
        let after = self.deadline().after.duration();
        let times = self.causes.iter().filter_map(|cause| match (cause.kind, cause.gone_at) {
            (CauseKind::Deadline, Some(gone_at)) => {
                Some(gone_at - (after / 4).min(LAST_CALL)).max(cause.at_latest)
            }
            (_, Some(gone_at)) => Some(gone_at.checked_sub(after.max(IMMINENT)).unwrap_or(cause.at)),
            (CauseKind::Interruption, None) => Some(cause.at),
            (_, None) => None,
        });
        times.min()
    }

    pub(super) fn is_urgent(&self, now: Timestamp) -> bool {
        self.urgent_at().is_some_and(|at| at <= now)
    }

    /// Whether any cause is due now.
    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        self.by_hand || self.causes.iter().any(|cause| cause.at <= now)
    }

    /// Whether the node's pods will be removed eventually, regardless of opt-outs and disruption budgets.
    pub(super) fn is_forced(&self, now: Timestamp, may_force: bool) -> bool {
        self.is_involuntary(now) || may_force && self.deadline().late == Late::Force && !self.by_hand
    }

    /// Whether the node's next drain is for a machine that will be terminated anyway.
    fn is_involuntary(&self, now: Timestamp) -> bool {
        let first = self.causes.iter().map(|cause| cause.at).min().filter(|_| !self.by_hand);
        let from = first.map_or(now, |first| first.max(now));
        let ends = |cause: &Cause| cause.gone_at.is_some() || cause.kind == CauseKind::Interruption;
        self.causes.iter().any(|cause| cause.at <= from && ends(cause))
    }

    /// The causes that are due now, in the form that a NodeDrain stores.
    pub(super) fn holding(&self, now: Timestamp) -> Vec<api::Cause> {
        let due = self.causes.iter().filter(|cause| cause.at <= now);
        due.map(|cause| api::Cause {
            kind: cause.kind,
            by: Some(cause.by.clone()),
            reason: Some(cause.reason.chars().take(api::Cause::REASON_MAX).collect()),
            gone_at: cause.gone_at,
        })
        .take(api::Cause::MAX)
        .collect()
    }

    /// The names of the migrations among the due causes.
    pub(super) fn migrations(&self, now: Timestamp) -> impl Iterator<Item = &str> {
        let due =
            self.causes.iter().filter(move |cause| cause.kind == CauseKind::Migration && cause.at <= now);
        due.map(|cause| cause.by.as_str())
    }

    pub(super) fn place(&self, pods: usize, now: Timestamp) -> Place<'_> {
        let by = self.policy.map_or(&[Precedence::Age][..], |policy| &policy.spec.precedence);
        let ranks = by.iter().map(|precedence| match precedence {
            Precedence::Deadline => Rank::Time(self.at_latest().unwrap_or(Timestamp::MAX)),
            Precedence::Age => Rank::Time(self.node.created.unwrap_or(Timestamp::MAX)),
            Precedence::FewestPods => Rank::Pods(pods),
            Precedence::Zone => Rank::Zone(self.node.zone().unwrap_or_default()),
        });
        (
            [!self.is_urgent(now), !self.by_hand, self.needs_trial && !self.must_go(now)],
            ranks.collect(),
            &self.node.name,
        )
    }

    pub(super) fn policy_name(&self) -> Option<&'a str> {
        self.policy.map(name)
    }

    pub(super) fn drain(&self, now: Timestamp) -> Drain {
        let drain = self.policy.map(|policy| policy.spec.drain.clone()).unwrap_or_default();
        if self.is_involuntary(now) { drain.involuntary() } else { drain }
    }

    fn deadline(&self) -> Deadline {
        let own = self.drain.and_then(|drain| drain.spec.deadline);
        own.or(self.policy.map(|policy| policy.spec.deadline)).unwrap_or_default()
    }

    /// The current budget of the node's pool, which has `pool_size` nodes. If several windows are open, the
    /// strictest limit applies.
    pub(super) fn budget(&self, pool_size: u32, now: Timestamp) -> Budget {
        let Some(policy) = self.policy else {
            return Budget::default();
        };
        let budget = policy.spec.budget;
        let Ok(Opening::Open(limits)) = window::at(&policy.spec.windows, now) else {
            return budget;
        };
        limits
            .into_iter()
            .map(|limit| limit.unwrap_or(budget.max_unavailable))
            .min_by_key(|limit| limit.at_least_one(pool_size))
            .map_or(budget, |max_unavailable| Budget { max_unavailable, ..budget })
    }

    pub(super) fn at_latest(&self) -> Option<Timestamp> {
        self.causes.iter().filter_map(|cause| cause.at_latest).min()
    }
}

/// Converts an explicitly requested cause of a drain. Causes from policies and migrations are re-evaluated
/// instead.
fn given(drain: &NodeDrain, cause: &api::Cause, now: Timestamp) -> Option<Cause> {
    let name = drain.metadata.name.clone().unwrap_or_default();
    let by = cause.by.clone().unwrap_or(name);
    (!cause.kind.is_by_policy()).then(|| Cause {
        kind: cause.kind,
        reason: cause.reason.clone().unwrap_or_else(|| format!("is asked for by {by}")),
        by,
        at: now,
        at_latest: cause.is_involuntary().then_some(now),
        gone_at: cause.gone_at.filter(|gone_at| *gone_at > now),
    })
}

fn name(policy: &NodePolicy) -> &str {
    policy.metadata.name.as_deref().unwrap_or_default()
}
