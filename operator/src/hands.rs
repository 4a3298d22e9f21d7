//! Executes a drain's actions through the API server. Apart from the `annotate` provider, no other module
//! modifies nodes or pods.
//!
//! Each write has a precondition: the node's resource version, or the pod's UID. So a late or duplicate write
//! is harmless. A rejection is returned as an outcome, not as an error, since the drain's driver reads the
//! cluster again anyway.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{self as core, Pod, Taint};
use k8s_openapi::api::policy::v1::Eviction;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{DeleteOptions, ObjectMeta, Preconditions};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::core::Status;
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::api::{EXPIRES_AT, SINCE};
use crate::cluster::{EXCLUDE_FROM_LOAD_BALANCERS, EXCLUDED_BY_US, Node, Notice, STALE_NOTICES};
use crate::drain::{Action, LOCK, Lock, PodId, TAINT};
use crate::error::with_sources;

/// The operator's field manager name in `metadata.managedFields`.
pub const MANAGER: &str = "keelson-operator";

/// The outcome of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The write was accepted. A pod is now terminating.
    Accepted,
    /// The target no longer exists, or another object has its name.
    Gone,
    /// Rejected for now, with the API server's message: by a disruption budget or an admission webhook, or
    /// because the node has changed.
    Refused(String),
    /// Not allowed, by an admission webhook or the operator's role. The API server itself is healthy.
    Denied(String),
    /// The API server failed, or the response was lost. The write may have been applied.
    Failed(String),
}

/// Executes one action. `node` is the state on which the action was decided.
pub async fn carry_out(client: &Client, node: &Node, action: &Action) -> Answer {
    let result = match action {
        Action::Lock(lock) => patch_node(client, node, locked(node, lock)).await,
        Action::Unlock(lock) => patch_node(client, node, unlocked(node, lock)).await,
        Action::Remove => remove(client, node).await,
        Action::Evict(pod) => evict(client, pod).await,
        Action::Delete(pod, grace) => delete(client, pod, *grace).await,
    };
    let pod = match action {
        Action::Evict(pod) | Action::Delete(pod, _) => Some(pod),
        Action::Lock(_) | Action::Unlock(_) | Action::Remove => None,
    };
    match result {
        Ok(()) => Answer::Accepted,
        Err(kube::Error::Api(status)) => match status.code {
            // "Try again later", whether from a disruption budget, a webhook or flow control.
            429 if pod.is_some() => Answer::Refused(words(&status)),
            _ if is_by_budget(&status) => Answer::Refused(words(&status)),
            _ if is_denied(&status) => Answer::Denied(words(&status)),
            404 => Answer::Gone,
            // Another pod has the same name. Only the message, which quotes the UID of the failed
            // precondition, distinguishes that from a concurrent update.
            409 if pod.is_some_and(|pod| status.message.contains(&pod.uid)) => Answer::Gone,
            409 => Answer::Refused(words(&status)),
            _ => Answer::Failed(words(&status)),
        },
        Err(error) => Answer::Failed(with_sources(&error)),
    }
}

/// Whether a disruption budget rejected the request, as opposed to an overloaded or broken server. With two
/// budgets the status is 500. An eviction also updates the budget, and passes on that update's 409 or 404.
fn is_by_budget(status: &Status) -> bool {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    causes.into_iter().any(|cause| cause.reason == "DisruptionBudget")
        || status.details.as_ref().is_some_and(|details| details.kind == "poddisruptionbudgets")
        || status.message.contains("more than one PodDisruptionBudget")
}

/// Whether the API server is healthy, but does not allow this request. Other writes may succeed.
pub(crate) fn is_denied(status: &Status) -> bool {
    // A webhook chooses its own status code, and one that is down shows as 500.
    let is_by_webhook =
        ["admission webhook", "failed calling webhook"].iter().any(|text| status.message.contains(text));
    is_by_webhook || matches!(status.code, 400 | 403 | 422)
}

/// The status message followed by its causes. Only the causes name the disruption budget that rejected the
/// request.
fn words(status: &Status) -> String {
    let causes =
        status.details.iter().flat_map(|details| &details.causes).map(|cause| cause.message.as_str());
    let words: Vec<&str> = std::iter::once(status.message.as_str()).chain(causes).collect();
    words.join(" ")
}

/// Patches a node, if it is unchanged since it was read.
pub(crate) async fn patch_node(client: &Client, node: &Node, mut patch: Value) -> kube::Result<()> {
    patch["metadata"]["resourceVersion"] = node.resource_version.as_str().into();
    let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    Api::<core::Node>::all(client.clone()).patch(&node.name, &params, &Patch::Merge(patch)).await.map(drop)
}

/// The patch that locks a node. A merge patch replaces a whole list, so it includes the other taints too.
fn locked(node: &Node, lock: &Lock) -> Value {
    let mut taints = others_taints(node);
    taints.push(Taint { key: TAINT.to_owned(), effect: "NoSchedule".to_owned(), ..Taint::default() });
    let lock = serde_json::to_string(lock).expect("plain data");
    json!({
        "metadata": { "annotations": { LOCK: lock } },
        "spec": { "unschedulable": true, "taints": taints },
    })
}

/// The patch that unlocks a node. After a restart it also clears the marks of the previous boot.
fn unlocked(node: &Node, lock: &Lock) -> Value {
    let mut taints = others_taints(node);
    let mut patch = json!({ "metadata": { "annotations": { LOCK: null } } });
    // Another tool's cordon is not written back: that tool may have lifted it since.
    if !lock.was_cordoned {
        patch["spec"]["unschedulable"] = Value::Null;
    }
    if node.excluded_at().is_some() {
        patch["metadata"]["labels"][EXCLUDE_FROM_LOAD_BALANCERS] = Value::Null;
    }
    if lock.boot != node.boot_id {
        let (ours, theirs): (Vec<Notice>, Vec<Notice>) = node.notice_taints().partition(Notice::is_ours);
        taints.retain(|taint| ours.iter().all(|notice| notice.taint != taint.key));
        let stale: Vec<&str> = theirs.iter().map(|notice| notice.taint).collect();
        let annotations = &mut patch["metadata"]["annotations"];
        annotations[STALE_NOTICES] = json!((!stale.is_empty()).then(|| stale.join(",")));
        annotations[SINCE] = node.stamp(lock.since).into();
        annotations[EXPIRES_AT] = Value::Null;
    }
    patch["spec"]["taints"] = json!(taints);
    patch
}

/// Takes the node out of external load balancers until it is unlocked.
pub(crate) async fn exclude_from_load_balancers(
    client: &Client,
    node: &Node,
    now: Timestamp,
) -> kube::Result<()> {
    let value = format!("{EXCLUDED_BY_US}{}", now.as_second());
    patch_node(client, node, json!({ "metadata": { "labels": { EXCLUDE_FROM_LOAD_BALANCERS: value } } }))
        .await
}

fn others_taints(node: &Node) -> Vec<Taint> {
    node.taints.iter().filter(|taint| taint.key != TAINT).cloned().collect()
}

async fn remove(client: &Client, node: &Node) -> kube::Result<()> {
    let as_read = kube::api::Preconditions {
        uid: Some(node.uid.clone()),
        resource_version: Some(node.resource_version.clone()),
    };
    let params = DeleteParams { preconditions: Some(as_read), ..DeleteParams::default() };
    Api::<core::Node>::all(client.clone()).delete(&node.name, &params).await.map(drop)
}

/// Evicts a pod, with its UID as a precondition. The body is built here, since `kube`'s own call misspells
/// the field that carries the precondition.
async fn evict(client: &Client, pod: &PodId) -> kube::Result<()> {
    let eviction = Eviction {
        metadata: ObjectMeta {
            name: Some(pod.name.clone()),
            namespace: Some(pod.namespace.clone()),
            ..ObjectMeta::default()
        },
        delete_options: Some(DeleteOptions {
            preconditions: Some(Preconditions { uid: Some(pod.uid.clone()), resource_version: None }),
            ..DeleteOptions::default()
        }),
    };
    let api = Api::<Pod>::namespaced(client.clone(), &pod.namespace);
    let answer: kube::Result<Status> =
        api.create_subresource("eviction", &pod.name, &PostParams::default(), &eviction).await;
    answer.map(drop)
}

async fn delete(client: &Client, pod: &PodId, grace: u32) -> kube::Result<()> {
    let params = DeleteParams {
        grace_period_seconds: Some(grace),
        preconditions: Some(kube::api::Preconditions { uid: Some(pod.uid.clone()), resource_version: None }),
        ..DeleteParams::default()
    };
    Api::<Pod>::namespaced(client.clone(), &pod.namespace).delete(&pod.name, &params).await.map(drop)
}
