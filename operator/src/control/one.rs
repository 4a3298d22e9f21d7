//! Reconciles one NodeDrain: computes its next step, executes the actions on its pods and node, and updates
//! its status.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1 as core;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use tokio::time::{Instant, timeout};

use super::attempts::Attempts;
use super::store::Listed;
use super::write::{ANSWERS, FINALIZER};
use super::{Controller, Trouble, Work, until};
use crate::api::{NodeDrain, NodeDrainStatus, Phase, Verdict};
use crate::cluster::{EXCLUDE_FROM_LOAD_BALANCERS, Node, Pod, Volume};
use crate::drain::{Action, MachineEnds, Order, Refusals, Step, step_after};
use crate::error_budget::Scope;
use crate::hands::{Answer, carry_out, exclude_from_load_balancers};
use crate::steer::{Stepped, Wait, order};

/// Maximum number of concurrent eviction and deletion requests per drain.
const IN_FLIGHT: usize = 16;

/// A draining node is excluded from load balancers this long before the provider terminates its machine, even
/// if it still has pods.
const ENDS_SOON: SignedDuration = SignedDuration::from_secs(120);

/// A drain's current state and its next step.
struct Evaluation {
    drain: NodeDrain,
    order: Order,
    step: Step,
    status: NodeDrainStatus,
    node: Option<Node>,
    /// The earliest time for the next request about the node or its machine.
    not_before: Option<Timestamp>,
}

/// Whether a drain in this phase has no pods left on its node.
fn is_empty(phase: Phase) -> bool {
    matches!(phase, Phase::Detaching | Phase::Drained | Phase::Terminating)
}

impl Controller {
    pub(super) async fn one(&self, name: &str) -> Work {
        let now = self.now();
        let Some(mut evaluation) = self.evaluate(name, now) else {
            return Ok(None);
        };
        let was = evaluation.drain.phase();
        if evaluation.step.progress.phase != was && is_empty(evaluation.step.progress.phase) {
            // The cache may lag, and any pod or local volume still on the node would be lost with its machine.
            self.read_pods(&evaluation.order.node).await?;
            if evaluation.order.drain.local_volumes == Verdict::Block {
                self.read_volumes().await?;
            }
            match self.evaluate(name, now) {
                Some(again) => evaluation = again,
                None => return Ok(None),
            }
        }
        let Evaluation { drain, order, step, status, node, not_before } = evaluation;
        let is_kept = drain.finalizers().iter().any(|finalizer| finalizer == FINALIZER);
        let runs = step.progress.phase.is_running();
        let is_deleted = drain.metadata.deletion_timestamp.is_some();
        let drain = if runs && !is_kept && !is_deleted { self.keep(&drain, true).await? } else { drain };
        let drain =
            if drain.status.as_ref() == Some(&status) { drain } else { self.note(&drain, status).await? };
        if !runs {
            self.attempts.borrow_mut().remove(name);
            if is_kept {
                self.keep(&drain, false).await?;
            }
            return Ok(until(step.look_again, now));
        }
        let mut again = step.look_again;
        if let Some(node) = &node
            && self.act_on_pods(&drain, node, &step).await
        {
            // The refusal is to be reported, and other pods may take its slot.
            again = Some(now);
        }
        if let Some(not_before) = not_before {
            return Ok(until(Some(again.map_or(not_before, |again| again.min(not_before))), now));
        }
        if let Some(node) = &node {
            match self.act_on_node(&drain, node, &order, &step).await {
                Ok(()) => self.remember(&drain, |attempts| {
                    if !attempts.has_provider_error() {
                        attempts.failure = None;
                    }
                }),
                Err(Trouble::Stale) => return Err(Trouble::Stale),
                Err(Trouble::Denied(reason) | Trouble::Failed(reason)) => {
                    return Ok(self.fail(
                        &drain,
                        "RequestFailed",
                        &format!("cannot update node {}: {reason}", node.name),
                    ));
                }
            }
        }
        if let MachineEnds::ByProvider(provider) = &order.machine_ends
            && step.turn_off
            && node.as_ref().is_none_or(|node| deregistered_at(node, &order).is_some())
            && let Some(pause) = self.turn_off(&drain, &order, provider, node.as_ref()).await?
        {
            return Ok(Some(pause));
        }
        Ok(until(again, now))
    }

    /// Reads a drain's state from the cache, and computes its next step.
    fn evaluate(&self, name: &str, now: Timestamp) -> Option<Evaluation> {
        let cluster = self.store.cached();
        let Some(drain) = cluster.drains.iter().find(|drain| drain.name_any() == name) else {
            self.attempts.borrow_mut().remove(name);
            return None;
        };
        let lacks = |order: &Order| match &order.machine_ends {
            MachineEnds::ByProvider(provider) if self.lacks_provider(provider) => Some(provider.clone()),
            _ => None,
        };
        let mut order = order(drain, &cluster, self.limits, now);
        if lacks(&order).is_some()
            || self.attempts.borrow().get(name).is_some_and(Attempts::has_provider_error)
        {
            // The provider in the status may have been renamed since, or be the wrong one: the policy has the
            // current name.
            let status = drain.status.clone().map(|status| NodeDrainStatus { provider: None, ..status });
            let current = self::order(&NodeDrain { status, ..drain.clone() }, &cluster, self.limits, now);
            if current.machine_ends != MachineEnds::ByHand {
                order = current;
            }
        }
        let lacking = lacks(&order);
        if lacking.is_some() {
            order.machine_ends = MachineEnds::ByHand;
        }
        let progress = drain.progress();
        let (attempts, none) = (self.attempts.borrow(), Refusals::default());
        let attempts = attempts.get(name);
        let step = step_after(&order, progress, &cluster, attempts.map_or(&none, |it| &it.refusals), now);
        let node = cluster.node(&order.node).cloned();
        let phase = step.progress.phase;
        let failure = attempts.and_then(|it| it.failure.as_ref()).filter(|failure| failure.phase == phase);
        let deregistered_at = node
            .as_ref()
            .and_then(|node| deregistered_at(node, &order))
            .filter(|at| step.turn_off && *at > now);
        let obstacle = match (lacking, failure, deregistered_at) {
            (Some(provider), ..) if matches!(phase, Phase::Drained | Phase::Terminating) => {
                Some(Wait::provider_not_configured(&provider))
            }
            (_, Some(failure), _) => Some(failure.wait.clone()),
            (.., Some(at)) => Some(Wait::new(
                "LoadBalancers",
                format!("waits until {at} for load balancers to drop the node"),
            )),
            _ => None,
        };
        let not_before = failure.map(|failure| failure.retry_at).filter(|at| *at > now).or(deregistered_at);
        let status =
            Stepped { drain, order: &order, step: &step, cluster: &cluster, limits: self.limits, obstacle }
                .status(now);
        Some(Evaluation { drain: drain.clone(), order, step, status, node, not_before })
    }

    async fn read_pods(&self, node: &str) -> Result<(), Trouble> {
        let on_node = ListParams::default().fields(&format!("spec.nodeName={node}"));
        let api = Api::<core::Pod>::all(self.client.clone());
        let known = self.store.newest::<Pod>();
        let pods = self.answer(api.list(&on_node)).await?;
        let objects = pods.items.into_iter().map(Pod::from).collect();
        let version = pods.metadata.resource_version.unwrap_or_default();
        self.store.extend(Listed { objects, version }, known);
        Ok(())
    }

    /// Lists all PersistentVolumes, since they cannot be selected by node.
    async fn read_volumes(&self) -> Result<(), Trouble> {
        let known = self.store.newest::<Volume>();
        let listed = self.list::<Volume>().await?;
        self.store.extend(listed, known);
        Ok(())
    }

    /// Requests evictions and deletions. Returns whether any was refused.
    ///
    /// Failures are charged to no error budget: webhooks and PDBs make them specific to a pod.
    async fn act_on_pods(&self, drain: &NodeDrain, node: &Node, step: &Step) -> bool {
        let requests = step.actions.iter().filter_map(|action| match action {
            Action::Evict(id) => Some((action, id, None)),
            Action::Delete(id, grace) => Some((action, id, Some(*grace))),
            Action::Lock(_) | Action::Unlock(_) | Action::Remove => None,
        });
        let answers = stream::iter(requests).map(|(action, id, grace)| async move {
            let answer = self.request(drain, node, action).await;
            let now = self.now();
            match answer {
                Answer::Accepted => {
                    // Mark the pod as terminating, or it would be evicted again until the watch reports that.
                    self.store.mark(|cluster| {
                        if let Some(pod) = cluster.pods.iter_mut().find(|pod| pod.uid == id.uid) {
                            let gone_by =
                                now + SignedDuration::from_secs(i64::from(grace.unwrap_or(pod.grace)));
                            pod.gone_by = Some(pod.gone_by.map_or(gone_by, |known| known.min(gone_by)));
                        }
                    });
                    false
                }
                Answer::Gone => false,
                Answer::Refused(message) | Answer::Denied(message) | Answer::Failed(message) => {
                    self.remember(drain, |attempts| attempts.refusals.record(action, &message, now));
                    true
                }
            }
        });
        answers.buffer_unordered(IN_FLIGHT).collect::<Vec<bool>>().await.contains(&true)
    }

    /// Locks, unlocks or deletes the node, or else excludes it from load balancers if that is due.
    async fn act_on_node(
        &self,
        drain: &NodeDrain,
        node: &Node,
        order: &Order,
        step: &Step,
    ) -> Result<(), Trouble> {
        let Some(action) =
            step.actions.iter().find(|action| !matches!(action, Action::Evict(_) | Action::Delete(..)))
        else {
            // Not at the lock already: with `externalTrafficPolicy: Local` that would cut off pods that still
            // serve.
            let (phase, now) = (step.progress.phase, self.now());
            let ends_soon = phase == Phase::Draining
                && order.gone_at.is_some_and(|at| at.duration_since(now) <= ENDS_SOON);
            if (is_empty(phase) || ends_soon) && !node.labels.contains_key(EXCLUDE_FROM_LOAD_BALANCERS) {
                return self.answer(exclude_from_load_balancers(&self.client, node, now)).await;
            }
            return Ok(());
        };
        self.start_request(&Scope::ApiServer);
        let answer = self.request(drain, node, action).await;
        self.heard(&Scope::ApiServer, !matches!(answer, Answer::Failed(_)));
        Trouble::of(answer)
    }

    async fn request(&self, drain: &NodeDrain, node: &Node, action: &Action) -> Answer {
        let answer = timeout(ANSWERS, carry_out(&self.client, node, action)).await;
        let answer = answer.unwrap_or_else(|_| Answer::Failed("the API server does not answer".to_owned()));
        self.worked_at.set(Instant::now());
        self.report.acted(drain, action, &answer);
        self.metrics.acted(action, &answer);
        answer
    }

    pub(super) fn remember<T>(&self, drain: &NodeDrain, change: impl FnOnce(&mut Attempts) -> T) -> T {
        change(self.attempts.borrow_mut().entry(drain.name_any()).or_default())
    }

    /// Records a failure, and requeues the drain at once so that its status shows it.
    pub(super) fn fail(&self, drain: &NodeDrain, reason: &'static str, message: &str) -> Option<Duration> {
        self.report.warn("will be tried again", message);
        self.remember(drain, |attempts| attempts.fail(drain, reason, message, self.now()));
        Some(Duration::ZERO)
    }
}

/// When the node's `loadBalancerDelay` ends; `None` if it has not been excluded from load balancers yet.
fn deregistered_at(node: &Node, order: &Order) -> Option<Timestamp> {
    node.labels.get(EXCLUDE_FROM_LOAD_BALANCERS)?;
    let delayed =
        node.excluded_at().and_then(|at| at.checked_add(order.drain.load_balancer_delay.duration()).ok());
    Some(delayed.unwrap_or(Timestamp::MIN))
}
