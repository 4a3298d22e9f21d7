//! What clients and backup jobs find after a restore, an import or a salvage without flags.

use server_base::protocol::pb::etcdserverpb as pb;

use super::SHARED_FLAGS;
use super::recover::{GROUPS, resume_watch, run};
use crate::common::bolt::saved;
use crate::common::hosts::Hosts;
use crate::common::kv::{grant, put_leased, try_put};
use crate::common::program::READY;
use crate::common::{soon, until};

const QUOTA: &str = "quotas:\n- prefix: /tenant/\n  hard_keys: 1\n";

/// Runs a subcommand that writes the directory of member `n`, with that member's flags.
fn create(hosts: &Hosts, n: usize, listed: usize, subcommand: &str) {
    let output = hosts.keelson(&format!("{subcommand} {}", hosts.flags(n, listed, ""))).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
}

fn set_policy(hosts: &Hosts, command: &str, policy: &str) {
    std::fs::write(hosts.root().join("policy.yaml"), policy).unwrap();
    run(hosts, &format!("{command} set policy.yaml")).unwrap();
}

/// Renews a lease, and returns its time to live.
async fn renew(hosts: &Hosts, id: i64) -> i64 {
    let requests = futures_util::stream::iter([pb::LeaseKeepAliveRequest { id }]);
    let responses = hosts.connect(0).await.lease().lease_keep_alive(requests).await;
    soon(responses.unwrap().into_inner().message()).await.unwrap().unwrap().ttl
}

#[tokio::test]
#[ignore = "slow"]
async fn members_agree_on_a_higher_revision_end_the_sessions_and_keep_the_policies() {
    for flags in ["", GROUPS] {
        let mut hosts = Hosts::new(&format!("{SHARED_FLAGS} {flags}")).found(1);
        set_policy(&hosts, "policy", QUOTA);
        set_policy(&hosts, "ranges policy", "ranges_max: 77\n");
        hosts.put(0, "/tenant/a", "").await;
        grant(&hosts.connect(0).await, 7, 600).await;
        put_leased(&hosts.address(0), "lock", "held", 7).await;
        run(&hosts, "backup --to backups").unwrap();
        run(&hosts, "backup --to clean --clean").unwrap();
        std::fs::write(hosts.root().join("snapshot"), saved(hosts.connect(0).await).await).unwrap();
        hosts.stop(0);
        std::fs::rename(hosts.dir(0), hosts.root().join("old")).unwrap();

        let mut seen = 1000;
        for source in
            ["restore --from=backups", "restore --from=clean", "import --from=snapshot", "salvage --from=old"]
        {
            (0..3).for_each(|n| create(&hosts, n, 3, source));
            hosts.start_together(&[0, 1], 3, "");
            let first = hosts.put(1, "key", source).await;
            assert!(first > seen + 2, "{source}: {first} after {seen}");
            assert_eq!(resume_watch(&hosts, seen + 1).await, first - 1, "{source}");
            assert_eq!(renew(&hosts, 7).await, 0, "{source}");
            assert_eq!(hosts.get(0, "lock").await.as_deref(), Some("held"), "{source}");
            let is_over_quota = try_put(&hosts.address(0), "/tenant/b", "").await.unwrap_err();
            assert!(is_over_quota.message().contains("space exceeded"), "{source}: {is_over_quota}");
            assert!(run(&hosts, "ranges policy").unwrap().contains("ranges_max: 77"), "{source}");
            hosts.start(2, 3, "");
            seen = hosts.put(2, "key", "late").await;
            assert_eq!(seen, first + 1, "{source}");
            (0..3).for_each(|n| hosts.lose(n));
        }

        create(&hosts, 0, 1, "restore --from=backups --bump-revision=0");
        hosts.start(0, 1, "");
        assert_eq!((renew(&hosts, 7).await, resume_watch(&hosts, 2).await), (600, 0));
        assert_eq!(hosts.put(0, "key", "").await, 4);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_keys_of_an_ended_session_live_out_their_time_also_across_a_restart() {
    for (step, flags) in [("restore", ""), ("recover", GROUPS)] {
        let mut hosts = Hosts::new(&format!("{SHARED_FLAGS} {flags}")).found(1);
        for (id, ttl) in [(7, 600), (8, 10)] {
            grant(&hosts.connect(0).await, id, ttl).await;
            put_leased(&hosts.address(0), format!("lock/{id}"), "held", id).await;
        }
        run(&hosts, "backup --to backups").unwrap();
        if step == "restore" {
            hosts.lose(0);
            create(&hosts, 0, 1, "restore --from=backups");
        } else {
            hosts.stop(0);
            run(&hosts, "recover --data-dir m0").unwrap();
        }
        hosts.start(0, 1, "");
        assert!(hosts.get(0, "lock/8").await.is_some(), "{step}");
        hosts.restart(0, 1);
        let is_expired = async || {
            assert_eq!([renew(&hosts, 7).await, renew(&hosts, 8).await], [0, 0], "{step}");
            hosts.get(0, "lock/8").await.is_none()
        };
        until(is_expired).await;
        assert!(hosts.get(0, "lock/7").await.is_some(), "{step}");
        grant(&hosts.connect(0).await, 8, 600).await;
        assert_eq!(renew(&hosts, 8).await, 600, "{step}: a new session");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restored_member_serves_nothing_below_the_new_revision() {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(1);
    hosts.put(0, "key", "value").await;
    run(&hosts, "backup --to backups").unwrap();
    hosts.lose(0);
    (0..2).for_each(|n| create(&hosts, n, 3, "restore --from=backups"));
    hosts.spawn(0, 3, "");
    hosts.logs(0, READY);
    let get = pb::RangeRequest { key: "key".into(), serializable: true, ..Default::default() };
    let error = hosts.connect(0).await.kv().range(get).await.unwrap_err();
    assert_eq!(error.code(), tonic::Code::Unavailable, "{error}");
    hosts.start(1, 3, "");
    assert_eq!(hosts.get(0, "key").await.as_deref(), Some("value"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_that_is_founded_without_a_member_has_every_feature() {
    for flags in ["", GROUPS] {
        let mut hosts = Hosts::new(&format!("{SHARED_FLAGS} {flags}"));
        hosts.start_together(&[0, 1], 3, "");
        let newest = format!("Cluster version: {}\n", raft::FormatVersion::NEWEST);
        assert!(run(&hosts, "versions").unwrap().starts_with(&newest));
        set_policy(&hosts, "policy", QUOTA);
        hosts.start(2, 3, "");
        hosts.put(2, "key", "value").await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_location_accepts_the_restore_of_its_grown_cluster_but_no_copy_on_other_hosts() {
    for (clean, flags) in [("", ""), (" --clean", GROUPS)] {
        let mut hosts = Hosts::new(&format!("{SHARED_FLAGS} {flags}")).found(1);
        hosts.add(1).await;
        run(&hosts, &format!("backup --to backups{clean}")).unwrap();
        (0..2).for_each(|n| hosts.lose(n));
        (0..2).for_each(|n| create(&hosts, n, 2, "restore --from=backups"));
        hosts.start_together(&[0, 1], 2, "");
        run(&hosts, "backup --to backups").unwrap();

        // These take their identity at their first start.
        (0..2).for_each(|n| hosts.lose(n));
        for n in 0..3 {
            run(&hosts, format!("restore --from=backups --data-dir=m{n} {flags}").trim()).unwrap();
        }
        hosts.start_together(&[0, 1], 2, "");
        run(&hosts, "backup --to backups").unwrap();
        hosts.start(2, 0, &hosts.initial_cluster(&[2]));
        let error =
            run(&hosts, &format!("backup --to backups --endpoints {}", hosts.address(2))).unwrap_err();
        assert!(error.contains("specify another location"), "{error}");
    }
}

#[tokio::test]
async fn an_undo_does_not_bring_back_what_a_restore_has_rolled_back() {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(1);
    let good = hosts.put(0, "app/good", "1").await;
    hosts.put(0, "app/bad", "1").await;
    run(&hosts, "backup --to backups").unwrap();
    hosts.lose(0);
    create(&hosts, 0, 1, &format!("restore --from=backups --at={good}"));
    hosts.start(0, 1, "");
    hosts.connect(0).await.delete("app/good", "").await;
    run(&hosts, "backup --to backups").unwrap();
    run(&hosts, "restore --from backups --prefix app/ --before-delete").unwrap();
    assert_eq!([hosts.get(0, "app/good").await, hosts.get(0, "app/bad").await], [Some("1".to_owned()), None]);
}
