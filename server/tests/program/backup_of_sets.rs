//! `backup`, `restore` and `import` with six processes in two replica sets.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::path::Path;

use server::backup::{Catalogue, save};
use server::client::{Client, ClientOptions};
use server::pb::etcdserverpb as pb;
use server::pb::mvccpb::KeyValue;

use crate::backups::expect;
use crate::commands::run;
use crate::common::program::{Lines, Running, port};
use crate::common::{page, soon, until};
use crate::encrypted_backups::keygen;
use crate::founding::member;

const READY: &str = "ready to serve client requests";
const ORDER: [usize; 6] = [0, 1, 2, 3, 4, 5];
const SETS: &str = "--replication-factor=3 --raft-boundaries=m";

fn keelson(args: &str) -> (bool, String) {
    run(&args.split_whitespace().collect::<Vec<_>>(), &[])
}

/// Six members with their directories in `dir`.
struct Six<'a> {
    dir: &'a Path,
    ports: [[u16; 2]; 6],
}

impl Six<'_> {
    fn start(&self) -> Vec<(Running, Lines)> {
        let all = ORDER.map(|n| Running::begin(&mut member(self.dir, &self.ports, n, &ORDER, SETS)));
        all.iter().for_each(|(_, lines)| drop(lines.find(READY)));
        all.into()
    }

    /// Runs a subcommand with the flags of member `n`.
    fn offline(&self, command: &str, n: usize) -> (bool, String) {
        let member = member(self.dir, &self.ports, n, &ORDER, SETS);
        let flags: Vec<_> = member.get_args().map(|flag| flag.to_str().unwrap()).collect();
        keelson(&format!("{command} {}", flags.join(" ")))
    }

    fn endpoint(&self, n: usize) -> String {
        format!("127.0.0.1:{}", self.ports[n][0])
    }

    async fn client(&self, n: usize) -> Client {
        let options = ClientOptions { endpoints: vec![self.endpoint(n)], ..ClientOptions::default() };
        soon(Client::connect(&options)).await.unwrap()
    }
}

async fn keys(client: &Client) -> Vec<KeyValue> {
    let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    soon(client.kv().range(all)).await.unwrap().into_inner().kvs
}

#[tokio::test]
async fn two_sets_are_backed_up_as_one_and_restored() {
    let dir = tempfile::tempdir().unwrap();
    let (root, ports) = (dir.path().display(), [(); 6].map(|()| [port(), port()]));
    let six = Six { dir: dir.path(), ports };
    let mut running = six.start();
    let client = six.client(4).await;
    soon(client.lease().lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 600 })).await.unwrap();
    let backup = format!("backup --to {root}/backups --keep 1 --endpoints {}", six.endpoint(4));
    for (written, want) in
        [([("a", 7), ("y", 7)], "to 3, replica sets 0 1,"), ([("b", 0), ("z", 0)], "removed: 1")]
    {
        for (key, lease) in written {
            let put = pb::PutRequest {
                key: key.into(),
                value: vec![b'v'; 500].into(),
                lease,
                ..Default::default()
            };
            soon(client.kv().put(put)).await.unwrap();
        }
        expect(keelson(&backup), Ok(want));
    }
    let wanted = keys(&client).await;
    expect(keelson(&format!("check {root}/backups")), Ok("all intact"));
    expect(keelson(&format!("backup --to {root}/backups --check")), Ok("revisions 1 to 5"));

    keygen(dir.path(), "key");
    for (flag, want) in [("", "replica sets 0 1, encrypted"), ("--clean", "to 5, clean, encrypted")] {
        let to = format!("--to {root}/enc --recipients-file {root}/key.pub");
        expect(keelson(&format!("backup {to} {flag} --endpoints {}", six.endpoint(4))), Ok(want));
        expect(keelson(&format!("diff --from {root}/enc --identity {root}/key --rev 1..")), Ok("4 created"));
    }

    // `save` sends the request of a release without sets.
    let mut catalogue = Catalogue::open(&dir.path().join("part")).unwrap();
    let error = soon(save(&client, &mut catalogue, None, &mut |_| ())).await.unwrap_err();
    assert!(error.to_string().contains("only the keys of replica set 1"), "{error}");

    let all = pb::DeleteRangeRequest { key: "b".into(), range_end: "\0".into(), ..Default::default() };
    soon(client.kv().delete_range(all)).await.unwrap();
    let put_back = format!("restore --from {root}/backups --prefix= --endpoints {}", six.endpoint(0));
    expect(keelson(&put_back), Ok("3 recreated"));
    let mut chunks = soon(client.maintenance().snapshot(pb::SnapshotRequest {})).await.unwrap().into_inner();
    let mut snapshot = Vec::new();
    while let Some(chunk) = soon(chunks.message()).await.unwrap() {
        snapshot.extend(chunk.blob);
    }
    std::fs::write(dir.path().join("snapshot.db"), snapshot).unwrap();

    running.truncate(3);
    let lost = keelson(&format!("backup --to {root}/backups --endpoints {}", six.endpoint(0)));
    expect(lost, Err("no member of replica set 1 responds"));
    let survivor = six.client(0).await;
    let error = soon(survivor.maintenance().snapshot(pb::SnapshotRequest {})).await.map(drop).unwrap_err();
    assert_eq!(error.code(), tonic::Code::FailedPrecondition, "etcdctl must not retry it: {error}");
    assert!(error.message().contains("replica set 1 is unavailable"), "{error}");
    until(async || {
        let metrics = page(six.endpoint(0).parse().unwrap(), "GET", "/metrics").await;
        metrics.text.contains("keelson_set_unavailable{set=\"1\"} 1")
    })
    .await;
    until(async || {
        survivor.maintenance().status(pb::StatusRequest {}).await.unwrap().into_inner().errors.is_empty()
    })
    .await;
    drop(running);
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

    let imported = Six { dir: &dir.path().join("imported"), ports };
    expect(imported.offline(&format!("import --from {root}/m0"), 3), Err("only a snapshot file"));
    expect(
        imported.offline(&format!("import --from {root}/snapshot.db"), 3),
        Ok("1 leases up to revision 7"),
    );
    expect(keelson(&format!("check {root}/imported/m3")), Ok(" 2 keys"));

    let emptied = Six { dir: &dir.path().join("emptied"), ports }.start();
    expect(keelson(&backup), Err("does not continue the data"));
    drop(emptied);

    let restored = Six { dir: &dir.path().join("restored"), ports };
    for n in ORDER {
        expect(
            restored.offline(&format!("{restore} --bump-revision 100 --mark-compacted"), n),
            Ok("up to revision 105"),
        );
    }
    let _running = restored.start();
    let client = restored.client(1).await;
    assert_eq!(keys(&client).await, wanted);
    soon(client.lease().lease_revoke(pb::LeaseRevokeRequest { id: 7 })).await.unwrap();
    assert_eq!(keys(&client).await, [wanted[1].clone(), wanted[3].clone()]);
    expect(keelson(&backup), Ok("revisions 105 to 106, replica sets 0 1,"));
}
