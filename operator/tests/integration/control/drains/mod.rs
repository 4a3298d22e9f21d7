//! Drains among what real clusters contain: webhooks, stubborn PDBs, pods that return or never terminate, and
//! failing providers.

mod local_data;
mod other_tools;
mod outages;
mod replacements;
mod restores;
mod terminations;

use operator::run::Settings;

use super::*;

const SPOT: &str = "aws-node-termination-handler/spot-itn";

#[tokio::test(start_paused = true)]
async fn refused_evictions_are_reported_and_stop_no_other_drain() {
    for (code, delay) in [(429, 0), (500, 0), (500, 10), (400, 0)] {
        let cluster = with_nodes(1, 12);
        policy(&cluster, json!({ "budget": { "maxUnavailable": 6, "maxPerZone": 6 } }));
        cluster.with(|world| (world.denied, world.denied_with) = ("vm", (code, Duration::from_secs(delay))));
        for number in 0..5 {
            let node = format!("node-{number}");
            place(&cluster, "vm", 9 * (number + 1), &node, json!({}));
            request_drain(&cluster, &node);
        }
        place(&cluster, "web", 2, "node-0", json!({}));
        place(&cluster, "mail", 2, "node-11", json!({}));
        let seconds = std::cell::Cell::new(0);
        let notice_is_met = |cluster: &Cluster| {
            if seconds.replace(seconds.get() + 1) == 60 {
                taint(cluster, "node-11", &[SPOT]);
            }
            is_in("node-11", "Drained")(cluster)
        };
        expect(&cluster, false, 60 + 40, notice_is_met).await;
        assert_eq!(pods_on(&cluster, "node-0"), 9, "{code}: refused pods take no slots from others");
        assert!(waits_for("node-0", "EvictionRefused")(&cluster), "{}", summary(&cluster));
        assert_says(&status(&cluster, "node-0"), "guard.example.com");
        assert!(evictions(&cluster) <= 45 * 21 + 10, "{code}: {} evictions", evictions(&cluster));
        assert!(!has_logged(&cluster, "the API server fails"));
    }
}

#[tokio::test(start_paused = true)]
async fn interruptions_wait_for_no_budget() {
    let cluster = with_nodes(2, 6);
    policy(&cluster, json!({ "pause": true, "budget": { "minReady": 6 } }));
    for node in ["node-3", "node-4"] {
        patch(&cluster, "nodes", node, json!({ "spec": { "unschedulable": true } }));
    }
    let spot = ["node-0", "node-1", "node-2"];
    for node in spot {
        place(&cluster, node, 2, node, json!({}));
        taint(&cluster, node, &[SPOT]);
    }
    expect(&cluster, false, 3, |cluster| spot.iter().all(|node| is_cordoned(cluster, node))).await;
}

#[tokio::test(start_paused = true)]
async fn a_notice_is_met_by_evictions_alone() {
    let cluster = with_nodes(3, 3);
    cluster.with(|world| world.uses_full_grace = true);
    place(&cluster, "web", 42, "node-0", json!({}));
    let opt_out = json!({ "metadata": { "annotations": { "karpenter.sh/do-not-disrupt": "true" } } });
    place(&cluster, "batch", 1, "node-0", opt_out);
    taint(&cluster, "node-0", &[SPOT]);
    expect(&cluster, false, 120, |cluster| pods_on(cluster, "node-0") == 0).await;
}

#[tokio::test(start_paused = true)]
async fn the_last_namespaces_do_not_wait_past_a_notice() {
    let cluster = with_nodes(3, 3);
    place(&cluster, "store", 1, "node-0", json!({}));
    protect(&cluster, "store", 0).await;
    place(&cluster, "dns", 1, "node-0", json!({}));
    cluster.with(|world| {
        let id = world.objects.keys().find(|id| id.name.starts_with("dns-")).cloned().expect("it was placed");
        let pod = world.objects[&id].clone();
        world.take(&id);
        world.put(&Id::new("pods", "kube-system", &id.name), pod);
    });
    taint(&cluster, "node-0", &[SPOT]);
    expect(&cluster, false, 120, |cluster| pods_on(cluster, "node-0") == 1).await;
    assert_says(&status(&cluster, "node-0"), "force.enabled is off");
}

#[tokio::test(start_paused = true)]
async fn a_pdb_that_yields_to_a_cordon_and_an_eviction_is_drained() {
    let cluster = with_nodes(4, 3);
    place(&cluster, "db", 1, "node-0", json!({}));
    protect(&cluster, "db", 0).await;
    request_drain(&cluster, "node-0");
    expect(&cluster, false, 10, |cluster| is_cordoned(cluster, "node-0") && evictions(cluster) > 0).await;
    cluster.with(|world| world.run("db", 1, 1));
    expect(&cluster, false, 60, is_in("node-0", "Drained")).await;
}

#[tokio::test(start_paused = true)]
async fn a_pdb_that_never_yields_is_tried_for_a_bounded_time() {
    let cluster = with_nodes(4, 3);
    place(&cluster, "db", 1, "node-0", json!({}));
    protect(&cluster, "db", 0).await;
    let deadline = json!({ "undoBackoff": "2m", "maxUndos": 2 });
    policy(&cluster, json!({ "drain": { "tryBlocked": "30s" }, "deadline": deadline }));
    request_drain(&cluster, "node-0");
    expect(&cluster, false, 10, waits_for("node-0", "DisruptionBudget")).await;
    expect(&cluster, false, 35, waits_for("node-0", "Blocked")).await;
    assert!(!is_cordoned(&cluster, "node-0"));
    assert_says(&status(&cluster, "node-0"), "PDB shop/db needs 1 of 1");
    run_for(&cluster, 1_000).await;
    let blocked = status(&cluster, "node-0");
    assert_eq!((&blocked["phase"], &blocked["undone"]), (&json!("Undone"), &json!(2)), "{blocked}");
    assert!(evictions(&cluster) <= 16, "{} evictions", evictions(&cluster));
    cluster.with(|world| world.run("db", 1, 1));
    expect(&cluster, false, 60, is_in("node-0", "Drained")).await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_returns_to_the_node_is_left_there() {
    for (tolerations, most) in [(json!([{ "operator": "Exists" }]), 1), (json!([]), 7)] {
        let cluster = with_nodes(5, 3);
        cluster.with(|world| {
            let template = json!({ "spec": { "nodeName": "node-0", "tolerations": tolerations } });
            world.templates.insert("agent".to_owned(), template);
            world.replicas.insert("agent".to_owned(), 1);
        });
        protect(&cluster, "agent", 1).await;
        request_drain(&cluster, "node-0");
        expect(&cluster, false, 130, is_in("node-0", "Drained")).await;
        assert!((1..=most).contains(&evictions(&cluster)), "{} evictions", evictions(&cluster));
        run_for(&cluster, 100).await;
        let status = status(&cluster, "node-0");
        assert_eq!(status["held"][0]["why"], "stays", "{status}");
        assert_eq!(condition(&status, "Blocked")["status"], "False");
    }
}

#[tokio::test(start_paused = true)]
async fn returned_pods_do_not_end_with_the_machine_against_their_pdb() {
    let cluster = with_nodes(5, 3);
    cluster.with(|world| {
        let template = json!({ "spec": { "nodeName": "node-0", "tolerations": [{ "operator": "Exists" }] } });
        world.templates.insert("agent".to_owned(), template);
        world.replicas.insert("agent".to_owned(), 2);
    });
    protect(&cluster, "agent", 1).await;
    policy(&cluster, json!({ "provider": "cloud", "deadline": { "after": "5m" } }));
    request_drain(&cluster, "node-0");
    expect(&cluster, false, 320, is_in("node-0", "Undone")).await;
    assert_eq!(terminated(&cluster), 0);
    // Each pod is evicted once, and may be refused once on a stale PDB status.
    assert!(evictions(&cluster) <= 4, "{} evictions", evictions(&cluster));
}

#[tokio::test(start_paused = true)]
async fn force_finishes_on_an_unreachable_node_and_despite_finalizers() {
    for (finalizers, ready, why) in
        [(json!([]), "Unknown", "not ready"), (json!(["example.com/keep"]), "True", "example.com/keep")]
    {
        let cluster = with_nodes(6, 3);
        place(&cluster, "lasting", 1, "node-0", json!({ "metadata": { "finalizers": finalizers } }));
        cluster.with(|world| {
            world.attach_volumes();
            world.never_ends = "lasting";
        });
        let conditions = json!([{ "type": "Ready", "status": ready }]);
        patch(&cluster, "nodes", "node-0", json!({ "status": { "conditions": conditions } }));
        policy(&cluster, json!({ "provider": "cloud", "deadline": { "after": "2m", "late": "Force" } }));
        request_drain(&cluster, "node-0");
        assert!(!operate(&cluster, true, 115, is_in("node-0", "Terminating")).await, "before the deadline");
        expect(&cluster, true, 15, is_in("node-0", "Terminating")).await;
        cluster.with(|world| assert!(world.deleted_by_force.is_empty(), "the machine is not gone yet"));
        expect(&cluster, true, 120, is_in("node-0", "Done")).await;
        let held = &status(&cluster, "node-0")["held"][0];
        assert!(held["reason"].as_str().is_some_and(|reason| reason.contains(why)), "{held}");
        cluster.with(|world| assert_eq!(world.deleted_by_force.len(), usize::from(ready == "Unknown")));
    }
}

#[tokio::test(start_paused = true)]
async fn a_provider_error_shows_in_the_status_and_stops_no_other_machine() {
    let cluster = with_nodes(8, 6);
    cluster.with(|world| world.undeletable = "old-0");
    policy(&cluster, json!({ "provider": "cloud", "budget": { "maxUnavailable": 2, "maxPerZone": 2 } }));
    request_drain(&cluster, "node-0");
    let seconds = std::cell::Cell::new(0);
    let others_are_replaced = |cluster: &Cluster| {
        if seconds.replace(seconds.get() + 1) == 900 {
            migration(cluster);
        }
        terminated(cluster) == 5
    };
    expect(&cluster, false, 900 + 500, others_are_replaced).await;
    assert!(waits_for("node-0", "ProviderError")(&cluster), "{}", summary(&cluster));
    assert_says(&status(&cluster, "node-0"), "provider cloud failed to terminate node-0");
    assert_eq!(pool_condition(&cluster, "Waiting")["reason"], "ProviderError");
}

#[tokio::test(start_paused = true)]
async fn a_drain_leaves_a_failing_provider_for_the_one_that_its_policy_names_now() {
    let cluster = with_nodes(8, 3);
    policy(&cluster, json!({ "provider": "elsewhere" }));
    request_drain(&cluster, "node-0");
    expect(&cluster, false, 30, waits_for("node-0", "ProviderError")).await;
    policy(&cluster, json!({ "provider": "cloud" }));
    expect(&cluster, false, 200, is_in("node-0", "Done")).await;
    assert_eq!(status(&cluster, "node-0")["provider"], "cloud");
}

#[tokio::test(start_paused = true)]
async fn an_edited_policy_applies_to_a_waiting_drain_at_once() {
    let cluster = with_nodes(8, 3);
    policy(&cluster, json!({}));
    request_drain(&cluster, "node-0");
    let seconds = std::cell::Cell::new(0);
    let is_terminating = |cluster: &Cluster| {
        if seconds.replace(seconds.get() + 1) == 20 {
            assert!(waits_for("node-0", "NoProvider")(cluster), "{}", summary(cluster));
            let edit = json!({ "metadata": { "generation": 2 }, "spec": { "provider": "cloud" } });
            patch(cluster, "nodepolicies", "web", edit);
        }
        is_in("node-0", "Terminating")(cluster)
    };
    expect(&cluster, false, 20 + 3, is_terminating).await;
}

/// A pod that returned in the second of the lock looked older than the lock, and was evicted again.
#[tokio::test(start_paused = true)]
async fn a_lock_is_not_dated_in_the_future() {
    let cluster = with_nodes(5, 3);
    request_drain(&cluster, "node-0");
    expect(&cluster, false, 10, is_in("node-0", "Drained")).await;
    let json = |text: &str| serde_json::from_str::<Value>(text).expect("JSON");
    let time = |value: &Value| value.as_str().expect("text").parse::<jiff::Timestamp>().expect("a time");
    let node = get(&cluster, "nodes", "node-0");
    let lock = json(node["metadata"]["annotations"][operator::drain::LOCK].as_str().expect("locked"));
    let locked = cluster
        .with(|world| world.told.iter().map(|line| json(line)).find(|line| line["phase"] == "Draining"));
    assert!(time(&lock["since"]) <= time(&locked.expect("it is logged")["ts"]), "{lock}");
}

#[tokio::test(start_paused = true)]
async fn whatever_waits_says_why_in_its_status_and_an_event() {
    let cluster = with_nodes(9, 4);
    place(&cluster, "bare", 1, "node-2", json!({ "metadata": { "ownerReferences": null } }));
    policy(&cluster, json!({ "provider": "typo" }));
    migration(&cluster);
    for node in ["node-0", "node-1", "node-2"] {
        request_drain(&cluster, node);
    }
    let (clock, report) = reporter(&cluster, "test", Duration::ZERO);
    let replica =
        Replica::new(cluster.client(), Settings::default(), "test", "ops", clock, report).expect("valid");
    while_running(&cluster, &replica, pass(60)).await;
    let events = all(&cluster, "events");
    let has_event = |kind: &str, reason: &str| {
        events.iter().any(|event| event["regarding"]["kind"] == kind && event["reason"] == reason)
    };
    for (node, reason, text) in [
        ("node-0", "ProviderNotConfigured", "provider typo is not configured"),
        ("node-1", "Queued", "1 of 1 away"),
        ("node-2", "Blocked", "has no controller"),
    ] {
        assert!(waits_for(node, reason)(&cluster), "{}", summary(&cluster));
        assert_says(&status(&cluster, node), text);
        assert!(has_event("NodeDrain", reason), "{reason}: {events:?}");
    }
    assert_says(&pool_condition(&cluster, "Degraded"), "typo is not configured");
    assert!(has_event("NodePolicy", "Halted"), "{events:?}");

    policy(&cluster, json!({}));
    expect(&cluster, false, 5, waits_for("node-0", "NoProvider")).await;
    policy(&cluster, json!({ "provider": "cloud" }));
    expect(&cluster, false, 200, is_in("node-0", "Done")).await;
}

#[tokio::test(start_paused = true)]
async fn a_drain_starts_when_a_freeze_ends() {
    let cluster = with_nodes(7, 2);
    // The simulation starts at 08:00.
    let freeze = json!({ "schedule": "0 8 * * *", "duration": "1m", "maxUnavailable": 0 });
    policy(&cluster, json!({ "windows": [{ "schedule": "0 0 * * *", "duration": "1d" }, freeze] }));
    migration(&cluster);
    assert!(!operate(&cluster, false, 55, |cluster| is_cordoned(cluster, "node-0")).await);
    expect(&cluster, false, 8, |cluster| is_cordoned(cluster, "node-0")).await;
}
