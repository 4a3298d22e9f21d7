//! Outages of the API server and of providers. Times are those of the paused clock.

use super::*;

/// Sixteen concurrent drains among 34 nodes, in a pool without a provider.
fn sixteen_drains() -> Cluster {
    let cluster = with_nodes(1, 34);
    policy(&cluster, json!({ "budget": { "maxUnavailable": 16, "maxPerZone": 16 } }));
    (0..16).for_each(|number| request_drain(&cluster, &format!("node-{number}")));
    cluster
}

/// Makes all waiting drains proceed at the same moment.
fn name_provider(cluster: &Cluster) {
    patch(
        cluster,
        "nodepolicies",
        "web",
        json!({ "metadata": { "generation": 2 }, "spec": { "provider": "cloud" } }),
    );
}

#[tokio::test(start_paused = true)]
async fn work_resumes_soon_after_concurrent_failures() {
    for (is_provider, seconds) in [(false, 7), (true, 4), (false, 200)] {
        let cluster = sixteen_drains();
        while_running(&cluster, &replica(&cluster, "one"), async {
            pass(30).await;
            cluster.with(|world| match is_provider {
                true => world.provider_fails = true,
                false => world.throttles = |method, id| method != "GET" && id.kind != "leases",
            });
            name_provider(&cluster);
            pass(seconds).await;
            assert!(has_logged(&cluster, " fails") && terminated(&cluster) == 0, "{}", summary(&cluster));
            cluster.with(|world| {
                world.provider_fails = false;
                world.throttles = |_, _| false;
            });
            within(&cluster, 12, "all drains resume", |cluster| terminated(cluster) == 16).await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_notice_does_not_wait_for_the_error_budget() {
    let cluster = sixteen_drains();
    while_running(&cluster, &replica(&cluster, "one"), async {
        pass(30).await;
        cluster.with(|world| world.throttles = |_, _| true);
        name_provider(&cluster);
        within(&cluster, 2, "the budget is spent", |cluster| has_logged(cluster, "the API server fails"))
            .await;
        cluster.with(|world| world.throttles = |_, _| false);
        taint(&cluster, "node-20", &[SPOT]);
        within(&cluster, 3, "the notice is acted on", |cluster| is_cordoned(cluster, "node-20")).await;
    })
    .await;
}

fn silence_watches(cluster: &Cluster) {
    cluster.with(|world| world.silent_before = Some(tokio::time::Instant::now()));
}

#[tokio::test(start_paused = true)]
async fn a_policy_that_is_paused_unseen_starts_no_drain() {
    for is_refused in [true, false] {
        let cluster = with_nodes(1, 3);
        policy(&cluster, json!({ "expireAfter": "60s" }));
        let replica = replica(&cluster, "one");
        while_running(&cluster, &replica, async {
            pass(10).await;
            if is_refused {
                cluster.with(|world| world.throttles = |method, id| method == "GET" && id.name.is_empty());
            }
            // With jitter, the nodes become due between 48 s and 60 s.
            pass(35).await;
            silence_watches(&cluster);
            patch(&cluster, "nodepolicies", "web", json!({ "spec": { "pause": true } }));
            pass(25).await;
            assert_eq!((replica.answer("/readyz").0 == 503, replica.answer("/livez").0), (is_refused, 200));
            cluster.with(|world| world.throttles = |_, _| false);
            pass(12).await;
            assert_eq!(replica.answer("/readyz").0, 200);
            assert!(all(&cluster, "nodedrains").is_empty(), "{}", summary(&cluster));
            patch(&cluster, "nodepolicies", "web", json!({ "spec": { "pause": false } }));
            within(&cluster, 5, "work resumes", |cluster| is_cordoned(cluster, "node-0")).await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_stale_kind_holds_voluntary_drains_only() {
    let cluster = with_nodes(1, 6);
    policy(&cluster, json!({ "budget": { "maxUnavailable": 3 } }));
    while_running(&cluster, &replica(&cluster, "one"), async {
        pass(5).await;
        cluster.with(|world| world.throttles = |_, id| id.kind == "poddisruptionbudgets");
        pass(30).await;
        request_drain(&cluster, "node-0");
        taint(&cluster, "node-1", &[SPOT]);
        within(&cluster, 3, "the notice is acted on", is_in("node-1", "Drained")).await;
        pass(60).await;
        assert!(!is_cordoned(&cluster, "node-0"));
        cluster.with(|world| world.throttles = |_, _| false);
        within(&cluster, 12, "work resumes", is_in("node-0", "Drained")).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_notice_that_arrives_while_a_new_leader_lists_is_seen() {
    let cluster = with_nodes(1, 3);
    cluster.with(|world| world.node_list_delay = Duration::from_secs(4));
    while_running(&cluster, &replica(&cluster, "one"), async {
        // The first list has arrived, and the leader's is in transit.
        pass(6).await;
        taint(&cluster, "node-1", &[SPOT]);
        within(&cluster, 5, "the notice is acted on", |cluster| is_cordoned(cluster, "node-1")).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn silent_watches_reopen_well_within_a_notice() {
    let cluster = with_nodes(1, 3);
    while_running(&cluster, &replica(&cluster, "one"), async {
        pass(1).await;
        silence_watches(&cluster);
        taint(&cluster, "node-1", &[SPOT]);
        within(&cluster, 31, "the notice is acted on", |cluster| is_cordoned(cluster, "node-1")).await;
        assert!(has_logged(&cluster, "the watch connection is silent"));
    })
    .await;
}
