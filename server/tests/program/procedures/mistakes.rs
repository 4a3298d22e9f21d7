//! Recoveries that are rehearsed, repeated, undone or done twice, and the backups of their histories.

use server_base::protocol::pb::etcdserverpb as pb;

use super::SHARED_FLAGS;
use super::recover::{GROUPS, number_after, resume_watch, run, run_at};
use super::standby::{EXISTING, add_standby, until_replicated};
use crate::common::auth::add_user;
use crate::common::eventually;
use crate::common::hosts::Hosts;
use crate::common::kv::grant;

const BACKUP: &str = "backup --to backups --keep 1";

/// `keelson recover` for member `n`. It polls silent peers for three election timeouts.
pub(super) fn recover(hosts: &Hosts, n: usize) -> Result<String, String> {
    run(hosts, &format!("recover --data-dir m{n} --heartbeat-interval 10 --election-timeout 100"))
}

/// The revision that a restore takes by default.
pub(super) fn default_revision(hosts: &Hosts) -> i64 {
    number_after(&run(hosts, "backup --to backups --check").unwrap(), " to ")
}

pub(super) fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in {text}");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_mistaken_promotion_loses_neither_history_and_can_be_taken_back() {
    for flags in ["", GROUPS] {
        let mut hosts = Hosts::new(SHARED_FLAGS);
        hosts.start(0, 1, flags);
        add_standby(&mut hosts).await;
        hosts.put(0, "before", "yes").await;
        until_replicated(&hosts, "before").await;
        run(&hosts, BACKUP).unwrap();
        hosts.stop(1);
        hosts.kill(0);
        assert_has(&recover(&hosts, 1).unwrap(), &["sessions", "--initial-cluster-state=existing"]);
        hosts.start(1, 2, EXISTING);
        let promoted = hosts.put(1, "promoted", "yes").await;
        for _ in 0..2 {
            assert_has(&run_at(&hosts, 1, BACKUP).unwrap().0, &["kept as the newest of another history"]);
        }

        hosts.spawn(0, 1, flags);
        let line = hosts.logs(0, "a peer was recovered");
        assert_has(&line, &["5b5b5b5b", "\"m1\"", &hosts.peer_url(1), "keep this member stopped", "--undo"]);
        assert_eq!(hosts.exit_code(0), Some(0));

        // As if the link were down.
        hosts.stop(1);
        hosts.start(0, 1, flags);
        for _ in 0..2 {
            hosts.put(0, "old site", "yes").await;
            assert_has(
                &run(&hosts, "backup --to backups --list").unwrap(),
                &["predates a recovery, never pruned"],
            );
            assert_has(&run(&hosts, BACKUP).unwrap_err(), &["would be stale", "--reinstate"]);
            assert_has(&run(&hosts, "backup --to backups --allow-stale").unwrap(), &["is stale"]);
            assert_eq!(default_revision(&hosts), promoted);
        }

        assert_has(
            &run(&hosts, "recover --data-dir m1 --undo").unwrap_err(),
            &["keys were written", "--force"],
        );
        assert_has(&run(&hosts, "recover --data-dir m1 --undo --force").unwrap(), &["undone-recovery-1"]);
        hosts.start(1, 2, EXISTING);
        until_replicated(&hosts, "old site").await;
        for command in [&format!("{BACKUP} --reinstate"), BACKUP, BACKUP] {
            let revision = hosts.put(0, "reinstated", "yes").await;
            assert_eq!(
                (run_at(&hosts, 0, command).unwrap().1.as_str(), default_revision(&hosts)),
                ("", revision)
            );
        }
        assert_has(&run(&hosts, "backup --to backups --list").unwrap(), &[&format!(" to {promoted},")]);
        let undone = run(&hosts, "backup --from-data-dir m1/undone-recovery-1 --to undone").unwrap();
        assert_eq!(number_after(&undone, "consistent up to revision "), promoted);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_second_recovery_exceeds_the_first_and_the_two_report_each_other() {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(3);
    hosts.put(1, "early", "yes").await;
    hosts.stop(1);
    let late = hosts.put(0, "late", "yes").await;
    run(&hosts, "backup --to backups").unwrap();
    let point = run(&hosts, "backup --to backups --list").unwrap();
    let point = format!("{late}@{}", point.lines().last().unwrap().split(' ').next().unwrap());
    [0, 2].into_iter().for_each(|n| hosts.kill(n));
    recover(&hosts, 1).unwrap();
    hosts.start(1, 3, "");
    let error = run(&hosts, "recover --data-dir m0").unwrap_err();
    assert_has(&error, &[&format!("m1 ({}) was already recovered", hosts.peer_url(1))]);
    assert!(!error.contains("as usual"), "{error}");
    for _ in 0..5 {
        hosts.put(1, "used", "yes").await;
    }
    let seen = hosts.put(1, "used", "yes").await;
    run_at(&hosts, 1, "backup --to backups").unwrap();
    hosts.stop(1);

    for (n, source) in
        [(3, &format!("restore --from backups --at {point}")[..]), (4, "salvage --from m1/before-recovery-1")]
    {
        run(&hosts, &format!("{source} --data-dir m{n}")).unwrap();
        hosts.start(n, 0, &hosts.initial_cluster(&[n]));
        assert!(hosts.put(n, "used", "again").await > seen, "{source}");
        hosts.kill(n);
    }

    let revision = number_after(&recover(&hosts, 0).unwrap(), "new revision: ");
    hosts.start(0, 3, "");
    assert!(revision > seen, "{revision} after {seen}");
    assert_eq!(resume_watch(&hosts, seen + 1).await, revision);
    run(&hosts, "backup --to backups").unwrap();
    hosts.start(1, 3, "");
    for (n, other) in [(1, 0), (0, 1)] {
        assert_has(&hosts.logs(n, "was recovered too"), &["\"error\"", &hosts.peer_url(other)]);
    }
    hosts.put(1, "used", "again").await;
    assert_has(&run_at(&hosts, 1, "backup --to backups").unwrap_err(), &["would be stale"]);
    assert_eq!(default_revision(&hosts), revision);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_rehearsal_reaches_neither_the_voters_nor_their_backups() {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(1);
    add_standby(&mut hosts).await;
    hosts.put(0, "key", "value").await;
    until_replicated(&hosts, "key").await;
    run(&hosts, BACKUP).unwrap();
    let rehearse = "recover --data-dir m1 --rehearse-into copy";
    assert_has(&run(&hosts, rehearse).unwrap_err(), &["stopped member"]);
    hosts.stop(1);
    run(&hosts, rehearse).unwrap();
    assert_has(&run(&hosts, rehearse).unwrap_err(), &["not empty", "--rehearse-into"]);

    // Even at the standby's own address.
    hosts.start(1, 2, &format!("{EXISTING} --data-dir=copy"));
    assert_eq!(hosts.get(1, "key").await.as_deref(), Some("value"));
    hosts.put(1, "rehearsed", "yes").await;
    assert_has(&run_at(&hosts, 1, BACKUP).unwrap_err(), &["specify another location"]);
    hosts.logs(0, "cluster ID mismatch");
    hosts.put(0, "later", "yes").await;
    hosts.stop(1);
    hosts.start(1, 2, EXISTING);
    until_replicated(&hosts, "later").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn an_undo_needs_force_after_any_change_but_not_after_a_mere_start() {
    let (mut hosts, undo) = (Hosts::new(SHARED_FLAGS), "recover --data-dir m0 --undo");
    hosts.start(0, 1, GROUPS);
    let revision = hosts.put(0, "key", "value").await;
    let grant = async |hosts: &Hosts, id| grant(&hosts.connect(0).await, id, 600).await;
    let add_user = async |hosts: &Hosts, name: &str| add_user(&hosts.connect(0).await, name, None).await;
    grant(&hosts, 7).await;
    add_user(&hosts, "ada").await;
    assert_has(&run(&hosts, undo).unwrap_err(), &["must be stopped"]);
    hosts.stop(0);
    assert_has(&run(&hosts, undo).unwrap_err(), &["no store in a subdirectory"]);
    for is_started in [false, true] {
        recover(&hosts, 0).unwrap();
        if is_started {
            hosts.start(0, 1, GROUPS);
            hosts.get(0, "key").await;
            hosts.kill(0);
        }
        run(&hosts, undo).unwrap();
    }

    recover(&hosts, 0).unwrap();
    hosts.start(0, 1, GROUPS);
    grant(&hosts, 8).await;
    add_user(&hosts, "bob").await;
    hosts.connect(0).await.add_member(&hosts.peer_url(1), true).await.unwrap();
    hosts.kill(0);
    assert_has(
        &run(&hosts, undo).unwrap_err(),
        &["leases were granted", "users or roles", "members were added"],
    );
    run(&hosts, &format!("{undo} --force")).unwrap();
    assert_eq!((hosts.files(0, "undone-recovery-").len(), hosts.files(0, "before-recovery-").len()), (3, 0));
    hosts.start(0, 1, GROUPS);
    assert_eq!((hosts.put(0, "key", "again").await, hosts.members(0).await), (revision + 1, 1));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_repeated_undo_goes_back_one_generation() {
    let (mut hosts, undo) = (Hosts::new(SHARED_FLAGS), "recover --data-dir m0 --undo --force");
    for generation in ["first", "second"] {
        hosts.start(0, 1, "");
        hosts.put(0, "generation", generation).await;
        hosts.stop(0);
        recover(&hosts, 0).unwrap();
    }
    assert_has(&recover(&hosts, 0).unwrap(), &["is already recovered"]);
    for want in ["second", "first"] {
        run(&hosts, undo).unwrap();
        assert_has(&run(&hosts, undo).unwrap_err(), &["already undone"]);
        hosts.start(0, 1, "");
        assert_eq!(hosts.get(0, "generation").await.as_deref(), Some(want));
        hosts.stop(0);
        std::fs::rename(hosts.dir(0).join("undone-recovery-1"), hosts.root().join(want)).unwrap();
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_removed_member_is_not_told_to_start_as_usual() {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(3);
    hosts.stop(2);
    let remove = async || {
        let mut cluster = hosts.connect(0).await.cluster();
        let list = cluster.member_list(pb::MemberListRequest { linearizable: true }).await.ok()?.into_inner();
        let Some(member) = list.members.iter().find(|member| member.name == "m2") else { return Some(()) };
        cluster.member_remove(pb::MemberRemoveRequest { id: member.id }).await.ok().map(drop)
    };
    eventually("the removal", remove).await;
    // A peer reports the removal once the member has left every raft group.
    let is_told = async || {
        run(&hosts, "recover --data-dir m2").unwrap_err().find("that this member was removed").map(drop)
    };
    eventually("the report", is_told).await;
    let error = run(&hosts, "recover --data-dir m2").unwrap_err();
    assert!(!error.contains("as usual") && (0..2).any(|n| error.contains(&hosts.peer_url(n))), "{error}");
}
