//! The whole controller in a simulated cluster: policies, migrations and drains are carried out, whatever
//! fails, and whenever the operator dies.

mod drains;
mod fleet;
pub(crate) mod sim;

use std::rc::Rc;
use std::time::Duration;

use operator::control::{Clock, Controller};
use operator::metrics::Metrics;
use operator::provider::Providers;
use operator::report::Report;
use operator::run::Replica;
use operator::steer::Limits;
use serde_json::{Value, json};
use sim::{Cluster, Id};

fn controller(cluster: &Cluster, may_force: bool) -> Controller {
    let world = cluster.clone();
    // The API server's times are whole seconds; a real clock is not.
    let clock: Clock = Rc::new(move || world.with(|world| world.now()) + Duration::from_millis(600));
    let told = cluster.clone();
    let lines = Rc::new(move |line: &Value| told.with(|world| world.told.push(line.to_string())));
    let limits = Limits { max_unavailable: "50%".parse().expect("a share"), may_force, errors: 10 };
    let client = cluster.client();
    let knows_no_machine = tower::service_fn(|_| async {
        http::Response::builder().status(404).body(kube::client::Body::empty())
    });
    let providers = Providers::default()
        .and_webhook("cloud", cluster.provider())
        .and_webhook("elsewhere", kube::Client::new(knows_no_machine, "default"));
    let report = Report::new(Rc::clone(&clock), lines, "test");
    Controller::new(client, clock, limits, providers, report, Rc::new(Metrics::default()))
}

/// Runs an operator for `seconds` or until `is_over`, then kills it. Returns whether `is_over` held.
async fn operate(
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

fn policy(cluster: &Cluster, spec: Value) {
    cluster.with(|world| {
        world.put(
            &Id::new("nodepolicies", "", "web"),
            json!({ "metadata": { "generation": 1 }, "spec": spec }),
        );
    });
}

fn migration(cluster: &Cluster) {
    let desired = json!([{ "trait": "kernel", "operator": "Ge", "values": ["6.8.0-101"] }]);
    let object = json!({ "metadata": { "generation": 1 }, "spec": { "desired": desired } });
    cluster.with(|world| world.put(&Id::new("nodemigrations", "", "kernel"), object));
}

/// A cluster of `count` nodes in three zones, all with the old kernel.
fn with_nodes(seed: u64, count: usize) -> Cluster {
    let cluster = Cluster::new(seed);
    cluster.with(|world| {
        for number in 0..count {
            let labels = json!({ "topology.kubernetes.io/zone": format!("zone-{}", number % 3) });
            world.add_node(&format!("node-{number}"), &labels, "6.8.0-48", &format!("old-{number}"));
        }
    });
    cluster
}

fn get(cluster: &Cluster, kind: &str, name: &str) -> Value {
    cluster.with(|world| world.objects.get(&Id::new(kind, "", name)).cloned().unwrap_or(Value::Null))
}

fn all(cluster: &Cluster, kind: &str) -> Vec<Value> {
    let of_kind = |(id, object): (&Id, &Value)| (id.kind == kind).then(|| object.clone());
    cluster.with(|world| world.objects.iter().filter_map(of_kind).collect())
}

/// Describes the cluster's state, for failure messages.
fn summary(cluster: &Cluster) -> String {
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

fn is_completed(cluster: &Cluster) -> bool {
    get(cluster, "nodemigrations", "kernel")["status"]["phase"] == "Completed"
}

#[tokio::test(start_paused = true)]
async fn a_migration_replaces_all_nodes_within_its_budget() {
    let cluster = with_nodes(1, 12);
    cluster.with(|world| {
        world.run("web", 30, 3);
        world.run("db", 3, 1);
        world.attach_volumes();
    });
    policy(&cluster, json!({ "provider": "cloud", "budget": { "maxUnavailable": 2, "maxPerZone": 1 } }));
    migration(&cluster);
    assert!(
        operate(&cluster, true, 20_000, is_completed).await,
        "{}",
        get(&cluster, "nodemigrations", "kernel")
    );
    cluster.with(|world| {
        assert_eq!(world.terminated.len(), 12);
        assert!(world.away_most <= 2, "{} were away at once", world.away_most);
        assert!(world.deleted_by_force.is_empty());
    });
    for node in all(&cluster, "nodes") {
        assert_eq!(node["status"]["nodeInfo"]["kernelVersion"], "6.8.0-101");
        assert!(node["spec"]["unschedulable"].is_null(), "{node}");
    }
    for drain in all(&cluster, "nodedrains") {
        assert_eq!(drain["status"]["phase"], "Done", "{drain}");
        assert!(drain["status"]["replacedBy"].is_string(), "{drain}");
    }
}

#[tokio::test(start_paused = true)]
async fn whatever_fails_and_whenever_it_dies_each_machine_is_replaced_once() {
    // Set SEEDS=100 to run more seeds.
    let seeds = std::env::var("SEEDS").map_or(6, |seeds| seeds.parse().expect("a number"));
    let first = std::env::var("SEED").map_or(0, |seed| seed.parse().expect("a number"));
    for seed in first..first + seeds {
        let cluster = with_nodes(seed, 6);
        cluster.with(|world| {
            world.run("web", 12, 2);
            world.attach_volumes();
            world.faults = 10;
            world.reuses_names = seed % 3 == 0;
        });
        policy(&cluster, json!({ "provider": "cloud", "budget": { "maxUnavailable": 2, "maxPerZone": 9 } }));
        migration(&cluster);
        let mut is_over = false;
        for _ in 0..1_000 {
            let lasts = cluster.with(|world| world.chance.u64(1..120));
            is_over = operate(&cluster, true, lasts, is_completed).await;
            if is_over {
                break;
            }
        }
        assert!(is_over, "seed {seed}: {}", summary(&cluster));
        cluster.with(|world| {
            assert_eq!(world.terminated.len(), 6, "seed {seed}");
            assert!(world.away_most <= 2, "seed {seed}: {} were away at once", world.away_most);
            assert!(world.deleted_by_force.is_empty(), "seed {seed}");
        });
    }
}

#[tokio::test(start_paused = true)]
async fn what_never_goes_blocks_its_node_only_and_force_ends_it() {
    let cluster = with_nodes(3, 4);
    cluster.with(|world| {
        world.run("web", 4, 1);
        world.run("store", 1, 0);
    });
    policy(&cluster, json!({ "provider": "cloud" }));
    migration(&cluster);
    let stuck = |cluster: &Cluster| {
        let status = &get(cluster, "nodemigrations", "kernel")["status"];
        status["blocked"] == 1 && status["asDesired"] == 3 && status["draining"] == 0
    };
    assert!(operate(&cluster, true, 20_000, stuck).await, "{}", summary(&cluster));
    cluster.with(|world| assert!(world.deleted_by_force.is_empty()));
    // The policy now forces deletion after the deadline, but only if the operator is allowed to force.
    let deadline = json!({ "after": "10m", "late": "Force" });
    policy(&cluster, json!({ "provider": "cloud", "deadline": deadline }));
    assert!(!operate(&cluster, false, 3_000, is_completed).await, "it was not allowed to");
    cluster.with(|world| assert!(world.deleted_by_force.is_empty()));
    assert!(operate(&cluster, true, 3_000, is_completed).await, "{}", summary(&cluster));
    cluster.with(|world| assert_eq!(world.deleted_by_force.len(), 1, "{:?}", world.deleted_by_force));
}

#[tokio::test(start_paused = true)]
async fn a_provider_that_fails_is_left_alone_and_its_pool_begins_nothing_until_it_answers() {
    let cluster = with_nodes(8, 6);
    cluster.with(|world| {
        world.run("web", 6, 2);
        world.provider_fails = true;
    });
    policy(&cluster, json!({ "provider": "cloud", "budget": { "maxUnavailable": 3, "maxPerZone": 1 } }));
    migration(&cluster);
    let degraded = |cluster: &Cluster| {
        let policy = get(cluster, "nodepolicies", "web");
        let conditions = policy["status"]["conditions"].as_array().cloned().unwrap_or_default();
        conditions.into_iter().find(|condition| condition["type"] == "Degraded")
    };
    assert!(!operate(&cluster, true, 3_600, |_| false).await);
    let condition = degraded(&cluster).expect("it has been judged");
    assert_eq!(condition["status"], "True", "{condition}");
    assert!(
        condition["message"].as_str().expect("a text").starts_with("provider cloud fails"),
        "{condition}"
    );
    cluster.with(|world| {
        // Ten errors, then seven backoffs that grow to ten minutes, then one probe per ten minutes.
        assert!((10..30).contains(&world.provider_asked), "asked {} times in an hour", world.provider_asked);
        assert!(world.away_most <= 3, "{} were away at once", world.away_most);
        world.provider_fails = false;
    });
    assert!(operate(&cluster, true, 20_000, is_completed).await, "{}", summary(&cluster));
    assert_eq!(degraded(&cluster).expect("it has been judged")["status"], "False");
}

#[tokio::test(start_paused = true)]
async fn a_webhook_that_denies_evictions_is_no_failure_of_the_api_server() {
    let cluster = with_nodes(11, 6);
    cluster.with(|world| {
        world.run("guarded", 12, 12);
        world.denied = "guarded";
    });
    for node in 0..3 {
        let spec = json!({ "node": format!("node-{node}"), "causes": [{ "kind": "Manual" }] });
        cluster.with(|world| {
            world.put(&Id::new("nodedrains", "", &format!("by-me-{node}")), json!({ "spec": spec }))
        });
    }
    assert!(!operate(&cluster, true, 600, |_| false).await);
    cluster.with(|world| {
        let is_denied = |line: &String| line.contains("denied the request");
        assert!(world.told.iter().any(is_denied), "nobody is told");
        let fails = world.told.iter().find(|line| line.contains("the API server fails"));
        assert_eq!(fails, None);
    });
}

#[tokio::test(start_paused = true)]
async fn an_operator_that_only_observes_rests_though_something_is_due() {
    let cluster = with_nodes(12, 3);
    let spec = json!({ "node": "gone", "causes": [{ "kind": "Manual" }] });
    let since = (sim::BEGIN - jiff::SignedDuration::from_hours(1)).to_string();
    let status = json!({ "phase": "Settling", "begunAt": since, "since": since });
    let drain = json!({ "spec": spec, "status": status });
    cluster.with(|world| world.put(&Id::new("nodedrains", "", "by-me"), drain));
    let controller = controller(&cluster, true);
    tokio::select! {
        biased;
        () = cluster.live() => {}
        () = controller.observe() => {}
        () = controller.watch() => {}
        () = tokio::time::sleep(Duration::from_secs(60)) => {}
    }
    cluster.with(|world| assert!(world.told.iter().any(|line| line.contains("by-me is Done"))));
}

/// The CRDs of another release may admit objects that this one cannot parse.
#[tokio::test(start_paused = true)]
async fn an_object_that_cannot_be_read_hides_no_others() {
    let cluster = with_nodes(9, 3);
    cluster.with(|world| world.run("web", 3, 2));
    let odd = |name: &str| {
        let object = json!({ "metadata": { "generation": 1 }, "spec": { "expireAfter": "7 moons" } });
        cluster.with(|world| world.put(&Id::new("nodepolicies", "", name), object));
    };
    odd("one");
    let policies = |cluster: &Cluster| {
        let known = |policy: &Value| policy["status"]["nodes"] == 3;
        all(cluster, "nodepolicies").iter().any(known)
    };
    assert!(!operate(&cluster, true, 60, policies).await);
    let (add, begun) = (cluster.clone(), std::cell::Cell::new(false));
    let is_over = move |cluster: &Cluster| {
        if !begun.replace(true) {
            odd("other");
            policy(&add, json!({ "provider": "cloud" }));
            migration(&add);
        }
        is_completed(cluster)
    };
    assert!(operate(&cluster, true, 20_000, is_over).await, "{}", summary(&cluster));
    cluster.with(|world| {
        assert_eq!(world.terminated.len(), 3);
        assert!(world.told.iter().any(|line| line.contains("7 moons")), "nobody is told");
    });
}

#[tokio::test(start_paused = true)]
async fn a_drain_that_somebody_makes_waits_for_hands_and_is_undone_when_it_is_deleted() {
    let cluster = with_nodes(4, 3);
    cluster.with(|world| world.run("web", 6, 6));
    let id = Id::new("nodedrains", "", "by-me");
    let spec = json!({ "node": "node-1", "causes": [{ "kind": "Manual" }] });
    cluster.with(|world| world.put(&id, json!({ "spec": spec })));
    let drained = |cluster: &Cluster| get(cluster, "nodedrains", "by-me")["status"]["phase"] == "Drained";
    assert!(operate(&cluster, true, 600, drained).await, "{}", summary(&cluster));
    assert_eq!(get(&cluster, "nodes", "node-1")["spec"]["unschedulable"], true);
    cluster.with(|world| {
        let mut drain = world.objects[&id].clone();
        drain["metadata"]["deletionTimestamp"] = world.now().to_string().into();
        world.put(&id, drain);
    });
    let gone = |cluster: &Cluster| get(cluster, "nodedrains", "by-me").is_null();
    assert!(operate(&cluster, true, 600, gone).await, "{}", summary(&cluster));
    let node = get(&cluster, "nodes", "node-1");
    assert!(node["spec"]["unschedulable"].is_null(), "{node}");
    assert_eq!(node["metadata"]["annotations"], json!({}));
}

#[tokio::test(start_paused = true)]
async fn preemptible_machines_are_drained_before_their_end_and_never_many_at_once() {
    let cluster = with_nodes(5, 12);
    cluster.with(|world| world.run("web", 12, 3));
    let lifetime = json!({ "max": "2h", "startAfter": "30m" });
    let budget = json!({ "maxUnavailable": 2, "maxPerZone": 2 });
    let deadline = json!({ "after": "30m" });
    policy(
        &cluster,
        json!({ "provider": "cloud", "lifetime": lifetime, "deadline": deadline, "budget": budget }),
    );
    let all_gone = |cluster: &Cluster| cluster.with(|world| world.terminated.len() == 12);
    assert!(operate(&cluster, true, 2 * 3600, all_gone).await, "{}", summary(&cluster));
    cluster.with(|world| assert!(world.away_most <= 3, "{} were away at once", world.away_most));
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_is_taken_away_is_emptied_in_time() {
    let cluster = with_nodes(6, 3);
    cluster.with(|world| {
        world.run("web", 3, 1);
        world.run("store", 3, 0);
        let id = Id::new("nodes", "", "node-2");
        let mut node = world.objects[&id].clone();
        let taints = node["spec"]["taints"].as_array_mut().expect("a list");
        taints.push(json!({ "key": "ops.keelson.dev/interruption", "effect": "NoSchedule" }));
        world.put(&id, node);
    });
    let empty = |cluster: &Cluster| {
        let on_it = |(id, pod): (&Id, &Value)| id.kind == "pods" && pod["spec"]["nodeName"] == "node-2";
        !cluster.with(|world| world.objects.iter().any(on_it))
    };
    assert!(!operate(&cluster, true, 3, |_| false).await);
    assert!(operate(&cluster, true, 40, empty).await, "{}", summary(&cluster));
}

fn replica(cluster: &Cluster, name: &str) -> Replica {
    replica_with(cluster, name, Providers::default().and_webhook("cloud", cluster.provider()))
}

fn replica_with(cluster: &Cluster, name: &str, providers: Providers) -> Replica {
    let limits = Limits { max_unavailable: "50%".parse().expect("a share"), may_force: true, errors: 10 };
    replica_within(cluster, name, providers, limits)
}

fn replica_within(cluster: &Cluster, name: &str, providers: Providers, limits: Limits) -> Replica {
    let world = cluster.clone();
    let clock: Clock = Rc::new(move || world.with(|world| world.now()));
    let told = cluster.clone();
    let lines = Rc::new(move |line: &Value| told.with(|world| world.told.push(line.to_string())));
    let report = Report::new(Rc::clone(&clock), lines, name);
    Replica::with(cluster.client(), limits, providers, name, "ops", clock, report)
}

#[tokio::test(start_paused = true)]
async fn routes_of_the_releases_exist() {
    let replica = replica(&Cluster::new(7), "one");
    assert_eq!(replica.answer("/no-such-route").0, 404);
    for path in compat::surface::listed("operator-route") {
        assert_ne!(replica.answer(path).0, 404, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn of_two_replicas_one_works_and_the_other_goes_on_when_it_dies() {
    let cluster = with_nodes(7, 5);
    cluster.with(|world| world.run("web", 10, 2));
    policy(&cluster, json!({ "provider": "cloud" }));
    migration(&cluster);
    let leads = |replica: &Replica| replica.answer("/metrics").1.contains("\nkeelson_operator_leader 1\n");
    let (one, other) = (replica(&cluster, "one"), replica(&cluster, "other"));
    assert_eq!(one.answer("/readyz").0, 503, "it has read nothing yet");
    tokio::select! {
        biased;
        () = cluster.live() => {}
        () = one.run() => {}
        () = other.run() => {}
        () = tokio::time::sleep(Duration::from_secs(100)) => {}
    }
    let (one, other) = if leads(&one) { (one, other) } else { (other, one) };
    assert!(leads(&one) && !leads(&other));
    assert_eq!((one.answer("/readyz").0, other.answer("/readyz").0, one.answer("/livez").0), (200, 200, 200));
    // The leader crashes in the middle of its work, without releasing its lease.
    drop(one);
    assert!(!is_completed(&cluster));
    let over = async {
        while !is_completed(&cluster) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        biased;
        () = cluster.live() => {}
        () = other.run() => {}
        () = over => {}
        () = tokio::time::sleep(Duration::from_secs(3_600)) => panic!("{}", summary(&cluster)),
    }
    assert!(leads(&other));
    cluster.with(|world| assert_eq!((world.terminated.len(), world.away_most), (5, 1)));
}
