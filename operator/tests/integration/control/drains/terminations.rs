//! Machines that a provider cannot terminate, or that change between attempts. Tests that call an HTTP stub
//! use the real clock.

use super::*;
use crate::providers::ec2::{TERMINATE_IN_GROUP, failing_group};

const AT_MINIMUM: &str = "Terminating instance without replacement will violate group's min size constraint.";

/// A pool whose `node-0` has this provider ID.
fn pool(provider_id: &str) -> Cluster {
    let cluster = with_nodes(1, 3);
    patch(&cluster, "nodes", "node-0", json!({ "spec": { "providerID": provider_id } }));
    policy(&cluster, json!({ "provider": "cloud", "drain": { "loadBalancerDelay": "0s" } }));
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_fargate_node_is_drained_only_if_its_machine_is_kept() {
    let cluster = pool("aws:///eu-west-1a/0123abcd/fargate-ip-10-0-0-1.eu-west-1.compute.internal");
    let providers = failing_group("Action=", "Unexpected", "no request is needed").await;
    request_drain(&cluster, "node-0");
    while_running(&cluster, &replica_with(&cluster, "one", providers), async {
        pass(60).await;
        assert!(waits_for("node-0", "Blocked")(&cluster), "{}", summary(&cluster));
        assert_says(&status(&cluster, "node-0"), "is no instance of EC2");
        assert_eq!(cluster.with(|world| world.calls.get("PATCH nodes").copied()), None);
        patch(&cluster, "nodedrains", "node-0", json!({ "spec": { "keepMachine": true } }));
        within(&cluster, 5, "it is drained", is_in("node-0", "Drained")).await;
    })
    .await;
}

#[tokio::test]
async fn a_scale_down_at_the_minimum_of_the_group_is_undone() {
    let cluster = pool("aws:///eu-west-1a/i-7");
    let providers = failing_group(TERMINATE_IN_GROUP, "ValidationError", AT_MINIMUM).await;
    taint(&cluster, "node-0", &["ops.keelson.dev/scale-down"]);
    while_running(&cluster, &replica_with(&cluster, "one", providers), async {
        within(&cluster, 60, "it backs off", waits_for("node-0", "Scheduled")).await;
        let status = status(&cluster, "node-0");
        assert!(status["phase"] == "Undone" && !is_cordoned(&cluster, "node-0"), "{status}");
        assert_says(&status, AT_MINIMUM);
        assert_eq!(condition(&status, "Drained")["status"], "False");
        request_drain(&cluster, "node-1");
        patch(&cluster, "nodedrains", "node-1", json!({ "spec": { "keepMachine": true } }));
        within(&cluster, 60, "the budget is free", is_in("node-1", "Drained")).await;
    })
    .await;
}

#[tokio::test]
async fn bypassing_the_group_is_reported() {
    let cluster = pool("aws:///eu-west-1a/i-7");
    // The simulation checks deletions of nodes against its own provider.
    cluster
        .with(|world| world.terminated.insert("by the stub".to_owned(), "aws:///eu-west-1a/i-7".to_owned()));
    let providers = failing_group(TERMINATE_IN_GROUP, "AccessDenied", "no").await;
    request_drain(&cluster, "node-0");
    let terminated = within(&cluster, 60, "it is terminated", is_in("node-0", "Settling"));
    while_running(&cluster, &replica_with(&cluster, "one", providers), terminated).await;
    assert!(has_logged(&cluster, "bypasses any lifecycle hooks"), "{}", summary(&cluster));
}

/// Compute Engine reports a machine as gone if it is newer than `since`, or than the operation that the key
/// finds.
#[tokio::test(start_paused = true)]
async fn a_machine_that_is_recreated_between_attempts_gets_its_own_time_and_key() {
    let cluster = pool("gce://shop/eu-b/node-0");
    cluster.with(|world| world.provider_fails = true);
    patch(&cluster, "nodepolicies", "web", json!({ "spec": { "deadline": { "undoBackoff": "1m" } } }));
    request_drain(&cluster, "node-0");
    let next_request = async || {
        cluster.with(|world| world.provider_request.take());
        expect(&cluster, false, 90, |cluster| cluster.with(|world| !world.provider_request.is_null())).await;
        cluster.with(|world| world.provider_request.take())
    };
    let first = next_request().await;
    assert_eq!(first["idempotencyKey"], get(&cluster, "nodedrains", "node-0")["metadata"]["uid"]);
    patch(&cluster, "nodedrains", "node-0", json!({ "status": { "phase": "Undoing" } }));
    expect(&cluster, false, 10, is_in("node-0", "Undone")).await;
    reboot(&cluster, "node-0");
    let recreated_at = cluster.with(|world| world.now()).to_string();
    let second = next_request().await;
    assert!(second["since"].as_str() > Some(&recreated_at), "{second} {recreated_at}");
    assert_ne!(first["idempotencyKey"], second["idempotencyKey"]);
    cluster.with(|world| world.take(&Id::new("nodes", "", "node-0")));
    assert_eq!(next_request().await, second, "after a restart, and without the Node");
}
