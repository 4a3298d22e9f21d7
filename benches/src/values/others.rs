//! Replica sets, events, and a custom resource in JSON.

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

use super::Draft;
use super::message::{Message, Object, Part};
use super::words::{address, any, hex, host, suffix, uid, version, words};

const CONTROLLER: &str = "kube-controller-manager";

/// A release of a workload. Updates scale it.
pub(super) fn replica_set(Draft { workload, version, created, mut fixed, mut fresh }: Draft) -> Vec<u8> {
    let (hash, id) = (suffix(&mut fixed, 10), uid(&mut fixed));
    let (replicas, updated): (u64, _) = (fresh.random_range(1..40), created + 47 * u64::from(version));

    let mut metadata = Message::default();
    metadata.number(7, "", u64::from(version) + 1).append(&workload.labels).group("", |annotations| {
        annotations.pair(12, "deployment.kubernetes.io/desired-replicas", &replicas.to_string());
        annotations.pair(12, "deployment.kubernetes.io/max-replicas", &(replicas * 5 / 4 + 1).to_string());
        annotations.pair(12, "deployment.kubernetes.io/revision", &fixed.random_range(1..300).to_string());
        annotations.pair(12, "kubernetes.io/change-cause", &format!("deploy {}", hex(&mut fixed, 40)));
    });
    metadata.owner(("apps/v1", "Deployment"), &workload.name, &uid(&mut fixed));

    let mut spec = Message::default();
    spec.nested(2, "spec", |spec| {
        spec.number(1, "replicas", replicas).nested(2, "selector", |selector| {
            selector
                .group("", |it| _ = it.pair(1, "app", &workload.name).pair(1, "pod-template-hash", &hash));
        });
        spec.nested(3, "template", |template| {
            template
                .nested(1, "metadata", |it| _ = it.empty(&[1, 2, 3, 4, 5, 6, 8]).append(&workload.labels));
            template.nested(2, "spec", |pod| {
                pod.group("volumes", |volumes| _ = volumes.append(&workload.volumes));
                pod.group("containers", |containers| {
                    for container in &workload.containers {
                        containers.keyed(2, ("name", &container.name), |it| _ = it.append(&container.spec));
                    }
                });
                pod.append(&workload.settings);
            });
        });
    });

    let mut status = Message::default();
    status.nested(3, "status", |status| {
        let ready = fresh.random_range(0..=replicas);
        status.number(1, "replicas", replicas).number(2, "fullyLabeledReplicas", replicas);
        status.number(3, "observedGeneration", u64::from(version) + 1);
        if ready > 0 {
            status.number(4, "readyReplicas", ready).number(5, "availableReplicas", ready);
        }
    });

    let parts = &[spec, status].map(|fields| Part { manager: CONTROLLER, updated, fields });
    let (name, namespace) = (&format!("{}-{hash}", workload.name), &workload.namespace);
    Object { kind: ("apps/v1", "ReplicaSet"), name, namespace, uid: &id, created, metadata, parts }.encode()
}

/// An event about a pod or its owner. Updates count it again.
pub(super) fn event(Draft { workload, version, created, mut fixed, .. }: Draft) -> Vec<u8> {
    let random = &mut fixed;
    let (pod, node) = (format!("{}-{}", workload.replica_set, suffix(random, 5)), host(&address(random)));
    let container = &workload.containers[random.random_range(0..workload.containers.len())];
    let (namespace, updated) = (&workload.namespace, created + 31 * u64::from(version));
    let (source, reason, message) = match random.random_range(0..15) {
        0 => ("default-scheduler", "Scheduled", format!("Successfully assigned {namespace}/{pod} to {node}")),
        1 => ("replicaset-controller", "SuccessfulCreate", format!("Created pod: {pod}")),
        2 => {
            let (image, seconds, bytes) =
                (&container.image, random.random_range(0.1..30.0), container.image_bytes);
            let message =
                format!("Successfully pulled image \"{image}\" in {seconds:.3}s. Image size: {bytes} bytes.");
            ("kubelet", "Pulled", message)
        }
        3 => ("kubelet", "Created", format!("Created container: {}", container.name)),
        4 => ("kubelet", "Started", format!("Started container {}", container.name)),
        5 => ("kubelet", "Killing", format!("Stopping container {}", container.name)),
        6 | 7 => ("replicaset-controller", "SuccessfulDelete", format!("Deleted pod: {pod}")),
        8..=13 => {
            let (from, to) = (random.random_range(0..20), random.random_range(20..40));
            let message =
                format!("Scaled up replica set {}-{} from {from} to {to}", workload.name, suffix(random, 10));
            ("deployment-controller", "ScalingReplicaSet", message)
        }
        _ => {
            let message =
                format!("Readiness probe failed: dial tcp {}: connect: connection refused", address(random));
            ("kubelet", "Unhealthy", message)
        }
    };
    let (manager, api, kind, about) = match source {
        "replicaset-controller" => (CONTROLLER, "apps/v1", "ReplicaSet", &workload.replica_set),
        "deployment-controller" => (CONTROLLER, "apps/v1", "Deployment", &workload.name),
        _ => (source, "v1", "Pod", &pod),
    };
    let (node, path) = match source {
        "kubelet" => (node, format!("spec.containers{{{}}}", container.name)),
        _ => Default::default(),
    };

    let mut fields = Message::default();
    fields.nested(2, "involvedObject", |it| {
        it.text(1, "", kind)
            .text(2, "", namespace)
            .text(3, "", about)
            .text(4, "", &uid(random))
            .text(5, "", api);
        it.text(6, "", &random.random_range(1_000_000..90_000_000).to_string());
        it.text(7, "", &path);
    });
    fields.text(3, "reason", reason).text(4, "message", &message);
    fields.nested(5, "source", |it| _ = it.text(1, "component", source).text(2, "host", &node));
    fields.time(6, "firstTimestamp", created).time(7, "lastTimestamp", updated);
    fields.number(8, "count", u64::from(version) + 1).text(9, "type", "Normal").empty(&[10, 12]);
    fields.text(14, "reportingComponent", source).text(15, "reportingInstance", &node);

    let (name, parts) = (&format!("{about}.1{}", hex(random, 15)), &[Part { manager, updated, fields }]);
    let metadata = Message::default();
    Object { kind: ("v1", "Event"), name, namespace, uid: &uid(random), created, metadata, parts }.encode()
}

/// The custom resource that deploys a workload. Each update adds a deployment to its history.
pub(super) fn application(
    Draft { workload, version: updates, created, mut fixed, mut fresh }: Draft,
) -> Vec<u8> {
    let (name, namespace) = (format!("{}-{}", workload.name, words(&mut fixed, 1, "")), &workload.namespace);
    let at = |update: u32| timestamp(created + 613 * u64::from(update));
    let source = json!({
        "repoURL": format!("https://git.example.com/{namespace}/{}.git", words(&mut fixed, 2, "-")),
        "path": format!("charts/{name}"),
        "targetRevision": any(&mut fixed, &["main", "HEAD", "release"]),
    });
    let destination = json!({"namespace": namespace, "server": "https://kubernetes.default.svc"});
    let spec = json!({"project": namespace, "source": source, "destination": destination});

    let kinds = ["Deployment", "Service", "ConfigMap", "Secret", "ServiceAccount", "Ingress", "Role"];
    let resources: Vec<Value> = kinds[..fixed.random_range(2..=kinds.len())]
        .iter()
        .map(|kind| json!({"kind": kind, "name": words(&mut fixed, 3, "-"), "namespace": namespace, "status": "Synced", "version": "v1"}))
        .collect();
    let commits: u64 = fixed.random();
    let commit = |update: u32| hex(&mut SmallRng::seed_from_u64(commits ^ u64::from(update)), 40);
    let history: Vec<Value> = (updates..updates + fixed.random_range(1..6))
        .map(|update| json!({"id": update, "deployedAt": at(update), "revision": commit(update), "source": source}))
        .collect();
    let mut release = |image: &str| {
        let repository = image.split(':').next().unwrap_or_default();
        format!("{repository}:{}@sha256:{}", version(&mut fresh), hex(&mut fresh, 64))
    };
    let images: Vec<String> = workload.containers.iter().map(|container| release(&container.image)).collect();
    let status = json!({
        "health": {"status": any(&mut fresh, &["Healthy", "Progressing"])},
        "history": history,
        "operationState": {"phase": "Succeeded", "trace": hex(&mut fresh, 48), "id": uid(&mut fresh), "revision": hex(&mut fresh, 40)},
        "reconciledAt": at(updates + 6),
        "resources": resources,
        "summary": {"images": images},
        "sync": {"comparedTo": spec, "revision": hex(&mut fresh, 40), "status": "Synced"},
    });

    // The entry is built as text, since `json!` copies each value that it nests. No name or time needs
    // escaping.
    let entry = |manager: &str, time: String, field: &str, value: &Value| {
        let mut fields = String::new();
        put_managed(value, &mut fields);
        format!(
            r#"{{"apiVersion":"example.com/v1","fieldsType":"FieldsV1","fieldsV1":{{"f:{field}":{fields}}},"manager":"{manager}","operation":"Update","time":"{time}"}}"#
        )
    };
    let metadata = format!(
        r#"{{"creationTimestamp":"{}","generation":1,"managedFields":[{},{}],"name":"{name}","namespace":"{namespace}","uid":"{}"}}"#,
        at(0),
        entry("helm", at(0), "spec", &spec),
        entry("application-controller", at(updates + 6), "status", &status),
        uid(&mut fixed),
    );
    let [spec, status] = [spec, status].map(|value| serde_json::to_string(&value).expect("it is JSON"));
    let object = format!(
        r#"{{"apiVersion":"example.com/v1","kind":"Application","metadata":{metadata},"spec":{spec},"status":{status}}}"#
    );
    (object + "\n").into_bytes()
}

/// Appends the managedFields of a JSON value.
fn put_managed(value: &Value, out: &mut String) {
    out.push('{');
    for (at, (name, value)) in value.as_object().into_iter().flatten().enumerate() {
        out.extend([if at > 0 { "," } else { "" }, "\"f:", name, "\":"]);
        put_managed(value, out);
    }
    out.push('}');
}

/// An RFC 3339 time that grows with `seconds`, in a calendar whose months have 28 days.
fn timestamp(seconds: u64) -> String {
    let (days, hour, minute) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    let (year, month, day) = (1970 + days / 336, 1 + days / 28 % 12, 1 + days % 28);
    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{:02}Z", seconds % 60)
}
