//! Recycling stops when it does not help.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_migration_stops_after_three_unchanged_replacements_until_it_is_edited() {
    for (count, reuses_names) in [(6, false), (1, false), (6, true), (1, true)] {
        let cluster = with_nodes(7, count);
        cluster.with(|world| (world.kernel, world.reuses_names) = ("6.8.0-48", reuses_names));
        policy(&cluster, json!({ "provider": "cloud" }));
        migration(&cluster);
        run_for(&cluster, 1_000).await;
        assert_eq!(terminated(&cluster), 3, "{count} {reuses_names}: {}", summary(&cluster));
        let status = get(&cluster, "nodemigrations", "kernel")["status"].clone();
        assert_eq!(status["phase"], "Paused");
        assert_eq!(condition(&status, "Stalled")["reason"], "ReplacementsIneffective");

        cluster.with(|world| {
            let drains: Vec<Id> =
                world.objects.keys().filter(|id| id.kind == "nodedrains").cloned().collect();
            drains.iter().take(2).for_each(|id| world.take(id));
            world.kernel = "6.8.0-101";
        });
        run_for(&cluster, 400).await;
        assert_eq!(terminated(&cluster), 3, "expired history does not resume it");
        patch(&cluster, "nodemigrations", "kernel", json!({ "metadata": { "generation": 2 } }));
        expect(&cluster, false, 2_000, is_completed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_resets_the_age_of_a_drained_node() {
    let cluster = with_nodes(7, 1);
    let expired = json!({ "ops.keelson.dev/expires-at": "2020-01-01T00:00:00Z" });
    patch(&cluster, "nodes", "node-0", json!({ "metadata": { "annotations": expired } }));
    policy(&cluster, json!({ "expireAfter": "10m", "jitterPercent": 0 }));
    run_for(&cluster, 1_000).await;
    assert!(waits_for("node-0", "NoProvider")(&cluster), "{}", summary(&cluster));
    reboot(&cluster, "node-0");
    expect(&cluster, false, 10, is_in("node-0", "Done")).await;
    assert!(!operate(&cluster, false, 580, |cluster| is_cordoned(cluster, "node-0")).await);
    expect(&cluster, false, 40, |cluster| is_cordoned(cluster, "node-0")).await;
}

#[tokio::test(start_paused = true)]
async fn a_migration_whose_replacements_never_join_stops_at_its_budget() {
    let cluster = with_nodes(7, 3);
    cluster.with(|world| world.replacements_join = false);
    policy(&cluster, json!({ "provider": "cloud", "settle": "1m" }));
    migration(&cluster);
    run_for(&cluster, 1_000).await;
    assert_eq!(terminated(&cluster), 1, "{}", summary(&cluster));
    for (status, kind, holds) in [
        (&status(&cluster, "node-0"), "Waiting", "True"),
        (&get(&cluster, "nodepolicies", "web")["status"], "Degraded", "True"),
        (&get(&cluster, "nodemigrations", "kernel")["status"], "Progressing", "False"),
    ] {
        let condition = condition(status, kind);
        assert_eq!([&condition["status"], &condition["reason"]], [holds, "ReplacementMissing"], "{kind}");
        assert_says(&condition, "no replacement for node node-0");
    }
    let drains = all(&cluster, "nodedrains");
    run_for(&cluster, 300).await;
    assert_eq!(all(&cluster, "nodedrains"), drains, "a new leader keeps waiting, without writes");

    cluster.with(|world| world.add_node("late", &json!({}), "6.8.0-101", "late"));
    run_for(&cluster, 1_000).await;
    assert_eq!(terminated(&cluster), 2, "one replacement allows one more drain");

    let autoscaled = json!({ "ops.keelson.dev/autoscaled": "true" });
    patch(&cluster, "nodepolicies", "web", json!({ "metadata": { "annotations": autoscaled } }));
    expect(&cluster, false, 1_000, is_completed).await;
}

#[tokio::test(start_paused = true)]
async fn a_deadline_that_exceeds_the_lifetime_is_reported_and_drains_no_new_node() {
    let cluster = with_nodes(7, 3);
    policy(&cluster, json!({ "provider": "cloud", "lifetime": { "max": "2h", "startAfter": "1h" } }));
    run_for(&cluster, 3_590).await;
    assert!(all(&cluster, "nodedrains").is_empty(), "{}", summary(&cluster));
    let valid = pool_condition(&cluster, "Valid");
    assert_eq!([&valid["status"], &valid["reason"]], ["False", "LifetimeConflict"]);
    expect(&cluster, false, 2_400, |cluster| terminated(cluster) == 3).await;
}

#[tokio::test(start_paused = true)]
async fn a_replacement_counts_even_if_it_is_removed_first() {
    let cluster = with_nodes(7, 1);
    let join = |name: &str, kernel| cluster.with(|world| world.add_node(name, &json!({}), kernel, name));
    for name in ["a", "b", "c"] {
        join(name, "6.8.0-101");
    }
    cluster.with(|world| (world.replacements_join, world.undeletable) = (false, "old-0"));
    policy(&cluster, json!({ "provider": "cloud", "budget": { "maxUnavailable": 2 } }));
    migration(&cluster);
    run_for(&cluster, 10).await;
    join("wrong", "6.8.0-48");
    expect(&cluster, false, 200, is_in("wrong", "Settling")).await;
    join("right", "6.8.0-101");
    expect(&cluster, false, 10, is_in("wrong", "Done")).await;
    cluster.with(|world| world.undeletable = "");
    expect(&cluster, false, 200, is_in("node-0", "Done")).await;
    assert_eq!(status(&cluster, "node-0")["replacedBy"], "wrong");
}

#[tokio::test(start_paused = true)]
async fn a_missing_replacement_has_a_metric_until_it_joins() {
    let cluster = with_nodes(7, 1);
    cluster.with(|world| world.replacements_join = false);
    policy(&cluster, json!({ "provider": "cloud", "settle": "1m" }));
    migration(&cluster);
    let replica = replica(&cluster, "one");
    let is_reported = || replica.answer("/metrics").1.contains(r#"replacements_missing{policy="web"} 1"#);
    while_running(&cluster, &replica, async {
        pass(60).await;
        assert!(!is_reported());
        pass(100).await;
        assert!(is_reported());
        cluster.with(|world| world.add_node("late", &json!({}), "6.8.0-101", "late"));
        within(&cluster, 5, "the series ends", |_| !is_reported()).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_deleted_during_its_termination_holds_the_budget() {
    let cluster = with_nodes(7, 3);
    cluster.with(|world| world.undeletable = "old-0");
    policy(&cluster, json!({ "provider": "cloud" }));
    migration(&cluster);
    expect(&cluster, false, 30, waits_for("node-0", "ProviderError")).await;
    cluster.with(|world| world.take(&Id::new("nodes", "", "node-0")));
    run_for(&cluster, 30).await;
    assert_eq!(all(&cluster, "nodedrains").len(), 1, "{}", summary(&cluster));
}
