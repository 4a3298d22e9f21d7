//! The cluster-wide reconciliation: runs [`steer`](crate::steer), and writes its changes to the API server.

use std::collections::BTreeSet;

use jiff::Timestamp;
use kube::api::ObjectMeta;
use kube::{Api, ResourceExt as _};
use serde_json::json;
use tokio::time::Instant;

use super::attempts::Attempts;
use super::hold::is_urgent;
use super::kinds::Kept;
use super::write::post;
use super::{Controller, Trouble, Work, pause};
use crate::api::{NodeDrain, NodeDrainSpec, NodeMigration, NodePolicy};
use crate::drain::Action;
use crate::error_budget::Scope;
use crate::hands::{carry_out, patch_node};
use crate::plan::{Plan, Turn};
use crate::steer::{Admission, Change, Steering, steer_with};

impl Controller {
    pub(super) async fn all(&self) -> Work {
        if let Some(hold) = self.hold() {
            let Steering { plan, changes, look_again } = self.steer(self.now());
            if !changes.iter().any(|change| is_urgent(change, &plan)) {
                return Ok(Some(hold.min(pause(look_again, plan.at))));
            }
        }
        self.make_certain().await?;
        let now = self.now();
        let failing = self.errors.borrow_mut().all(Instant::now()).into_iter().filter_map(|it| match it {
            (Scope::Provider(name), _, true) => Some(name),
            _ => None,
        });
        // One machine that cannot be terminated says little about its provider.
        let failing = failing.filter(|provider| self.drains_failing_at(provider) > 1).collect();
        self.store.mark(|cluster| cluster.failing_providers = failing);
        let steering = self.steer(now);
        self.metrics.planned(&self.store.cached(), &steering.plan, now);
        self.tell_blocked(&steering.plan);
        let mut trouble = None;
        let mut unconfirmed =
            Some((self.store.cached().policies.clone(), self.store.cached().migrations.clone()));
        let mut changes: Vec<_> = steering
            .changes
            .into_iter()
            .map(|change| (!is_urgent(&change, &steering.plan), change))
            .collect();
        changes.sort_by_key(|(can_wait, _)| *can_wait);
        for (can_wait, change) in changes {
            if let Some(hold) = self.hold().filter(|_| can_wait) {
                return Ok(Some(hold.min(pause(steering.look_again, now))));
            }
            if can_wait
                && matches!(change, Change::Admit(_))
                && let Some((policies, migrations)) = unconfirmed.take()
            {
                self.confirm(&policies).await?;
                self.confirm(&migrations).await?;
            }
            match self.write(change).await {
                Ok(()) => {}
                Err(Trouble::Failed(reason)) => return Err(Trouble::Failed(reason)),
                // Changes that do not depend on the failed one can still be written.
                Err(one) => trouble = Some(one),
            }
        }
        if let Some(trouble) = trouble {
            return Err(trouble);
        }
        Ok(Some(pause(steering.look_again, now)))
    }

    pub(super) fn steer(&self, now: Timestamp) -> Steering {
        steer_with(&self.store.cached(), self.limits, &self.unconfigured(), &self.unsupported_nodes(), now)
    }

    /// Providers that policies name and the configuration lacks.
    fn unconfigured(&self) -> BTreeSet<String> {
        let cluster = self.store.cached();
        let named = cluster.policies.iter().filter_map(|policy| policy.spec.provider.clone());
        named.filter(|provider| self.lacks_provider(provider)).collect()
    }

    pub(super) fn lacks_provider(&self, provider: &str) -> bool {
        self.provider_names.as_ref().is_some_and(|names| !names.contains(provider))
    }

    fn drains_failing_at(&self, provider: &str) -> usize {
        let (cluster, attempts) = (self.store.cached(), self.attempts.borrow());
        let failing = cluster.drains.iter().filter(|drain| {
            drain.status.as_ref().is_some_and(|status| status.provider.as_deref() == Some(provider))
                && attempts.get(&drain.name_any()).is_some_and(Attempts::has_provider_error)
        });
        failing.count()
    }

    /// Reports the pods that keep drains from starting, once per node and pod.
    fn tell_blocked(&self, plan: &Plan) {
        let cluster = self.store.cached();
        let mut blocking = BTreeSet::new();
        for planned in plan.nodes.iter().filter(|node| node.turn == Turn::Blocked) {
            let node = cluster.node(&planned.node).expect("it was planned");
            for pod in planned.pods.iter().filter(|pod| pod.fate.bars_node()) {
                let is_new = !self.blocking.borrow().contains(&(node.uid.clone(), pod.pod.clone()));
                if blocking.insert((node.uid.clone(), pod.pod.clone())) && is_new {
                    self.report.blocked(node, pod);
                }
            }
        }
        *self.blocking.borrow_mut() = blocking;
    }

    async fn write(&self, change: Change) -> Result<(), Trouble> {
        match change {
            Change::Admit(admission) => self.admit(*admission).await,
            Change::AddCauses { drain, causes } => {
                self.patch(&self.known(&drain)?, json!({ "spec": { "causes": causes } })).await.map(drop)
            }
            Change::Note { drain, status } => self.note(&self.known(&drain)?, *status).await.map(drop),
            Change::Unlock { node, lock } => {
                Trouble::of(carry_out(&self.client, &self.known(&node)?, &Action::Unlock(lock)).await)
            }
            Change::Delete { drain } => self.delete(&self.known(&drain)?).await,
            Change::Annotate { node, annotations } => {
                let node = self.known(&node)?;
                let annotations: serde_json::Map<String, serde_json::Value> = annotations
                    .into_iter()
                    .map(|(key, value)| (key.to_owned(), json!((!value.is_empty()).then_some(value))))
                    .collect();
                let patch = json!({ "metadata": { "annotations": annotations } });
                self.answer(patch_node(&self.client, &node, patch)).await
            }
            Change::Policy { name, status } => {
                let mut policy: NodePolicy = self.known(&name)?;
                let new = status.conditions.clone();
                let old = policy.status.replace(status).unwrap_or_default().conditions;
                let api = Api::<NodePolicy>::all(self.client.clone());
                self.store.put(self.answer(api.replace_status(&name, &post(), &policy)).await?);
                self.report.conditions(&policy, &old, &new);
                Ok(())
            }
            Change::Migration { name, status } => {
                let mut migration: NodeMigration = self.known(&name)?;
                let new = status.conditions.clone();
                let old = migration.status.replace(status).unwrap_or_default().conditions;
                let api = Api::<NodeMigration>::all(self.client.clone());
                self.store.put(self.answer(api.replace_status(&name, &post(), &migration)).await?);
                self.report.conditions(&migration, &old, &new);
                Ok(())
            }
        }
    }

    /// The cached object of a kind without namespaces.
    fn known<T: Kept>(&self, name: &str) -> Result<T, Trouble> {
        self.store.get(name).ok_or(Trouble::Stale)
    }

    /// Admits a node's drain. The NodeDrain may already exist, created by a replica that then crashed.
    async fn admit(&self, admission: Admission) -> Result<(), Trouble> {
        let Admission { drain: name, exists, node, causes, status } = admission;
        let drain = if exists {
            self.known(&name)?
        } else {
            let spec = NodeDrainSpec {
                node,
                uid: status.machine.as_ref().map(|machine| machine.uid.clone()),
                causes,
                deadline: None,
                keep_machine: false,
            };
            let metadata = ObjectMeta { name: Some(name), ..ObjectMeta::default() };
            self.create(&NodeDrain { metadata, spec, status: None }).await?
        };
        self.note(&drain, status).await.map(drop)
    }
}
