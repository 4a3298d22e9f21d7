//! Golden scripts for drain plans, in `tests/golden/*`. `UPDATE_GOLDENFILES=1 cargo test --test integration golden`
//! rewrites their output; review the diff as you would code.
//!
//! A step is a few commands, `---`, and their output, up to an empty line. Objects persist across steps. Each
//! command is a kind, a name, and YAML for the fields that differ from those in a healthy cluster.

use std::fmt::Write as _;
use std::path::Path;

use jiff::Timestamp;
use operator::api::Span;
use operator::cluster::Cluster;
use operator::lint::lint;
use operator::plan::{Question, plan};
use operator::source::manifests;
use operator::steer::{Limits, steer};
use operator::text::{FindingsText, PlanText};
use serde::Deserialize;
use serde_json::{Value, json};

fn now() -> Timestamp {
    "2026-12-17T12:00:00Z".parse().expect("a time")
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Node {
    age: Span,
    zone: Option<String>,
    pool: Option<String>,
    labels: Value,
    kernel: String,
    annotations: Value,
    ready: bool,
    cordoned: bool,
    taints: Vec<String>,
}

impl Default for Node {
    fn default() -> Self {
        Self {
            age: Span::from_hours(24),
            zone: None,
            pool: None,
            labels: json!({}),
            kernel: "6.8.0-48-generic".to_owned(),
            annotations: json!({}),
            ready: true,
            cordoned: false,
            taints: Vec::new(),
        }
    }
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Pods {
    /// Node names. One pod is created for each.
    on: Vec<String>,
    /// The number in the first pod's name.
    first: usize,
    /// The kind of the pods' controller, or empty if they have none.
    of: String,
    age: Span,
    /// How many pods are ready. The default is all.
    ready: Option<usize>,
    phase: String,
    annotations: Value,
    /// How long ago the pods should have terminated.
    overdue: Option<Span>,
    finalizers: Vec<String>,
    volumes: Value,
    node_selector: Value,
    affinity: Value,
    tolerations: Value,
}

impl Default for Pods {
    fn default() -> Self {
        Self {
            on: Vec::new(),
            first: 0,
            of: "ReplicaSet".to_owned(),
            age: Span::from_hours(24),
            ready: None,
            phase: "Running".to_owned(),
            annotations: json!({}),
            overdue: None,
            finalizers: Vec::new(),
            volumes: Value::Null,
            node_selector: Value::Null,
            affinity: Value::Null,
            tolerations: Value::Null,
        }
    }
}

fn ago(age: Span) -> String {
    (now() - age.duration()).to_string()
}

fn status(holds: bool) -> &'static str {
    if holds { "True" } else { "False" }
}

fn node(name: &str, node: Node) -> Vec<Value> {
    let labels: Value = [("topology.kubernetes.io/zone", &node.zone), ("pool", &node.pool)]
        .into_iter()
        .filter_map(|(key, value)| Some((key.to_owned(), json!(value.as_ref()?))))
        .chain(node.labels.as_object().cloned().unwrap_or_default())
        .collect::<serde_json::Map<_, _>>()
        .into();
    let taints: Vec<Value> =
        node.taints.iter().map(|key| json!({ "key": key, "effect": "NoSchedule" })).collect();
    vec![json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": name,
            "uid": name,
            "creationTimestamp": ago(node.age),
            "labels": labels,
            "annotations": node.annotations,
        },
        "spec": { "unschedulable": node.cordoned, "taints": taints },
        "status": {
            "conditions": [{ "type": "Ready", "status": status(node.ready) }],
            "nodeInfo": {
                "architecture": "amd64", "bootID": "b", "containerRuntimeVersion": "containerd://2.1.4",
                "kernelVersion": node.kernel, "kubeProxyVersion": "", "kubeletVersion": "v1.37.2",
                "machineID": "m", "operatingSystem": "linux", "osImage": "Ubuntu 24.04.1 LTS", "systemUUID": "s",
            },
        },
    })]
}

fn pods(name: &str, pods: Pods) -> Vec<Value> {
    let (namespace, name) = name.split_once('/').expect("namespace/name");
    let pod = |(number, node): (usize, &String)| {
        let owner = json!([{
            "apiVersion": "apps/v1", "kind": pods.of, "name": name, "uid": "o", "controller": true,
        }]);
        json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {
                "namespace": namespace,
                "name": format!("{name}-{}", pods.first + number),
                "creationTimestamp": ago(pods.age),
                "deletionTimestamp": pods.overdue.map(ago),
                "finalizers": pods.finalizers,
                "labels": { "app": name, "app.kubernetes.io/name": name },
                "annotations": pods.annotations,
                "ownerReferences": if pods.of.is_empty() { json!([]) } else { owner },
            },
            "spec": {
                "nodeName": node,
                "nodeSelector": pods.node_selector,
                "affinity": pods.affinity,
                "tolerations": pods.tolerations,
                "containers": [],
                "volumes": pods.volumes,
            },
            "status": {
                "phase": pods.phase,
                "startTime": ago(pods.age),
                "conditions": [{ "type": "Ready", "status": status(pods.ready.is_none_or(|ready| number < ready)) }],
            },
        })
    };
    pods.on.iter().enumerate().map(pod).collect()
}

/// Builds an object from a literal `spec`. Pod selectors default to the app with the object's name.
/// A volume is bound to the claim with its name, and `on` is its node affinity term.
fn other(kind: &str, name: &str, mut spec: Value) -> Value {
    let (namespace, name) = name.split_once('/').unwrap_or(("default", name));
    let selector = json!({ "matchLabels": { "app": name } });
    let (version, kind) = match kind {
        "pdb" => {
            if spec["selector"].is_null() {
                spec["selector"] = selector;
            }
            ("policy/v1", "PodDisruptionBudget")
        }
        "deployment" => {
            let template = json!({ "metadata": { "labels": { "app": name } } });
            spec = json!({ "replicas": spec, "selector": selector, "template": template });
            ("apps/v1", "Deployment")
        }
        "volume" => {
            let is_claimed = spec["status"]["phase"] != "Available";
            spec["claimRef"] = json!(is_claimed.then(|| json!({ "namespace": namespace, "name": name })));
            if let Some(term) = spec.as_object_mut().and_then(|spec| spec.remove("on")) {
                spec["nodeAffinity"] = json!({ "required": { "nodeSelectorTerms": [term] } });
            }
            ("v1", "PersistentVolume")
        }
        "policy" => ("ops.keelson.dev/v1alpha1", "NodePolicy"),
        "migration" => ("ops.keelson.dev/v1alpha1", "NodeMigration"),
        "drain" => ("ops.keelson.dev/v1alpha1", "NodeDrain"),
        unknown => panic!("unknown command {unknown}"),
    };
    let mut apart = |field| spec.as_object_mut().and_then(|spec| spec.remove(field));
    let (status, deleted, annotations) = (apart("status"), apart("deleted"), apart("annotations"));
    json!({
        "apiVersion": version,
        "kind": kind,
        "metadata": { "namespace": namespace, "name": name, "deletionTimestamp": deleted, "annotations": annotations },
        "spec": spec,
        "status": status,
    })
}

fn yaml<T: for<'a> Deserialize<'a>>(text: &str) -> T {
    let text = if text.is_empty() { "{}" } else { text };
    serde_saphyr::from_str(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// What `keelson-operator plan` prints for these arguments.
fn plan_text(
    cluster: &Cluster,
    by_hand: &str,
    at: Timestamp,
    max_unavailable: &str,
    all_pods: bool,
) -> String {
    let by_hand = by_hand.split_whitespace().map(str::to_owned).collect();
    let max_unavailable = max_unavailable.parse().expect("a share");
    let plan = plan(cluster, &Question { at, by_hand, max_unavailable, may_force: true });
    PlanText { plan: &plan, all_pods }.to_string()
}

/// Runs one line of a script, and returns its output.
fn run(cluster: &mut Cluster, line: &str) -> String {
    let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
    let objects = match command {
        "plan" | "pods-of" => return plan_text(cluster, rest, now(), "100%", command == "pods-of"),
        "plan-with" => return plan_text(cluster, "", now(), rest, false),
        "plan-at" => return plan_text(cluster, "", rest.parse().expect("a time"), "100%", false),
        "steer" => {
            let limits = Limits {
                max_unavailable: "100%".parse().expect("a share"),
                may_force: rest != "gently",
                errors: 10,
            };
            let steering = steer(cluster, limits, now());
            return steering.changes.iter().map(|change| format!("{change}\n")).collect();
        }
        "lint" => return FindingsText(&lint(cluster, now())).to_string(),
        "forget" => {
            *cluster = Cluster::default();
            return String::new();
        }
        _ => {
            let (name, given) = rest.split_once(' ').unwrap_or((rest, ""));
            match command {
                "node" => node(name, yaml(given)),
                "pods" => pods(name, yaml(given)),
                _ => vec![other(command, name, yaml(given))],
            }
        }
    };
    for object in objects {
        if let Err(error) = manifests::add_text(cluster, Path::new("script"), &object.to_string()) {
            return format!("{error}\n");
        }
    }
    String::new()
}

/// Runs a script, and returns it with the actual output filled in.
fn replay(script: &str) -> String {
    let mut cluster = Cluster::default();
    let mut out = String::new();
    let mut printed = String::new();
    let mut in_output = false;
    for line in script.lines() {
        match line {
            "---" => {
                // An empty line ends a step.
                let lines: Vec<&str> = printed.lines().filter(|line| !line.is_empty()).collect();
                writeln!(out, "---\n{}", lines.join("\n")).expect("a String takes everything");
                printed.clear();
                in_output = true;
            }
            "" => {
                out.push('\n');
                in_output = false;
            }
            _ if in_output => {}
            line => {
                writeln!(out, "{line}").expect("a String takes everything");
                if !line.starts_with('#') {
                    printed.push_str(&run(&mut cluster, line));
                }
            }
        }
    }
    assert!(printed.is_empty(), "the last step has no ---");
    out
}

#[test]
fn scripts_print_what_they_say() {
    let update = std::env::var_os("UPDATE_GOLDENFILES").is_some();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let mut scripts = 0;
    for entry in std::fs::read_dir(folder).expect("the folder is there") {
        let path = entry.expect("it can be read").path();
        let script = std::fs::read_to_string(&path).expect("it can be read");
        let now = replay(&script);
        if update {
            std::fs::write(&path, now).expect("it can be written");
        } else {
            assert!(now == script, "{} prints something else now:\n{now}", path.display());
        }
        scripts += 1;
    }
    assert!(scripts > 0, "there are no scripts");
}

#[test]
fn the_documents_show_what_the_example_prints() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let document =
        std::fs::read_to_string(folder.join("../docs/node-operator/guide.md")).expect("it is there");
    let (_, rest) = document.split_once("```text\n").expect("it shows an output");
    let (shown, _) = rest.split_once("```").expect("the output ends");
    let cluster = manifests::read(&[folder.join("examples/shop.yaml")]).expect("it can be read");
    assert_eq!(shown, plan_text(&cluster, "", now(), "10%", false));
}

#[test]
fn definitions_of_all_kinds_are_made() {
    // Generation panics on a type without a Kubernetes schema. The constructs below have made the API server
    // reject a CRD.
    let definitions = serde_json::to_string(&operator::api::definitions()).expect("plain data");
    for refused in ["\"$ref\"", "\"oneOf\"", "\"anyOf\"", "\"additionalProperties\":false"] {
        assert!(!definitions.contains(refused), "{refused} in {definitions}");
    }
}
