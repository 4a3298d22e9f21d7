//! Nodes with data in emptyDir volumes and local PersistentVolumes.

use super::*;

fn pool() -> Cluster {
    let cluster = with_nodes(1, 3);
    policy(&cluster, json!({ "provider": "cloud", "deadline": { "after": "5m", "late": "Force" } }));
    cluster
}

/// Binds the claim `shop/data` to a disk of `node-0`.
fn bind_volume(cluster: &Cluster) {
    let term = json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": ["node-0"] }] });
    let spec = json!({
        "local": { "path": "/mnt/disk" },
        "claimRef": { "namespace": "shop", "name": "data" },
        "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } },
    });
    cluster.with(|world| world.put(&Id::new("persistentvolumes", "", "disk"), json!({ "spec": spec })));
}

fn place_empty_dir(cluster: &Cluster) {
    place(cluster, "web", 1, "node-0", json!({ "spec": { "volumes": [{ "name": "v", "emptyDir": {} }] } }));
}

#[tokio::test(start_paused = true)]
async fn local_data_blocks_a_drain_until_the_policy_allows_its_loss() {
    for (add, field) in [(bind_volume as fn(&Cluster), "localVolumes"), (place_empty_dir, "emptyDir")] {
        let cluster = pool();
        add(&cluster);
        request_drain(&cluster, "node-0");
        while_running(&cluster, &replica(&cluster, "one"), async {
            pass(600).await;
            assert!(waits_for("node-0", "Blocked")(&cluster), "{}", summary(&cluster));
            assert_eq!(cluster.with(|world| world.calls.get("PATCH nodes").copied()), None);
            patch(&cluster, "nodepolicies", "web", json!({ "spec": { "drain": { field: "Evict" } } }));
            within(&cluster, 90, field, |cluster| terminated(cluster) == 1).await;
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_permission_of_a_pod_outlasts_its_eviction_and_a_restart_of_the_operator() {
    let cluster = pool();
    bind_volume(&cluster);
    let template = json!({
        "metadata": { "annotations": { "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes": "v" } },
        "spec": { "volumes": [{ "name": "v", "persistentVolumeClaim": { "claimName": "data" } }] },
    });
    place(&cluster, "cache", 1, "node-0", template);
    request_drain(&cluster, "node-0");
    expect(&cluster, false, 30, |cluster| evictions(cluster) == 1).await;
    expect(&cluster, false, 90, |cluster| terminated(cluster) == 1).await;
}

#[tokio::test(start_paused = true)]
async fn an_interruption_evicts_at_once_despite_local_data() {
    let cluster = pool();
    bind_volume(&cluster);
    place_empty_dir(&cluster);
    taint(&cluster, "node-0", &[SPOT]);
    expect(&cluster, false, 10, |cluster| evictions(cluster) == 1).await;
    expect(&cluster, false, 90, |cluster| terminated(cluster) == 1).await;
}

#[tokio::test(start_paused = true)]
async fn data_that_the_watches_missed_undoes_the_drain_before_the_termination() {
    for (add, what) in
        [(bind_volume as fn(&Cluster), "PersistentVolume disk"), (place_empty_dir, "pod shop/web")]
    {
        let cluster = pool();
        place(&cluster, "slow", 1, "node-0", json!({}));
        cluster.with(|world| world.uses_full_grace = true);
        request_drain(&cluster, "node-0");
        while_running(&cluster, &replica(&cluster, "one"), async {
            within(&cluster, 30, "the pod is evicted", |cluster| evictions(cluster) == 1).await;
            // The watch of pods has read this deletion, but not yet delivered it, when the data appears.
            cluster.with(|world| {
                world.watch_delay = Duration::from_secs(3);
                let is_evicted = |pod: &Value| pod["spec"]["nodeName"] == "node-0";
                let pod = world.objects.iter().find(|(id, pod)| id.kind == "pods" && is_evicted(pod));
                world.take(&pod.expect("it is terminating").0.clone());
            });
            pass(2).await;
            add(&cluster);
            within(&cluster, 60, "it is undone", is_in("node-0", "Undone")).await;
            assert!(has_logged(&cluster, what), "{}", summary(&cluster));
            assert_eq!((terminated(&cluster), is_cordoned(&cluster, "node-0")), (0, false));
        })
        .await;
    }
}
