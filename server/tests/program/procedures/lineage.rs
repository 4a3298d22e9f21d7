//! Restores around a recovery: the backups that they select, their revision, and the lineage that they keep.

use std::sync::Arc;

use engine::disk::DirDisk;

use super::SHARED_FLAGS;
use super::mistakes::{assert_has, default_revision, recover};
use super::recover::{GROUPS, number_after, resume_watch, run, run_at};
use super::standby::{EXISTING, add_standby, until_replicated};
use crate::common::hosts::Hosts;
use crate::common::{page, until};

const BACKUP: &str = "backup --to backups";

/// A time after all earlier writes, and before all later ones.
async fn now() -> jiff::Timestamp {
    let mut ticks = tokio::time::interval(std::time::Duration::from_millis(5));
    for _ in 0..2 {
        ticks.tick().await;
    }
    let time = jiff::Timestamp::now();
    ticks.tick().await;
    time
}

/// Member 0 with `site` set to `old`, and member 1, which was its standby and is promoted. Both are stopped.
async fn promote(flags: &str) -> Hosts {
    let mut hosts = Hosts::new(SHARED_FLAGS);
    hosts.start(0, 1, flags);
    add_standby(&mut hosts).await;
    hosts.put(0, "site", "old").await;
    until_replicated(&hosts, "site").await;
    run(&hosts, BACKUP).unwrap();
    hosts.stop(1);
    hosts.kill(0);
    recover(&hosts, 1).unwrap();
    hosts
}

#[tokio::test]
#[ignore = "slow"]
async fn no_time_after_a_promotion_selects_the_old_site() {
    for flags in ["", GROUPS] {
        let mut hosts = promote(flags).await;
        let mut times = Vec::new();
        // The old site's first backup is not stale yet.
        for value in ["first", "second"] {
            hosts.start(0, 1, flags);
            hosts.put(0, "site", "runs on").await;
            hosts.put(0, "only-there", "yes").await;
            times.push(now().await);
            hosts.put(0, "heartbeat", "yes").await;
            let report = run(&hosts, &format!("{BACKUP} --allow-stale")).unwrap();
            assert_eq!(report.contains("is stale"), value == "second");
            hosts.stop(0);
            hosts.start(1, 2, EXISTING);
            hosts.put(1, "site", value).await;
            run_at(&hosts, 1, BACKUP).unwrap();
            hosts.stop(1);
        }
        hosts.start(1, 2, EXISTING);
        let restore = |words: String| run_at(&hosts, 1, &format!("restore --from backups {words}"));
        let error = restore(format!("--at {} --prefix site", times[0])).unwrap_err();
        assert_has(&error, &["only up to the recovery at", "stale or replaced: only --at"]);
        restore(format!("--at {} --prefix site", times[1])).unwrap();
        assert_eq!(hosts.get(1, "site").await.as_deref(), Some("first"));
        let report = restore(format!("--at {} --data-dir whole", times[1])).unwrap().0;
        assert!(number_after(&report, "up to revision ") > 1_000_000_000, "{report}");
        assert_has(&restore("--prefix only --before-delete".into()).unwrap_err(), &["1 were not searched"]);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_deletion_from_before_two_recoveries_is_found() {
    for flags in ["", GROUPS] {
        let mut hosts = Hosts::new(SHARED_FLAGS);
        hosts.start(0, 1, flags);
        let revision = hosts.put(0, "shop/a", "1").await;
        hosts.connect(0).await.delete("shop/a", "").await;
        for _ in 0..2 {
            run(&hosts, BACKUP).unwrap();
            hosts.stop(0);
            recover(&hosts, 0).unwrap();
            hosts.start(0, 1, flags);
        }
        run(&hosts, BACKUP).unwrap();
        let (report, warnings) =
            run_at(&hosts, 0, "restore --from backups --prefix shop/ --before-delete").unwrap();
        assert_has(&(report + &warnings), &["before a recovery", &format!("at {revision}@")]);
        assert_eq!(hosts.get(0, "shop/a").await.as_deref(), Some("1"));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_default_bump_exceeds_recoveries_and_restores_that_no_backup_shows() {
    for flags in ["", GROUPS] {
        let mut hosts = Hosts::new(&format!("{SHARED_FLAGS} {flags}"));
        hosts.start(0, 1, "");
        let mut seen = hosts.put(0, "key", "value").await;
        run(&hosts, BACKUP).unwrap();
        for step in [
            "recover", "recover", "restore", "restore", "recover", "salvage", "restore", "recover", "restore",
        ] {
            hosts.stop(0);
            if step == "recover" {
                recover(&hosts, 0).unwrap();
            } else {
                let old = format!("old-{seen}");
                std::fs::rename(hosts.dir(0), hosts.root().join(&old)).unwrap();
                let from = if step == "salvage" { &old } else { "backups" };
                assert_eq!(hosts.create(&[step, "--from", from]), Some(0));
            }
            hosts.start(0, 1, "");
            let first = hosts.put(0, "key", step).await;
            assert!(first > seen + 2, "{step}: {first} after {seen}");
            assert_eq!(resume_watch(&hosts, seen + 1).await, first - 1, "{step}");
            seen = first;
        }

        hosts.stop(0);
        std::fs::remove_dir_all(hosts.dir(0)).unwrap();
        hosts.create(&["restore", "--from=backups", "--bump-revision=1000000000", "--mark-compacted"]);
        hosts.start(0, 1, "");
        let is_watched =
            async || page(hosts.address(0), "GET", "/metrics").await.text.contains("mvcc_watcher_total 1");
        tokio::select! {
            _ = resume_watch(&hosts, seen + 1) => panic!("the watch has an event"),
            () = until(is_watched) => {}
        }
        assert_has(&hosts.logs(0, "far beyond"), &["--bump-revision", "Restart all clients"]);
    }
}

#[tokio::test]
async fn a_member_that_awaits_its_bump_is_in_another_cluster_than_one_without_a_bump() {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(1);
    hosts.put(0, "key", "value").await;
    run(&hosts, BACKUP).unwrap();
    hosts.stop(0);
    let cluster_id = |(dir, flag): (&str, &str)| {
        run(&hosts, &format!("restore --from backups --data-dir {dir}{flag}")).unwrap();
        let disk = DirDisk::open(&hosts.root().join(dir)).unwrap();
        raft::Identity::load(&disk).unwrap().unwrap().origin.cluster_id
    };
    let [first, second, exact] =
        [("first", ""), ("second", ""), ("exact", " --bump-revision=0")].map(cluster_id);
    assert!(first == second && first != exact, "{first:x}, {second:x} and {exact:x}");
}

#[tokio::test]
#[ignore = "slow"]
async fn the_old_site_stays_stale_after_a_copy_a_restore_and_a_salvage() {
    for flags in ["", GROUPS] {
        let mut hosts = promote(flags).await;
        hosts.start(1, 2, EXISTING);
        hosts.announce_through(1, 2).await;
        hosts.start(2, 0, &format!("{} {EXISTING}", hosts.initial_cluster(&[1, 2])));
        hosts.put(2, "site", "new").await;
        run_at(&hosts, 2, "backup --to of-copy --clean").unwrap();
        [1, 2].into_iter().for_each(|n| hosts.kill(n));
        run(&hosts, "backup --from-data-dir m2 --newest-keys --to offline").unwrap();
        std::fs::rename(hosts.dir(0), hosts.root().join("old-site")).unwrap();
        hosts.shared_flags = format!("{SHARED_FLAGS} {flags}");

        for source in [["restore", "--from=of-copy"], ["restore", "--from=offline"], ["salvage", "--from=m2"]]
        {
            assert_eq!(hosts.create(&source), Some(0));
            let disk = Arc::new(DirDisk::open(&hosts.dir(0)).unwrap());
            let archive = raft::Archive::open(disk, hosts.settings(0, 1, "").engine).unwrap();
            assert!(matches!(archive.predecessors(), [one] if one.is_inherited() && one.peers.is_empty()));
            drop(archive);

            // A new location knows of the recovery only from the store.
            std::fs::remove_dir_all(hosts.root().join("backups")).unwrap();
            hosts.start(0, 1, "");
            let revision = hosts.put(0, "site", "restored").await;
            run(&hosts, BACKUP).unwrap();
            hosts.stop(0);
            hosts.start(0, 1, "--data-dir=old-site");
            hosts.put(0, "site", "runs on").await;
            assert_has(&run(&hosts, &format!("{BACKUP} --keep 1")).unwrap_err(), &["would be stale"]);
            assert_eq!(default_revision(&hosts), revision, "{source:?}");
            hosts.stop(0);
            std::fs::remove_dir_all(hosts.dir(0)).unwrap();
        }
    }
}
