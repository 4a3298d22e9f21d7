//! Drains that run beside autoscalers, termination handlers and load balancers. What only concerns plans is
//! in `golden/other_tools`.

use super::*;

const MAINTENANCE: &str = "aws-node-termination-handler/scheduled-maintenance";
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

fn with_provider() -> Cluster {
    let cluster = with_nodes(10, 3);
    place(&cluster, "web", 2, "node-0", json!({}));
    policy(&cluster, json!({ "provider": "cloud" }));
    cluster
}

fn exclusion(cluster: &Cluster) -> Value {
    get(cluster, "nodes", "node-0")["metadata"]["labels"][EXCLUDED].clone()
}

#[tokio::test(start_paused = true)]
async fn a_withdrawn_notice_undoes_its_drain_and_a_new_one_starts_another() {
    for notice in [SPOT, MAINTENANCE, "ops.keelson.dev/scale-down"] {
        let cluster = with_provider();
        protect(&cluster, "web", 0).await;
        for _ in 0..2 {
            taint(&cluster, "node-0", &[notice]);
            expect(&cluster, false, 5, |cluster| is_cordoned(cluster, "node-0")).await;
            taint(&cluster, "node-0", &[]);
            expect(&cluster, false, 10, |cluster| all(cluster, "nodedrains").is_empty()).await;
            assert!(!is_cordoned(&cluster, "node-0") && exclusion(&cluster).is_null(), "{notice}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_withdrawn_notice_no_longer_forces_a_drain_with_another_cause() {
    let cluster = with_provider();
    protect(&cluster, "web", 0).await;
    request_drain(&cluster, "node-0");
    taint(&cluster, "node-0", &[SPOT]);
    run_for(&cluster, 10).await;
    taint(&cluster, "node-0", &[]);
    operate(&cluster, true, 200, |_| false).await;
    taint(&cluster, "node-0", &[SPOT]);
    operate(&cluster, true, 60, |_| false).await;
    assert_eq!(pods_on(&cluster, "node-0"), 2, "the second notice has its own deadline");
    expect(&cluster, true, 65, |cluster| pods_on(cluster, "node-0") == 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_machine_in_maintenance_is_drained_once_and_not_terminated() {
    for notice in [MAINTENANCE, "cloud.google.com/impending-node-termination"] {
        let cluster = with_provider();
        taint(&cluster, "node-0", &[notice]);
        patch(&cluster, "nodes", "node-0", json!({ "spec": { "unschedulable": true } }));
        run_for(&cluster, 200).await;
        assert!(waits_for("node-0", "OtherTool")(&cluster), "{}", summary(&cluster));
        // The other tool lifts its cordon first, and its taint later.
        patch(&cluster, "nodes", "node-0", json!({ "spec": { "unschedulable": null } }));
        reboot(&cluster, "node-0");
        run_for(&cluster, 60).await;
        assert!(!is_cordoned(&cluster, "node-0"), "{}", summary(&cluster));
        assert_eq!((all(&cluster, "nodedrains").len(), terminated(&cluster)), (1, 0));
        taint(&cluster, "node-0", &[]);
        run_for(&cluster, 5).await;
        taint(&cluster, "node-0", &[notice]);
        expect(&cluster, false, 5, |cluster| is_cordoned(cluster, "node-0")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_machine_does_not_inherit_the_notice_of_the_old_one() {
    for notice in [SPOT, "ops.keelson.dev/interruption"] {
        let cluster = with_provider();
        cluster.with(|world| world.reuses_names = true);
        taint(&cluster, "node-0", &[notice]);
        run_for(&cluster, 400).await;
        assert_eq!(terminated(&cluster), 1, "{}", summary(&cluster));
    }
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_an_autoscaler_claims_is_left_to_it() {
    let cluster = with_provider();
    request_drain(&cluster, "node-0");
    taint(&cluster, "node-0", &["ToBeDeletedByClusterAutoscaler"]);
    run_for(&cluster, 200).await;
    assert_eq!(terminated(&cluster), 0);
    assert_says(&status(&cluster, "node-0"), "ToBeDeletedByClusterAutoscaler");
    taint(&cluster, "node-0", &[]);
    expect(&cluster, false, 20, |cluster| terminated(cluster) == 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_leaves_load_balancers_after_its_pods_and_before_its_machine() {
    let cluster = with_provider();
    policy(&cluster, json!({ "provider": "cloud", "drain": { "loadBalancerDelay": "1m" } }));
    request_drain(&cluster, "node-0");
    expect(&cluster, false, 60, |cluster| exclusion(cluster).is_string()).await;
    assert_eq!(pods_on(&cluster, "node-0"), 0);
    run_for(&cluster, 55).await;
    assert!(terminated(&cluster) == 0 && waits_for("node-0", "LoadBalancers")(&cluster));
    expect(&cluster, false, 10, |cluster| terminated(cluster) == 1).await;
}

#[tokio::test(start_paused = true)]
async fn an_exclusion_that_others_set_is_kept() {
    let cluster = with_provider();
    policy(&cluster, json!({}));
    patch(&cluster, "nodes", "node-0", json!({ "metadata": { "labels": { EXCLUDED: "true" } } }));
    request_drain(&cluster, "node-0");
    run_for(&cluster, 60).await;
    reboot(&cluster, "node-0");
    expect(&cluster, false, 10, is_in("node-0", "Done")).await;
    assert_eq!(exclusion(&cluster), "true");
}
