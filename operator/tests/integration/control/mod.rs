//! The whole controller in a simulated cluster: policies, migrations and drains are carried out, whatever
//! fails, and whenever the operator dies.

mod drains;
mod fleet;
mod harness;
pub(crate) mod sim;

use std::time::Duration;

use operator::run::Replica;
use serde_json::{Value, json};

use harness::*;
use sim::{Cluster, Id};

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
    expect(&cluster, true, 20_000, is_completed).await;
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
    for seed in tiers::seeds(0..6) {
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
    expect(&cluster, true, 20_000, stuck).await;
    cluster.with(|world| assert!(world.deleted_by_force.is_empty()));
    // The policy now forces deletion after the deadline, but only if the operator is allowed to force.
    let deadline = json!({ "after": "10m", "late": "Force" });
    policy(&cluster, json!({ "provider": "cloud", "deadline": deadline }));
    assert!(!operate(&cluster, false, 3_000, is_completed).await, "it was not allowed to");
    cluster.with(|world| assert!(world.deleted_by_force.is_empty()));
    expect(&cluster, true, 3_000, is_completed).await;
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
    assert!(!operate(&cluster, true, 3_600, |_| false).await);
    let condition = pool_condition(&cluster, "Degraded");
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
    expect(&cluster, true, 20_000, is_completed).await;
    assert_eq!(pool_condition(&cluster, "Degraded")["status"], "False");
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
        put(&cluster, "nodedrains", &format!("by-me-{node}"), json!({ "spec": spec }));
    }
    assert!(!operate(&cluster, true, 600, |_| false).await);
    assert!(has_logged(&cluster, "denied the request"), "nobody is told");
    assert!(!has_logged(&cluster, "the API server fails"), "{}", summary(&cluster));
}

#[tokio::test(start_paused = true)]
async fn an_operator_that_only_observes_rests_though_something_is_due() {
    let cluster = with_nodes(12, 3);
    let spec = json!({ "node": "gone", "causes": [{ "kind": "Manual" }] });
    let since = (sim::BEGIN - jiff::SignedDuration::from_hours(1)).to_string();
    let status = json!({ "phase": "Settling", "begunAt": since, "since": since });
    let drain = json!({ "spec": spec, "status": status });
    put(&cluster, "nodedrains", "by-me", drain);
    let controller = controller(&cluster, true);
    tokio::select! {
        biased;
        () = cluster.live() => {}
        () = controller.observe() => {}
        () = controller.watch() => {}
        () = tokio::time::sleep(Duration::from_secs(60)) => {}
    }
    assert!(has_logged(&cluster, "by-me is Done"));
}

/// The CRDs of another release may admit objects that this one cannot parse.
#[tokio::test(start_paused = true)]
async fn an_object_that_cannot_be_read_hides_no_others() {
    let cluster = with_nodes(9, 3);
    cluster.with(|world| world.run("web", 3, 2));
    let odd = |name: &str| {
        let object = json!({ "metadata": { "generation": 1 }, "spec": { "expireAfter": "7 moons" } });
        put(&cluster, "nodepolicies", name, object);
    };
    odd("one");
    let policies = |cluster: &Cluster| {
        let known = |policy: &Value| policy["status"]["nodes"] == 3;
        all(cluster, "nodepolicies").iter().any(known)
    };
    assert!(!operate(&cluster, true, 60, policies).await);
    let begun = std::cell::Cell::new(false);
    let is_over = |cluster: &Cluster| {
        if !begun.replace(true) {
            odd("other");
            policy(cluster, json!({ "provider": "cloud" }));
            migration(cluster);
        }
        is_completed(cluster)
    };
    expect(&cluster, true, 20_000, is_over).await;
    assert_eq!(terminated(&cluster), 3);
    assert!(has_logged(&cluster, "7 moons"), "nobody is told");
}

#[tokio::test(start_paused = true)]
async fn a_drain_that_somebody_makes_waits_for_hands_and_is_undone_when_it_is_deleted() {
    let cluster = with_nodes(4, 3);
    cluster.with(|world| world.run("web", 6, 6));
    let spec = json!({ "node": "node-1", "causes": [{ "kind": "Manual" }] });
    put(&cluster, "nodedrains", "by-me", json!({ "spec": spec }));
    let drained = |cluster: &Cluster| get(cluster, "nodedrains", "by-me")["status"]["phase"] == "Drained";
    expect(&cluster, true, 600, drained).await;
    assert_eq!(get(&cluster, "nodes", "node-1")["spec"]["unschedulable"], true);
    let now = cluster.with(|world| world.now()).to_string();
    patch(&cluster, "nodedrains", "by-me", json!({ "metadata": { "deletionTimestamp": now } }));
    let gone = |cluster: &Cluster| get(cluster, "nodedrains", "by-me").is_null();
    expect(&cluster, true, 600, gone).await;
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
    expect(&cluster, true, 2 * 3600, |cluster| terminated(cluster) == 12).await;
    cluster.with(|world| assert!(world.away_most <= 3, "{} were away at once", world.away_most));
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_is_taken_away_is_emptied_in_time() {
    let cluster = with_nodes(6, 3);
    cluster.with(|world| {
        world.run("web", 3, 1);
        world.run("store", 3, 0);
    });
    taint(&cluster, "node-2", &["ops.keelson.dev/interruption"]);
    assert!(!operate(&cluster, true, 3, |_| false).await);
    expect(&cluster, true, 40, |cluster| pods_on(cluster, "node-2") == 0).await;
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
    while_running(&cluster, &other, within(&cluster, 3_600, "the migration completes", is_completed)).await;
    assert!(leads(&other));
    cluster.with(|world| assert_eq!((world.terminated.len(), world.away_most), (5, 1)));
}
