//! Restores of the cluster from a backup, after which resource versions are reused.

use super::*;

/// Three nodes, with one pod on `node-0`.
fn one_pod() -> Cluster {
    let cluster = with_nodes(1, 3);
    policy(&cluster, json!({ "provider": "cloud" }));
    place(&cluster, "web", 1, "node-0", json!({}));
    cluster.with(|world| world.replicas.clear());
    cluster
}

/// Deletes the pod, lets the operator see that, and restores the state from before. Returns the lost version.
async fn lose_deletion(cluster: &Cluster, also_lost: impl FnOnce()) -> u64 {
    pass(30).await;
    let backup = cluster.with(|world| world.version);
    cluster.with(|world| {
        world.version += 1_000;
        let pod = world.objects.keys().find(|id| id.kind == "pods").cloned().expect("there is one");
        world.take(&pod);
    });
    also_lost();
    pass(2).await;
    cluster.with(|world| {
        let lost = world.version;
        world.restore(backup);
        lost
    })
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_a_restore_brought_back_is_evicted_before_the_termination() {
    let cluster = one_pod();
    while_running(&cluster, &replica(&cluster, "one"), async {
        lose_deletion(&cluster, || ()).await;
        request_drain(&cluster, "node-0");
        within(&cluster, 90, "the machine is terminated", |cluster| terminated(cluster) == 1).await;
        assert_eq!(evictions(&cluster), 1);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn watches_from_a_future_version_are_replaced() {
    let cluster = one_pod();
    while_running(&cluster, &replica(&cluster, "one"), async {
        lose_deletion(&cluster, || patch(&cluster, "nodes", "node-0", json!({}))).await;
        taint(&cluster, "node-0", &[SPOT]);
        within(&cluster, 65, "the pod is evicted", |cluster| evictions(cluster) == 1).await;
        assert!(has_logged(&cluster, "resource versions went back"));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_is_seen_although_the_lost_versions_are_reached_again() {
    let cluster = one_pod();
    while_running(&cluster, &replica(&cluster, "one"), async {
        let lost = lose_deletion(&cluster, || patch(&cluster, "nodes", "node-0", json!({}))).await;
        cluster.with(|world| world.silent_before = Some(tokio::time::Instant::now()));
        taint(&cluster, "node-0", &[SPOT]);
        cluster.with(|world| world.version = lost);
        within(&cluster, 32, "the pod is evicted", |cluster| evictions(cluster) == 1).await;
    })
    .await;
}
