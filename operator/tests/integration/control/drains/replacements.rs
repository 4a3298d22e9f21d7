//! Recycling stops when it does not help.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_migration_stops_after_three_unchanged_replacements_until_it_is_edited() {
    for (count, reuses_names) in [(6, false), (1, false), (6, true), (1, true)] {
        let cluster = Cluster::new(7);
        nodes(&cluster, count);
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
    let cluster = Cluster::new(7);
    nodes(&cluster, 1);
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
