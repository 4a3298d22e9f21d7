//! Sends termination requests to providers and handles their responses. Also finds the nodes that their
//! provider cannot terminate.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::attempts::PROVIDER_ERROR;
use super::{Controller, Work};
use crate::api::{
    Condition, NodeDrain, NodeDrainStatus, NodePolicy, Phase, Progress, TERMINATION_REJECTED, WAITING,
};
use crate::cluster::Node;
use crate::drain::{Order, after_termination};
use crate::error_budget::Scope;
use crate::provider::{Failure, Request};

impl Controller {
    /// The nodes that their policy's provider could never terminate, with the reason.
    pub(super) fn unsupported_nodes(&self) -> BTreeMap<String, String> {
        let cluster = self.store.cached();
        let unsupported = cluster.nodes.iter().filter_map(|node| {
            let provider = NodePolicy::governing(&cluster.policies, &node.labels)?.spec.provider.as_ref()?;
            let reason = self.providers.check(provider, node.provider_id.as_deref().unwrap_or_default()).err()?;
            let reason = format!("provider {provider} cannot terminate it: {reason}; exclude it from the policy, or name another provider");
            Some((node.name.clone(), reason))
        });
        unsupported.collect()
    }

    /// Sends one termination request to the provider. If it fails, returns the delay until the next
    /// reconciliation.
    pub(super) async fn turn_off(
        &self,
        drain: &NodeDrain,
        order: &Order,
        provider: &str,
        node: Option<&Node>,
    ) -> Work {
        let Some(target) = self.target(drain, node).await? else { return Ok(None) };
        let scope = Scope::Provider(provider.to_owned());
        let is_voluntary = !drain.is_involuntary();
        // Errors about other machines do not delay this one.
        if self.remember(drain, |attempts| attempts.has_provider_error())
            && is_voluntary
            && let Some(pause) = self.errors.borrow_mut().pause(&scope, Instant::now())
        {
            return Ok(Some(pause));
        }
        let status = drain.status.clone().unwrap_or_default();
        let request = Request {
            replace: order.is_replaced,
            ..Request::terminate(drain, &target.key, target.since, node.is_some())
        };
        self.start_request(&scope);
        let result = self.providers.terminate(provider, &request, self.now()).await;
        self.heard(&scope, !matches!(result, Err(Failure::Transient(_))));
        let outcome = match result {
            Ok(outcome) => outcome,
            Err(Failure::Rejected(reason)) if is_voluntary && node.is_some() => {
                return self
                    .undo(drain, format!("provider {provider} rejected the termination: {reason}"))
                    .await;
            }
            Err(Failure::Rejected(reason) | Failure::Transient(reason)) => {
                let message =
                    format!("provider {provider} failed to terminate {}: {reason}", drain.spec.node);
                return Ok(self.fail(drain, PROVIDER_ERROR, &message));
            }
        };
        self.remember(drain, |attempts| attempts.failure = None);
        if let Some(warning) = outcome.warning
            && !self.remember(drain, |attempts| std::mem::replace(&mut attempts.has_warned, true))
        {
            self.report.provider_warning(drain, &warning);
        }
        if outcome.is_gone {
            let progress = after_termination(status.progress, self.now());
            self.note(drain, NodeDrainStatus { progress, message: None, ..status }).await?;
        }
        Ok(None)
    }

    /// Rolls back a drain whose termination the provider rejected, so that its node stops counting against
    /// the budget.
    async fn undo(&self, drain: &NodeDrain, message: String) -> Work {
        let (mut status, now) = (drain.status.clone().unwrap_or_default(), self.now());
        Condition::set(
            &mut status.conditions,
            TERMINATION_REJECTED,
            true,
            PROVIDER_ERROR,
            Some(&message),
            now,
        );
        Condition::set(&mut status.conditions, WAITING, false, "None", None, now);
        // Without `moved_at` the node no longer counts as drained.
        let progress = Progress { moved_at: None, ..status.progress.to(Phase::Undoing, now) };
        self.note(drain, NodeDrainStatus { progress, provider: None, message: Some(message), ..status })
            .await?;
        self.remember(drain, |attempts| attempts.failure = None);
        Ok(None)
    }
}
