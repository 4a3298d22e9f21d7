//! Every kind of file, with every kind of fault, on one of three members.

use std::path::PathBuf;

use super::cluster::{Cluster, Fault};
use crate::common::eventually;

const VICTIM: usize = 2;

#[tokio::test]
#[ignore = "slow"]
async fn every_fault_of_a_running_member_is_repaired() {
    each_cell(async |cluster, fault, place| {
        cluster.hosts.start_together(&[VICTIM], 3, "");
        fault.inject(place);
        assert_repaired(cluster).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn every_fault_of_a_stopped_member_is_repaired_or_has_a_remedy() {
    each_cell(async |cluster, fault, place| {
        fault.inject(place);
        if place.0.ends_with("IDENTITY") {
            cluster.hosts.spawn(VICTIM, 3, "");
            assert!(cluster.hosts.logs(VICTIM, "replace the member").contains("IDENTITY"));
            return cluster.hosts.kill(VICTIM);
        }
        cluster.hosts.start_together(&[VICTIM], 3, "");
        assert_repaired(cluster).await;
    })
    .await;
}

/// Waits for the repair of the running victim, and stops it.
async fn assert_repaired(cluster: &mut Cluster) {
    eventually("the repair", async || cluster.is_intact(VICTIM).then_some(())).await;
    cluster.serves_all(VICTIM).await;
    cluster.hosts.stop(VICTIM);
    assert!(cluster.is_intact(VICTIM));
}

/// Runs `cell` on the same files of the stopped victim. Nothing is written meanwhile, so they never become an
/// outdated copy.
async fn each_cell(cell: impl AsyncFn(&mut Cluster, Fault, &(PathBuf, u64))) {
    let mut cluster = Cluster::found();
    let dictionary = fill(&mut cluster).await;
    // After this restart the victim no longer leads, and has its successor's entries.
    cluster.hosts.stop(VICTIM);
    cluster.hosts.start_together(&[VICTIM], 3, "");
    cluster.hosts.stop(VICTIM);
    cluster.enable_scrub();
    let saved = cluster.files(VICTIM, "").into_iter().map(|path| (std::fs::read(&path).unwrap(), path));
    let saved: Vec<_> = saved.collect();
    let mut places = vec![
        cluster.place(VICTIM, ".run", 5),
        cluster.place(VICTIM, ".seg", 40),
        cluster.place(VICTIM, ".seg", 125),
    ];
    assert_ne!(places[1].0, places[2].0, "a sealed segment, and the newest");
    for name in [&dictionary, ".tab", "MANIFEST", "CURRENT", "IDENTITY", "PEERS", "COMMITTED", "RESERVE"] {
        let path = cluster.files(VICTIM, name).pop().expect(name);
        places.push((path.clone(), path.metadata().unwrap().len() / 2));
    }
    places.push((cluster.hosts.dir(VICTIM).join("LOG-END"), 20));
    for place in &places {
        for fault in [Fault::FlippedBit, Fault::ZeroedPage, Fault::Truncated, Fault::Deleted] {
            println!("{fault:?} at {place:?}");
            cluster.files(VICTIM, "").iter().try_for_each(std::fs::remove_file).unwrap();
            saved.iter().try_for_each(|(bytes, path)| std::fs::write(path, bytes)).unwrap();
            cell(&mut cluster, fault, place).await;
        }
    }
}

/// Gives the victim every kind of file. Returns the name of a dictionary's.
async fn fill(cluster: &mut Cluster) -> String {
    let mut count = 0;
    let train = async || {
        for _ in 0..32 {
            count += 1;
            let fields: String =
                (0..200u64).map(|at| format!("\"{:x}\":{},", at * at * 7919, count % (at + 1))).collect();
            cluster.put(0, format!("/registry/pods/{}", count % 32), fields).await;
        }
        engine::check::dictionaries(&cluster.disk(VICTIM)).ok()?.pop()
    };
    eventually("a dictionary", train).await;
    cluster.put_secrets(0..30).await;
    cluster.defragment().await;
    cluster.put_secrets(30..130).await;
    format!("{:08}.run", engine::check::dictionaries(&cluster.disk(VICTIM)).unwrap().pop().unwrap().run)
}
