//! Outages of the API server and of providers. Times are those of the paused clock.

use super::*;

/// Sixteen concurrent drains among 34 nodes, in a pool without a provider.
fn sixteen_drains() -> Cluster {
    let cluster = Cluster::new(1);
    nodes(&cluster, 34);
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
