//! `backup`, `restore` and `import` with six processes in two replica sets.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use server_base::client::Client;
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::protocol::pb::mvccpb::KeyValue;
use server_tools::backup::{Catalogue, save};

use crate::backups::expect;
use crate::commands::run;
use crate::common::bolt::saved;
use crate::common::hosts::Hosts;
use crate::common::kv::{deletion, put_leased, range};
use crate::common::scrape::Scrape;
use crate::common::{connect, soon, until};
use crate::encrypted_backups::keygen;

const ORDER: [usize; 6] = [0, 1, 2, 3, 4, 5];
const SETS: &str = "--replication-factor=3 --raft-boundaries=m";

fn keelson(args: &str) -> (bool, String) {
    run(&args.split_whitespace().collect::<Vec<_>>(), &[])
}

/// Starts all members, with their directories in `dir`.
fn start_in(hosts: &mut Hosts, dir: &str) {
    (0..6).for_each(|n| hosts.spawn(n, 6, &format!("--data-dir={dir}/m{n}")));
    hosts.until_serving(&ORDER);
}

/// Runs a subcommand with the flags of member `n`, whose directory is in `dir`.
fn offline(hosts: &Hosts, dir: &str, command: &str, n: usize) -> (bool, String) {
    let data_dir = format!("--data-dir={}/{dir}/", hosts.root().display());
    keelson(&format!("{command} {}", hosts.flags(n, 6, "").replace("--data-dir=", &data_dir)))
}

async fn keys(client: &Client) -> Vec<KeyValue> {
    let all = range("\0", "\0");
    soon(client.kv().range(all)).await.unwrap().into_inner().kvs
}

#[tokio::test]
#[ignore = "slow"]
async fn two_sets_are_backed_up_as_one_and_restored() {
    let mut hosts = Hosts::new(SETS).found(6);
    let root = hosts.root().display().to_string();
    let client = connect(hosts.address(4)).await;
    soon(client.lease().lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 600 })).await.unwrap();
    let backup = format!("backup --to {root}/backups --keep 1 --endpoints {}", hosts.address(4));
    for (written, want) in
        [([("a", 7), ("y", 7)], "to 3, replica sets 0 1,"), ([("b", 0), ("z", 0)], "removed: 1")]
    {
        for (key, lease) in written {
            soon(put_leased(&client, key, "v".repeat(500), lease)).await;
        }
        expect(keelson(&backup), Ok(want));
    }
    let wanted = keys(&client).await;
    expect(keelson(&format!("check {root}/backups")), Ok("all intact"));
    expect(keelson(&format!("backup --to {root}/backups --check")), Ok("revisions 1 to 5"));

    keygen(hosts.root(), "key");
    for (flag, want) in [("", "replica sets 0 1, encrypted"), ("--clean", "to 5, clean, encrypted")] {
        let to = format!("--to {root}/enc --recipients-file {root}/key.pub");
        expect(keelson(&format!("backup {to} {flag} --endpoints {}", hosts.address(4))), Ok(want));
        expect(keelson(&format!("diff --from {root}/enc --identity {root}/key --rev 1..")), Ok("4 created"));
    }

    // `save` sends the request of a release without sets.
    let mut catalogue = Catalogue::open(&hosts.root().join("part")).unwrap();
    let error = soon(save(&client, &mut catalogue, None, &mut |_| ())).await.unwrap_err();
    assert!(error.to_string().contains("only the keys of replica set 1"), "{error}");

    soon(client.kv().delete_range(deletion("b", "\0"))).await.unwrap();
    let put_back = format!("restore --from {root}/backups --prefix= --endpoints {}", hosts.address(0));
    expect(keelson(&put_back), Ok("3 recreated"));
    let snapshot = saved(hosts.connect(4).await).await;
    std::fs::write(hosts.root().join("snapshot.db"), snapshot).unwrap();

    // The last member of set 1 has missed a write.
    hosts.stop(5);
    hosts.put(4, "y", "missed").await;
    (3..5).for_each(|n| hosts.kill(n));
    hosts.spawn(5, 6, "");
    let behind = format!("backup --to {root}/behind --endpoints {}", hosts.address(0));
    until(async || {
        keelson(&format!("{behind} --allow-stale")).1.contains("to 7, replica sets 0 1, no quorum,")
    })
    .await;
    expect(keelson(&behind), Err("no quorum has confirmed"));
    hosts.kill(5);
    let lost = keelson(&format!("backup --to {root}/backups --endpoints {}", hosts.address(0)));
    expect(lost, Err("no member of replica set 1 responds"));
    let survivor = connect(hosts.address(0)).await;
    let error = soon(survivor.maintenance().snapshot(pb::SnapshotRequest {})).await.map(drop).unwrap_err();
    assert_eq!(error.code(), tonic::Code::FailedPrecondition, "etcdctl must not retry it: {error}");
    assert!(error.message().contains("replica set 1 is unavailable"), "{error}");
    until(async || Scrape::of(hosts.address(0)).await.value(r#"keelson_set_unavailable{set="1"}"#) == 1.0)
        .await;
    until(async || {
        survivor.maintenance().status(pb::StatusRequest {}).await.unwrap().into_inner().errors.is_empty()
    })
    .await;
    (0..3).for_each(|n| hosts.kill(n));
    for (command, n, set) in [("check", 0, 0), ("inspect", 5, 1)] {
        expect(
            keelson(&format!("{command} {root}/m{n}")),
            Ok(&format!("replica set {set}: this directory has only")),
        );
    }

    let restore = format!("restore --from {root}/backups");
    expect(keelson(&format!("{restore} --at 4 --data-dir {root}/single")), Ok("up to revision 4"));
    let (is_intact, report) = keelson(&format!("check {root}/single"));
    assert!(is_intact && report.contains(" 3 keys") && !report.contains("replica set"), "{report}");

    expect(offline(&hosts, "imported", &format!("import --from {root}/m0"), 3), Err("only a snapshot file"));
    expect(
        offline(&hosts, "imported", &format!("import --from {root}/snapshot.db"), 3),
        Ok("1 leases up to revision 7"),
    );
    expect(keelson(&format!("check {root}/imported/m3")), Ok(" 2 keys"));

    start_in(&mut hosts, "emptied");
    expect(keelson(&backup), Err("does not continue the data"));
    (0..6).for_each(|n| hosts.kill(n));

    for n in ORDER {
        expect(
            offline(&hosts, "restored", &format!("{restore} --bump-revision 100 --mark-compacted"), n),
            Ok("up to revision 105"),
        );
    }
    start_in(&mut hosts, "restored");
    let client = connect(hosts.address(1)).await;
    assert_eq!(keys(&client).await, wanted);
    soon(client.lease().lease_revoke(pb::LeaseRevokeRequest { id: 7 })).await.unwrap();
    assert_eq!(keys(&client).await, [wanted[1].clone(), wanted[3].clone()]);
    expect(keelson(&backup), Ok("revisions 105 to 106, replica sets 0 1,"));
}
