//! Processes that found a cluster with replica sets, and flags that do not fit.

use std::path::Path;
use std::process::Command;

use server::pb::etcdserverpb::{PutRequest, RangeRequest};

use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::program::{Running, keelson, port};
use crate::common::{Connection, page, soon};

const READY: &str = "ready to serve client requests";
/// The order in `--initial-cluster`, deliberately not sorted by name.
const ORDER: [usize; 6] = [0, 2, 4, 1, 3, 5];

/// Member `n` of those in `order`; `ports` are those for clients and for peers of each member.
pub(crate) fn member(dir: &Path, ports: &[[u16; 2]; 6], n: usize, order: &[usize], flags: &str) -> Command {
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let cluster: Vec<_> = order.iter().map(|n| format!("m{n}={}", url(ports[*n][1]))).collect();
    let [client, peer] = ports[n].map(url);
    let mut command = keelson(&[
        format!("--name=m{n}"),
        format!("--data-dir={}", dir.join(format!("m{n}")).display()),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster={}", cluster.join(",")),
    ]);
    command.args(flags.split_whitespace());
    command
}

fn refusal(mut command: Command) -> String {
    let output = command.output().expect("it runs");
    assert!(!output.status.success());
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[tokio::test]
async fn six_members_form_sets_in_the_order_listed() {
    let dir = tempfile::tempdir().expect("a directory");
    let ports = [(); 6].map(|()| [port(), port()]);
    let address = |n: usize| ([127, 0, 0, 1], ports[n][0]).into();
    let flags = "--replication-factor=3 --raft-boundaries=m";
    let command = |n, order: &[usize], flags: &str| member(dir.path(), &ports, n, order, flags);
    let first_set = [0, 2, 4].map(|n| Running::begin(&mut command(n, &ORDER, flags)));
    first_set.iter().for_each(|(_, lines)| drop(lines.find(READY)));

    for (order, flags, want) in [
        (&ORDER[..], "", "disagree on --replication-factor"),
        (&[0, 1, 2, 3, 4, 5], flags, "different orders"),
        (&ORDER[..5], flags, "5, is not a multiple of the replication factor 3"),
        (&ORDER, "--replication-factor=2", "must be 3 or 5"),
        (&ORDER, "--replication-factor=3 --auto-join --auto-join-recover=m0", "no member has all keys"),
        (
            &ORDER[..5],
            "--replication-factor=3 --auto-join --initial-cluster-state=existing",
            "not a multiple",
        ),
        (&ORDER, "--replication-factor=3 --max-cluster-version=2", "needs cluster version 3"),
    ] {
        let text = refusal(command(1, order, flags));
        assert!(text.contains(want), "{flags}: {text}");
        assert!(!dir.path().join("m1").exists(), "{flags}: nothing is created");
    }

    let second_set = [1, 3, 5].map(|n| Running::begin(&mut command(n, &ORDER, flags)));
    second_set.iter().for_each(|(_, lines)| drop(lines.find(READY)));
    for (key, writer, reader) in [("a", 1, 3), ("z", 0, 2)] {
        let put = PutRequest { key: key.into(), ..PutRequest::default() };
        soon(KvClient::new(Connection::new(address(writer)).await).put(put)).await.expect("written");
        let get = RangeRequest { key: key.into(), ..RangeRequest::default() };
        let read = soon(KvClient::new(Connection::new(address(reader)).await).range(get)).await;
        assert_eq!(read.expect("read").into_inner().count, 1);
    }

    drop(second_set);
    for path in ["/livez", "/readyz"] {
        assert_eq!(page(address(0), "GET", path).await.text, "ok\n", "{path} needs no other set");
    }
    for (flags, want) in [
        ("--force-new-cluster", "restore a backup"),
        ("--replication-factor=5", "created with replica sets of 3 members"),
    ] {
        let text = refusal(command(1, &ORDER, flags));
        assert!(text.contains(want), "{flags}: {text}");
    }
}
