//! Processes that found a cluster with replica sets, and flags that do not fit.

use crate::common::hosts::Hosts;
use crate::common::kv::put;
use crate::common::program::fails;
use crate::common::{page, soon};

/// The order in `--initial-cluster`, deliberately not sorted by name.
const ORDER: [usize; 6] = [0, 2, 4, 1, 3, 5];

/// Checks the error of member 1, when its `--initial-cluster` has the members in `order`.
fn assert_rejected(hosts: &Hosts, order: &[usize], flags: &str, want: &str) {
    fails(hosts.command(1, 0, flags).arg(hosts.initial_cluster(order)), want);
}

#[tokio::test]
#[ignore = "slow"]
async fn six_members_form_sets_in_the_order_listed() {
    let mut hosts = Hosts::new("");
    let flags = "--replication-factor=3 --raft-boundaries=m";
    let founding = format!("{flags} {}", hosts.initial_cluster(&ORDER));
    hosts.start_together(&[0, 2, 4], 0, &founding);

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
    ] {
        assert_rejected(&hosts, order, flags, want);
        assert!(!hosts.dir(1).exists(), "{flags}: nothing is created");
    }

    hosts.start_together(&[1, 3, 5], 0, &founding);
    for (key, writer, reader) in [("a", 1, 3), ("z", 0, 2)] {
        soon(put(&hosts.address(writer), key, "")).await;
        assert_eq!(hosts.connect(reader).await.read(key, "").await.count, 1);
    }

    [1, 3, 5].into_iter().for_each(|n| hosts.kill(n));
    for path in ["/livez", "/readyz"] {
        assert_eq!(page(hosts.address(0), "GET", path).await.text, "ok\n", "{path} needs no other set");
    }
    for (flags, want) in [
        ("--force-new-cluster", "restore a backup"),
        ("--replication-factor=5", "created with replica sets of 3 members"),
    ] {
        assert_rejected(&hosts, &ORDER, flags, want);
    }
}
