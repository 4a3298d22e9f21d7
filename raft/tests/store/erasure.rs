//! After a defragmentation no file has a compacted value, or the log gives the reason.

use std::time::Duration;

use raft::Division;

use crate::compression::{compressing, value, write};
use crate::harness::cluster::Cluster;
use crate::harness::division::{spread, three};
use crate::harness::files_with;
use crate::harness::logs::warnings_of;

const PASSWORD: &str = "password=hunter2";

/// Whether a file of the member contains `text`.
fn holds(cluster: &Cluster, id: u64, text: &str) -> bool {
    !files_with(cluster.disk(id), text).is_empty()
}

/// Defragments a member, and returns its warnings about values that may remain.
async fn defragment(cluster: &Cluster, id: u64) -> String {
    let warnings = warnings_of(async { cluster.store(id).defragment().await.expect("it succeeds") }).await;
    warnings.into_iter().filter(|line| line.contains("compacted values may remain")).collect()
}

/// Deletes passwords from the index, a run and the log, among many live values. Returns the revision after
/// that.
async fn delete_passwords(cluster: &Cluster) -> i64 {
    let server = cluster.server(1);
    server.put("b-inline", PASSWORD).await;
    for key in ["c-in-run", "b-in-log"] {
        server.store.compact(server.store.revision()).await.expect("there is a new revision");
        server.store.defragment().await.expect("it succeeds");
        server.put(key, &PASSWORD.repeat(9)).await;
        server.put(&format!("{key}-live"), &"x".repeat(50_000)).await;
    }
    server.delete("b-inline").await;
    server.delete("c-in-run").await;
    server.put("b-in-log", "changed").await
}

#[tokio::test(start_paused = true)]
async fn one_defragmentation_erases_deleted_and_overwritten_values() {
    for (members, division) in [(1, Division::default()), (3, Division::default()), (3, three())] {
        let cluster = Cluster::divided(members, &division).started().await;
        if division == three() {
            spread(&cluster).await;
        }
        cluster.store(1).compact(delete_passwords(&cluster).await).await.unwrap();
        for id in (1..=members).rev() {
            assert!(holds(&cluster, id, PASSWORD));
            assert_eq!(defragment(&cluster, id).await, "", "member {id}, {division:?}");
            assert!(!holds(&cluster, id, PASSWORD), "member {id}, {division:?}");
            assert_eq!(cluster.server(id).get("c-in-run-live", 0).await.unwrap().value.len(), 50_000);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_watch_history_and_an_absent_member_are_reported() {
    let mut cluster = Cluster::start(3).await;
    cluster.kill(3).await;
    let revision = delete_passwords(&cluster).await;
    let newest = cluster.server(1).put("later", "").await;
    cluster.store(1).compact(revision).await.unwrap();
    let report = defragment(&cluster, 1).await;
    for part in ["watch history", "absent or lagging member", "written_since=\"1970-01-01T00:16:40Z\""] {
        assert!(report.contains(part), "{part}: {report}");
    }
    assert!(holds(&cluster, 1, PASSWORD));

    cluster.serve(3).await;
    cluster.store(1).compact(newest).await.unwrap();
    // The client gives up, and the work goes on.
    assert!(tokio::time::timeout(Duration::from_millis(1), cluster.store(1).defragment()).await.is_err());
    crate::harness::wait_while(Duration::from_secs(1), || holds(&cluster, 1, PASSWORD)).await;
}

#[tokio::test(start_paused = true)]
async fn a_defragmentation_frees_what_the_status_calls_reclaimable() {
    for (members, division) in [(1, Division::default()), (3, three())] {
        let cluster = Cluster::divided(members, &division).started().await;
        if division == three() {
            spread(&cluster).await;
        }
        let server = cluster.server(1);
        for later_writes in [1, 0] {
            server.fill(["c"; 20], &"x".repeat(5000)).await;
            server.store.compact(server.put("b", "").await).await.unwrap();
            server.fill(vec!["later"; later_writes], "").await;
            let before = server.store.status();
            server.store.defragment().await.unwrap();
            let after = server.store.status();
            // The defragmentation itself writes a table and some log entries.
            assert!(after.db_size < before.db_size_in_use + 10_000, "{before:?}, then {after:?}");
            assert_eq!(after.db_size_in_use, after.db_size, "{later_writes} later writes, {division:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_dictionary_keeps_a_part_of_a_deleted_value() {
    for division in [Division::default(), three()] {
        let cluster = compressing(Cluster::divided(3, &division)).await;
        write(cluster.server(1), "b").await;
        cluster.store(1).delete_range(crate::harness::delete("b/0", "b/099")).await.unwrap();
        cluster.store(1).compact(cluster.server(1).put("later", "").await).await.unwrap();
        for id in 1..=3 {
            assert_eq!(defragment(&cluster, id).await, "", "member {id}");
            assert_eq!(cluster.store(id).engine().dictionaries().len(), 1);
            assert!((0..20).all(|number| !holds(&cluster, id, &value(number)[620..640])), "member {id}");
            assert_eq!(cluster.server(id).get("b/099", 0).await.unwrap().value, value(99));
        }
    }
}
