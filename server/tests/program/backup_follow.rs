//! `keelson backup --follow`, and the summary of a location. `scripts/tests/backup/follow.sh` runs it under load,
//! and on S3.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::process::Stdio;

use serde_json::Value;
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::protocol::pb::mvccpb::KeyValue;

use crate::backup_faults::now;
use crate::backups::expect;
use crate::common::hosts::Hosts;
use crate::common::kv::{deletion, put_leased, range};
use crate::common::program::{Lines, Running, outcome, port};
use crate::common::scrape::metric;
use crate::common::surroundings::with_limits;
use crate::common::{connect, eventually, local, paths, soon};
use crate::encrypted_backups::{contains, keygen};

const LAST_BACKUP: &str = r#"keelson_last_backup_timestamp_seconds{kind="incremental"}"#;

fn run(hosts: &Hosts, args: &str) -> (bool, String) {
    outcome(hosts.keelson(args).output())
}

#[track_caller]
fn check(hosts: &Hosts, args: &str, want: Result<&str, &str>) {
    expect(run(hosts, args), want);
}

/// Starts a follower of `members`, whose location is `bk`.
fn follow(hosts: &Hosts, members: &[usize], flags: &str) -> (Running, Lines) {
    let endpoints = Vec::from_iter(members.iter().map(|n| hosts.client_url(*n))).join(",");
    let args = format!("backup --follow --to bk --endpoints {endpoints} {flags}");
    Running::begin(hosts.keelson(&args).stdout(Stdio::null()))
}

fn summary(hosts: &Hosts) -> Value {
    serde_json::from_str(&run(hosts, "backup --to bk --list --json").1).unwrap_or_default()
}

/// Waits until the summary of the location is as `wanted`.
async fn until_listed(hosts: &Hosts, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    let listed = async || {
        // Each attempt is a process.
        tokio::time::sleep(std::time::Duration::from_millis(400)).await;
        Some(summary(hosts)).filter(&wanted)
    };
    eventually(what, listed).await
}

async fn until_stored(hosts: &Hosts, revision: i64) -> Value {
    until_listed(hosts, "the revision in the location", |it| it["newest"]["revision"] == revision).await
}

fn increments(hosts: &Hosts) -> Vec<std::path::PathBuf> {
    let mut all = paths(hosts.root().join("bk"));
    all.retain(|path| path.file_name().unwrap().to_str().unwrap().starts_with("log-"));
    all.sort();
    all
}

async fn keys(hosts: &Hosts, n: usize) -> Vec<KeyValue> {
    let all = async || hosts.connect(n).await.kv().range(range("\0", "\0")).await.ok();
    eventually("the keys", all).await.into_inner().kvs
}

/// Restores the location with `flags`, as a cluster of its own.
fn restored(hosts: &Hosts, flags: &str) -> Hosts {
    let mut target = Hosts::new("");
    let flags = format!("restore --from {}/bk --bump-revision=0 {flags}", hosts.root().display());
    assert_eq!(target.create(&Vec::from_iter(flags.split_whitespace())), Some(0));
    target.start(0, 1, "");
    target
}

#[tokio::test]
async fn a_location_tells_its_gaps_and_its_age_and_a_member_remembers_its_backup() {
    let mut hosts = Hosts::new("").found(1);
    let backup = format!("backup --to bk --endpoints {}", hosts.address(0));
    for (compacted, gap) in [(0, None), (5, None), (10, Some("revisions 8 to 9,"))] {
        for value in ["a", "b", "c"] {
            hosts.put(0, "k", value).await;
        }
        if compacted > 0 {
            hosts.compact(0, compacted).await;
        }
        for output in [run(&hosts, &backup), run(&hosts, "backup --to bk --list --max-age 1h")] {
            assert_eq!(output.1.contains("gap"), gap.is_some(), "{}", output.1);
            expect(output, Ok(gap.unwrap_or("")));
        }
    }
    let summary = summary(&hosts);
    assert_eq!((&summary["newest"]["revision"], &summary["oldest"]["revision"]), (&10.into(), &1.into()));
    assert_eq!((&summary["gaps"][0]["last_revision"], &summary["follower"]), (&9.into(), &Value::Null));
    check(&hosts, "backup --to bk --list --max-age 1ms", Err("exceeds --max-age"));
    check(&hosts, "backup --to bk --max-age 1h", Err("--list"));
    check(&hosts, "backup --to bk --follow --clean", Err("cannot be used with"));

    let stored = metric(hosts.address(0), LAST_BACKUP).await;
    hosts.restart(0, 1);
    assert!(stored > 0.0 && metric(hosts.address(0), LAST_BACKUP).await == stored);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_follower_leaves_no_gap_through_compactions_lost_members_and_a_takeover() {
    let mut hosts = Hosts::new("--raft-groups=3 --raft-boundaries=h,p --bcrypt-cost=4").found(3);
    keygen(hosts.root(), "key");
    let (flags, identity) =
        ("--recipients-file key.pub", format!("--identity {}/key", hosts.root().display()));
    let (first, _log) = follow(&hosts, &[0, 1, 2], flags);
    until_stored(&hosts, 1).await;
    let (_second, log) = follow(&hosts, &[0, 1, 2], flags);
    log.find("waiting to take over");

    let client = connect(hosts.address(2)).await;
    soon(client.lease().lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 600 })).await.unwrap();
    soon(client.auth().role_add(pb::AuthRoleAddRequest { name: "late".to_owned() })).await.unwrap();
    soon(put_leased(&client, "leased", "v", 7)).await;
    let (mut first, mut states) = (Some(first), Vec::new());
    for fault in ["none", "stall", "kill", "takeover"] {
        match fault {
            "stall" => hosts.signal(0, "STOP"),
            "kill" => {
                hosts.signal(0, "CONT");
                hosts.kill(1);
            }
            "takeover" => first = None,
            _ => {}
        }
        hosts.put(2, "a", &format!("a secret of {fault}")).await;
        let revision = hosts.put(2, "z", fault).await;
        states.push((revision, keys(&hosts, 2).await, now()));
        let newest = hosts.put(2, "m", fault).await;
        hosts.compact(2, newest).await;
        until_stored(&hosts, newest).await;
    }
    assert!(first.is_none());
    let is_folded = |it: &Value| it["backups"][1].is_object() && it["follower"]["current"] == true;
    let summary = until_listed(&hosts, "the second follower's backup", is_folded).await;
    assert_eq!(summary["gaps"], Value::Array(Vec::new()));
    check(&hosts, "backup --to bk --list --max-age 1ms", Ok("follower: alive\n"));
    // The increments of the first backup become one, and the second may have the last of them too.
    eventually("the fold", async || (increments(&hosts).len() <= 3).then_some(())).await;
    assert!(increments(&hosts).iter().all(|it| !contains(&std::fs::read(it).unwrap(), "a secret")));

    let [_, (revision, at_revision, _), (_, at_time, time), _] = &states[..] else { panic!("four faults") };
    assert_eq!(keys(&restored(&hosts, &format!("{identity} --at {revision}")), 0).await, *at_revision);
    let by_time = restored(&hosts, &format!("{identity} --at {time}"));
    assert_eq!(keys(&by_time, 0).await, *at_time);
    let client = connect(by_time.address(0)).await;
    assert_eq!(
        soon(client.auth().role_list(pb::AuthRoleListRequest {})).await.unwrap().into_inner().roles,
        ["late"]
    );
    let lease =
        soon(client.lease().lease_time_to_live(pb::LeaseTimeToLiveRequest { id: 7, keys: true })).await;
    assert_eq!(lease.unwrap().into_inner().keys, ["leased"]);
    check(&hosts, &format!("diff --from bk {identity} --rev {}..{revision}", states[0].0), Ok("2 changed"));
    check(&hosts, "check bk", Ok("all intact"));
    check(&hosts, &format!("check bk {identity}"), Ok("all intact"));
}

#[tokio::test]
#[ignore = "slow"]
async fn increments_are_restored_into_a_cluster_and_their_corruption_is_named() {
    let hosts = Hosts::new("").found(1);
    let (address, metrics) = (hosts.address(0), local(port()));
    let (follower, _log) = follow(&hosts, &[0], &format!("--listen-metrics {metrics}"));
    until_stored(&hosts, 1).await;
    for key in ["a", "b"] {
        until_stored(&hosts, hosts.put(0, key, "v").await).await;
    }
    let deleted = soon(hosts.connect(0).await.kv().delete_range(deletion("a", "c"))).await.unwrap();
    let revision = deleted.into_inner().header.unwrap().revision;
    hosts.compact(0, revision).await;
    until_stored(&hosts, revision).await;
    eventually("the metric", async || {
        (metric(metrics, "keelson_backup_revision").await == 4.0).then_some(())
    })
    .await;
    assert!(metric(metrics, "keelson_backup_current_timestamp_seconds").await > 0.0);
    check(&hosts, "backup --to bk", Err("another backup is running, or a follower"));
    check(&hosts, "backup --to m0 --follow", Err("m0 is a data directory"));
    drop(follower);
    check(&hosts, "backup --to bk --list --max-age 1ms", Err("follower: stopped"));
    check(
        &hosts,
        &format!("restore --from bk --prefix= --before-delete --endpoints {address}"),
        Ok("2 recreated"),
    );

    let all = increments(&hosts);
    let second = all.iter().find(|path| path.to_str().unwrap().split('-').rev().nth(4) == Some("3")).unwrap();
    let mut bytes = std::fs::read(second).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(second, bytes).unwrap();
    let name = second.file_name().unwrap().to_str().unwrap();
    for args in ["check bk", "backup --to bk --check", "restore --from bk --data-dir new"] {
        check(&hosts, args, Err(name));
    }
    check(&hosts, "restore --from bk --data-dir new", Err("without this file, --at 2 restores"));
    std::fs::remove_file(second).unwrap();
    for args in ["check bk", "backup --to bk --list --max-age 1h", "restore --from bk --data-dir new"] {
        check(&hosts, args, Err("an increment of its log is missing; --at 2 restores"));
    }
    check(&hosts, "restore --from bk --data-dir new --at 2", Ok("up to revision 2"));
    check(&hosts, &format!("backup --to bk --keep 1 --endpoints {address}"), Ok("old backups removed: 1"));
    assert_eq!(increments(&hosts), [] as [std::path::PathBuf; 0]);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_follower_takes_a_backup_when_it_has_fallen_too_far_behind_or_files_vanish() {
    let mut hosts = Hosts::new("--log-segment-bytes=1048576").found(1);
    let (follower, log) = follow(&hosts, &[0], "");
    until_listed(&hosts, "the follower", |it| it["follower"]["current"] == true).await;
    until_stored(&hosts, hosts.put(0, "k", "copied").await).await;
    follower.signal("STOP");
    // This ends what the member retains for the follower.
    hosts.restart(0, 1);
    hosts.purge_log(&[0]).await;
    follower.signal("CONT");
    log.find("no longer has the log");
    until_listed(&hosts, "the gap", |it| it["gaps"][0]["first_revision"] == 3).await;
    let summary = until_stored(&hosts, hosts.put(0, "k", "copied again").await).await;
    assert_eq!(summary["backups"].as_array().unwrap().len(), 2);
    check(&hosts, "restore --from bk --data-dir before --at 2", Ok("up to revision 2"));
    check(&hosts, "restore --from bk --data-dir within --at 3", Err("no backup covers that revision"));

    // The location loses all its files, and then one increment.
    paths(hosts.root().join("bk")).into_iter().for_each(|path| std::fs::remove_file(path).unwrap());
    log.find("has vanished from bk");
    until_listed(&hosts, "a new backup", |it| it["follower"]["current"] == true).await;
    let revision = hosts.put(0, "k", "in a lost increment").await;
    until_stored(&hosts, revision).await;
    increments(&hosts).into_iter().for_each(|path| std::fs::remove_file(path).unwrap());
    log.find("an increment has vanished");
    until_stored(&hosts, revision).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_backup_that_does_not_fit_leaves_its_room_to_the_increments() {
    let hosts = Hosts::new("--value-compression=false").found(1);
    let command = hosts.keelson(&format!("backup --follow --to bk --endpoints {}", hosts.client_url(0)));
    // No file can exceed 256 KiB: each increment fits, but not the segment that has them all.
    let (_follower, log) = Running::begin(
        with_limits(&command, "trap '' XFSZ && ulimit -f 512")
            .current_dir(hosts.root())
            .stdout(Stdio::null()),
    );
    until_listed(&hosts, "the follower", |it| it["follower"]["current"] == true).await;
    for _ in 0..2 {
        until_stored(&hosts, hosts.put(0, "k", &"v".repeat(150_000)).await).await;
    }
    let location = hosts.root().join("bk");
    let unlisted = location.join("0badcafe-00000012.tab");
    std::fs::write(&unlisted, "copied before the failure").unwrap();
    // This makes a backup due.
    std::fs::remove_file(location.join("follower.backup")).unwrap();
    log.find("File too large");
    let summary = until_stored(&hosts, hosts.put(0, "k", "after the failure").await).await;
    assert_eq!(summary["backups"].as_array().unwrap().len(), 1);
    assert!(!unlisted.exists());
    let is_partial = |path: &std::path::PathBuf| path.extension().is_some_and(|it| it == "part");
    eventually("no partial file", async || (!paths(&location).iter().any(is_partial)).then_some(())).await;
    assert_eq!(restored(&hosts, "").get(0, "k").await.unwrap(), "after the failure");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_that_was_rolled_back_or_emptied_is_not_followed() {
    let mut hosts = Hosts::new("").found(1);
    hosts.put(0, "k", "old").await;
    hosts.stop(0);
    let snapshot = hosts.root().join("snapshot");
    std::fs::create_dir(&snapshot).unwrap();
    for path in paths(hosts.dir(0)).into_iter().filter(|path| path.is_file()) {
        std::fs::copy(&path, snapshot.join(path.file_name().unwrap())).unwrap();
    }
    hosts.start(0, 1, "");
    let (follower, log) = follow(&hosts, &[0], "");
    until_stored(&hosts, 2).await;
    for value in ["new", "newer", "newest"] {
        hosts.put(0, "k", value).await;
    }
    until_stored(&hosts, 5).await;

    hosts.lose(0);
    std::fs::rename(snapshot, hosts.dir(0)).unwrap();
    hosts.start(0, 1, "");
    // Its log gets longer than the location's, and its revision stays lower.
    let client = connect(hosts.address(0)).await;
    for id in 1..20 {
        soon(client.lease().lease_grant(pb::LeaseGrantRequest { id, ttl: 600 })).await.unwrap();
    }
    hosts.put(0, "k", "diverged").await;
    log.find("would be stale, since restores use revision 5");
    let is_failing = |it: &Value| it["follower"]["alive"] == true && it["follower"]["current"] == false;
    until_listed(&hosts, "the follower's failure", is_failing).await;
    drop(follower);

    hosts.lose(0);
    hosts.start(0, 1, "");
    let (follower, log) = follow(&hosts, &[0], "");
    assert_eq!(follower.exit_code(), Some(1));
    log.find("does not continue the data");
    assert_eq!(restored(&hosts, "").get(0, "k").await.unwrap(), "newest");
}

#[tokio::test]
#[ignore = "slow"]
async fn two_sets_are_followed_while_keys_move_between_them() {
    let hosts = Hosts::new("--replication-factor=3 --raft-boundaries=m").found(6);
    hosts.put(4, "n", "before").await;
    let (follower, _log) = follow(&hosts, &[4], "");
    until_stored(&hosts, 2).await;
    for key in ["a", "x", "y"] {
        hosts.put(4, key, key).await;
    }
    let endpoint = format!("--endpoints {}", hosts.address(0));
    check(&hosts, &format!("ranges split --at y {endpoint}"), Ok(""));
    check(&hosts, &format!("ranges move y --to 1 --wait {endpoint}"), Ok(""));
    soon(hosts.connect(4).await.kv().delete_range(deletion("a", "o"))).await.unwrap();
    let revision = hosts.put(4, "z", "after").await;
    hosts.compact(4, revision).await;
    let summary = until_stored(&hosts, revision).await;
    drop(follower);
    assert_eq!(summary["backups"].as_array().unwrap().len(), 1, "the increments have it all");
    let wanted = keys(&hosts, 4).await;
    assert_eq!(Vec::from_iter(wanted.iter().map(|pair| pair.key.clone())), ["x", "y", "z"]);
    assert_eq!(keys(&restored(&hosts, ""), 0).await, wanted);
    check(&hosts, "diff --from bk --rev 2..5", Ok("3 created"));
}
