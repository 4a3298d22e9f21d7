//! Starts the operator on a simulated cluster, changes that cluster as users do, and reads its state.

use std::rc::Rc;
use std::time::Duration;

use operator::control::{Clock, Controller};
use operator::metrics::Metrics;
use operator::provider::Providers;
use operator::report::Report;
use operator::run::Replica;
use operator::steer::Limits;
use serde_json::{Value, json};

use super::sim::{self, Cluster, Id};

/// The cluster's clock plus `offset`, and a report that logs to [`sim::World::told`].
pub(super) fn reporter(cluster: &Cluster, name: &str, offset: Duration) -> (Clock, Report) {
    let (world, told) = (cluster.clone(), cluster.clone());
    let clock: Clock = Rc::new(move || world.with(|world| world.now()) + offset);
    let lines = Rc::new(move |line: &Value| told.with(|world| world.told.push(line.to_string())));
    (Rc::clone(&clock), Report::new(clock, lines, name))
}

pub(super) fn controller(cluster: &Cluster, may_force: bool) -> Controller {
    // The API server's times are whole seconds; a real clock is not.
    let (clock, report) = reporter(cluster, "test", Duration::from_millis(600));
    let limits = Limits { max_unavailable: "50%".parse().expect("a share"), may_force, errors: 10 };
    let client = cluster.client();
    let knows_no_machine = tower::service_fn(|_| async {
        http::Response::builder().status(404).body(kube::client::Body::empty())
    });
    let providers = Providers::default()
        .and_webhook("cloud", cluster.provider())
        .and_webhook("elsewhere", kube::Client::new(knows_no_machine, "default"));
    Controller::new(client, clock, limits, providers, report, Rc::new(Metrics::default()))
}

/// Runs an operator for `seconds` or until `is_over`, then kills it. Returns whether `is_over` held.
pub(super) async fn operate(
    cluster: &Cluster,
    may_force: bool,
    seconds: u64,
    is_over: impl Fn(&Cluster) -> bool,
) -> bool {
    let controller = controller(cluster, may_force);
    let over = async {
        for _ in 0..seconds {
            tokio::time::sleep(Duration::from_secs(1)).await;
            if is_over(cluster) {
                return true;
            }
        }
        false
    };
    tokio::select! {
        // A fixed polling order makes each seed reproducible.
        biased;
        () = cluster.live() => unreachable!("it lives for ever"),
        () = controller.lead() => unreachable!("it never ends"),
        () = controller.watch() => unreachable!("it never ends"),
        over = over => over,
    }
}

/// Creates or replaces an object without a namespace.
pub(super) fn put(cluster: &Cluster, kind: &str, name: &str, object: Value) {
    cluster.with(|world| world.put(&Id::new(kind, "", name), object));
}

pub(super) fn policy(cluster: &Cluster, spec: Value) {
    put(cluster, "nodepolicies", "web", json!({ "metadata": { "generation": 1 }, "spec": spec }));
}

pub(super) fn migration(cluster: &Cluster) {
    let desired = json!([{ "trait": "kernel", "operator": "Ge", "values": ["6.8.0-101"] }]);
    let object = json!({ "metadata": { "generation": 1 }, "spec": { "desired": desired } });
    put(cluster, "nodemigrations", "kernel", object);
}

/// A cluster of `count` nodes in three zones, all with the old kernel.
pub(super) fn with_nodes(seed: u64, count: usize) -> Cluster {
    let cluster = Cluster::new(seed);
    cluster.with(|world| {
        for number in 0..count {
            let labels = json!({ "topology.kubernetes.io/zone": format!("zone-{}", number % 3) });
            world.add_node(&format!("node-{number}"), &labels, "6.8.0-48", &format!("old-{number}"));
        }
    });
    cluster
}

pub(super) fn get(cluster: &Cluster, kind: &str, name: &str) -> Value {
    cluster.with(|world| world.objects.get(&Id::new(kind, "", name)).cloned().unwrap_or(Value::Null))
}

pub(super) fn all(cluster: &Cluster, kind: &str) -> Vec<Value> {
    let of_kind = |(id, object): (&Id, &Value)| (id.kind == kind).then(|| object.clone());
    cluster.with(|world| world.objects.iter().filter_map(of_kind).collect())
}

/// Describes the cluster's state, for failure messages.
pub(super) fn summary(cluster: &Cluster) -> String {
    let drains = all(cluster, "nodedrains").into_iter().map(|drain| {
        let (name, status) = (&drain["metadata"]["name"], &drain["status"]);
        format!("{name} {} {} {}\n", status["phase"], status["since"], status["message"])
    });
    let nodes = all(cluster, "nodes").into_iter().map(|node| {
        let (name, spec) = (&node["metadata"]["name"], &node["spec"]);
        format!(
            "{name} {} {} {}\n",
            spec["providerID"], spec["unschedulable"], node["metadata"]["annotations"]
        )
    });
    let status = get(cluster, "nodemigrations", "kernel")["status"].to_string();
    let told =
        cluster.with(|world| world.told.iter().rev().take(50).rev().cloned().collect::<Vec<_>>().join("\n"));
    format!("{}{}{status}\n{told}", drains.collect::<String>(), nodes.collect::<String>())
}

pub(super) fn is_completed(cluster: &Cluster) -> bool {
    get(cluster, "nodemigrations", "kernel")["status"]["phase"] == "Completed"
}

pub(super) fn replica(cluster: &Cluster, name: &str) -> Replica {
    replica_with(cluster, name, Providers::default().and_webhook("cloud", cluster.provider()))
}

pub(super) fn replica_with(cluster: &Cluster, name: &str, providers: Providers) -> Replica {
    let limits = Limits { max_unavailable: "50%".parse().expect("a share"), may_force: true, errors: 10 };
    replica_within(cluster, name, providers, limits)
}

pub(super) fn replica_within(cluster: &Cluster, name: &str, providers: Providers, limits: Limits) -> Replica {
    let (clock, report) = reporter(cluster, name, Duration::ZERO);
    Replica::with(cluster.client(), limits, providers, name, "ops", clock, report)
}

/// Runs an operator until `is_over`, which must happen within `seconds`.
pub(super) async fn expect(
    cluster: &Cluster,
    may_force: bool,
    seconds: u64,
    is_over: impl Fn(&Cluster) -> bool,
) {
    assert!(operate(cluster, may_force, seconds, is_over).await, "{}", summary(cluster));
}

/// Runs `script` while one replica operates on the cluster.
pub(super) async fn while_running(cluster: &Cluster, replica: &Replica, script: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        () = cluster.live() => unreachable!("it never ends"),
        () = replica.run() => unreachable!("it never ends"),
        () = script => {}
    }
}

pub(super) async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// Waits until `holds`, which must happen within `seconds`.
pub(super) async fn within(cluster: &Cluster, seconds: u64, what: &str, holds: impl Fn(&Cluster) -> bool) {
    let start = tokio::time::Instant::now();
    while !holds(cluster) {
        assert!(start.elapsed().as_secs() < seconds, "not within {seconds} s: {what}\n{}", summary(cluster));
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

pub(super) fn has_logged(cluster: &Cluster, text: &str) -> bool {
    cluster.with(|world| world.told.iter().any(|line| line.contains(text)))
}

pub(super) async fn run_for(cluster: &Cluster, seconds: u64) {
    operate(cluster, false, seconds, |_| false).await;
}

/// Runs `replicas` pods without a PDB on `node`, changed by the merge patch `template`. Replacements are
/// scheduled freely.
pub(super) fn place(cluster: &Cluster, app: &str, replicas: usize, node: &str, mut template: Value) {
    template["spec"]["nodeName"] = node.into();
    cluster.with(|world| {
        world.replicas.insert(app.to_owned(), replicas);
        world.templates.insert(app.to_owned(), template);
        world.tick();
        world.templates.remove(app);
    });
}

/// Adds a PDB to an app, and waits until its pods are ready.
pub(super) async fn protect(cluster: &Cluster, app: &str, unavailable: i64) {
    cluster.with(|world| world.run(app, world.replicas[app], unavailable));
    let _ = tokio::time::timeout(Duration::from_secs(60), cluster.live()).await;
}

pub(super) fn patch(cluster: &Cluster, kind: &str, name: &str, patch: Value) {
    let mut object = get(cluster, kind, name);
    sim::merge(&mut object, &patch);
    put(cluster, kind, name, object);
}

/// Sets the node's taints other than the simulation's and the operator's own.
pub(super) fn taint(cluster: &Cluster, node: &str, keys: &[&str]) {
    let mut taints = get(cluster, "nodes", node)["spec"]["taints"].as_array().cloned().expect("a list");
    taints.retain(|taint| taint["key"] == "example.com/theirs" || taint["key"] == "ops.keelson.dev/draining");
    taints.extend(keys.iter().map(|key| json!({ "key": key, "effect": "NoSchedule" })));
    patch(cluster, "nodes", node, json!({ "spec": { "taints": taints } }));
}

pub(super) fn reboot(cluster: &Cluster, node: &str) {
    patch(cluster, "nodes", node, json!({ "status": { "nodeInfo": { "bootID": "rebooted" } } }));
}

pub(super) fn request_drain(cluster: &Cluster, node: &str) {
    let spec = json!({ "node": node, "causes": [{ "kind": "Manual" }] });
    put(cluster, "nodedrains", node, json!({ "spec": spec }));
}

/// The status of the node's drain.
pub(super) fn status(cluster: &Cluster, node: &str) -> Value {
    let drain = all(cluster, "nodedrains").into_iter().find(|drain| drain["spec"]["node"] == node);
    drain.map_or(Value::Null, |drain| drain["status"].clone())
}

pub(super) fn is_in(node: &'static str, phase: &'static str) -> impl Fn(&Cluster) -> bool {
    move |cluster| status(cluster, node)["phase"] == phase
}

pub(super) fn condition(status: &Value, kind: &str) -> Value {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == kind).cloned().unwrap_or(Value::Null)
}

/// A condition of the policy `web`.
pub(super) fn pool_condition(cluster: &Cluster, kind: &str) -> Value {
    condition(&get(cluster, "nodepolicies", "web")["status"], kind)
}

pub(super) fn waits_for(node: &'static str, reason: &'static str) -> impl Fn(&Cluster) -> bool {
    move |cluster| condition(&status(cluster, node), "Waiting")["reason"] == reason
}

#[track_caller]
pub(super) fn assert_says(object: &Value, text: &str) {
    assert!(
        object["message"].as_str().is_some_and(|message| message.contains(text)),
        "no {text:?} in {object}"
    );
}

pub(super) fn pods_on(cluster: &Cluster, node: &str) -> usize {
    all(cluster, "pods").iter().filter(|pod| pod["spec"]["nodeName"] == node).count()
}

pub(super) fn is_cordoned(cluster: &Cluster, node: &str) -> bool {
    get(cluster, "nodes", node)["spec"]["unschedulable"] == true
}

pub(super) fn evictions(cluster: &Cluster) -> usize {
    cluster.with(|world| world.calls.get("POST pods").copied().unwrap_or(0))
}

pub(super) fn terminated(cluster: &Cluster) -> usize {
    cluster.with(|world| world.terminated.len())
}
