//! Creates, updates and deletes NodeDrains through the API server. It also provides the timeout and error
//! classification for the controller's requests.
//!
//! Each update is conditional on the resource version that it was derived from, and its result is cached
//! before the next decision. A deletion is conditional on the UID.

use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::timeout;

use super::{Controller, Trouble};
use crate::api::{NodeDrain, NodeDrainStatus};
use crate::error::with_sources;
use crate::error_budget::Scope;
use crate::hands::{MANAGER, is_denied};

/// Finalizer that keeps a drain until its node has been restored.
pub(super) const FINALIZER: &str = "ops.keelson.dev/undo";

/// Timeout of a request to the API server. A slow server takes ten seconds for an eviction.
pub(super) const ANSWERS: Duration = Duration::from_secs(30);

pub(super) fn post() -> PostParams {
    PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() }
}

impl Controller {
    /// Awaits a request with a timeout, classifies its error, and updates the error budget.
    pub(super) async fn answer<T>(&self, call: impl Future<Output = kube::Result<T>>) -> Result<T, Trouble> {
        self.start_request(&Scope::ApiServer);
        let answer = match timeout(ANSWERS, call).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(kube::Error::Api(status))) if is_denied(&status) => Err(Trouble::Denied(status.message)),
            Ok(Err(kube::Error::Api(status))) if matches!(status.code, 404 | 409) => Err(Trouble::Stale),
            Ok(Err(error)) => Err(Trouble::Failed(with_sources(&error))),
            Err(_) => Err(Trouble::Failed("the API server does not answer".to_owned())),
        };
        self.heard(&Scope::ApiServer, !matches!(answer, Err(Trouble::Failed(_))));
        answer
    }

    pub(super) fn drains(&self) -> Api<NodeDrain> {
        Api::all(self.client.clone())
    }

    /// Caches the written drain, or after an error records that the outcome is unknown.
    fn written(&self, name: &str, result: Result<NodeDrain, Trouble>) -> Result<NodeDrain, Trouble> {
        match result {
            Ok(drain) => {
                let keys = self.store.put(drain.clone());
                self.wake(keys);
                Ok(drain)
            }
            Err(trouble) => {
                self.uncertain.borrow_mut().insert(name.to_owned());
                Err(trouble)
            }
        }
    }

    /// Reads again the drains whose last write has an unknown outcome.
    pub(super) async fn make_certain(&self) -> Result<(), Trouble> {
        let names: Vec<String> = self.uncertain.borrow().iter().cloned().collect();
        for name in names {
            if let Some(drain) = self.answer(self.drains().get_opt(&name)).await? {
                let keys = self.store.put(drain);
                self.wake(keys);
            }
            self.uncertain.borrow_mut().remove(&name);
        }
        Ok(())
    }

    pub(super) async fn create(&self, drain: &NodeDrain) -> Result<NodeDrain, Trouble> {
        let created = self.answer(self.drains().create(&post(), drain)).await;
        self.written(&drain.name_any(), created)
    }

    pub(super) async fn note(
        &self,
        drain: &NodeDrain,
        status: NodeDrainStatus,
    ) -> Result<NodeDrain, Trouble> {
        let name = drain.name_any();
        let status = status.with_conditions(self.now());
        let new = NodeDrain { status: Some(status.clone()), ..drain.clone() };
        let noted = self.answer(self.drains().replace_status(&name, &post(), &new)).await;
        let noted = self.written(&name, noted)?;
        self.report.moved(drain, &status);
        self.metrics.moved(drain, &status);
        Ok(noted)
    }

    pub(super) async fn patch(&self, drain: &NodeDrain, mut patch: Value) -> Result<NodeDrain, Trouble> {
        let name = drain.name_any();
        patch["metadata"]["resourceVersion"] = drain.resource_version().unwrap_or_default().into();
        let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        let patched = self.answer(self.drains().patch(&name, &params, &Patch::Merge(patch))).await;
        self.written(&name, patched)
    }

    /// Adds or removes the finalizer, which keeps a deleted running drain until it is rolled back.
    pub(super) async fn keep(&self, drain: &NodeDrain, keep: bool) -> Result<NodeDrain, Trouble> {
        let mut finalizers: Vec<&str> = drain.finalizers().iter().map(String::as_str).collect();
        finalizers.retain(|finalizer| *finalizer != FINALIZER);
        if keep {
            finalizers.push(FINALIZER);
        }
        self.patch(drain, json!({ "metadata": { "finalizers": finalizers } })).await
    }

    pub(super) async fn delete(&self, drain: &NodeDrain) -> Result<(), Trouble> {
        let this = Preconditions { uid: drain.uid(), resource_version: None };
        let params = DeleteParams { preconditions: Some(this), ..DeleteParams::default() };
        match self.answer(self.drains().delete(&drain.name_any(), &params)).await {
            // It is gone already.
            Ok(_) | Err(Trouble::Stale) => Ok(()),
            Err(failed) => Err(failed),
        }
    }
}
