//! Generates metrics.md from the `/metrics` of a member of a two-member cluster.

#![allow(clippy::disallowed_methods, reason = "tests the real binary in real time")]

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use server_base::protocol::pb::etcdserverpb::MemberListRequest;
use server_base::protocol::pb::keelsonpb::{NewMember, PolicySetRequest, SetMemberAddRequest};

use super::{check_page, code, header, row};
use crate::common::clients::keelsonpb::policies_client::PoliciesClient;
use crate::common::clients::keelsonpb::sets_client::SetsClient;
use crate::common::hosts::Hosts;
use crate::common::program::port;
use crate::common::scrape::Scrape;
use crate::common::{Connection, page, soon};

const INTRODUCTION: &str = "\
# Metrics

Each member serves `/metrics` in the Prometheus text format on its client URLs and on `--listen-metrics-urls`. Counters reset when the
process restarts. For alerts and a dashboard, see [Monitoring](../operate/monitoring.md).
";

const OWN: &str = "\
## Keelson's metrics

`keelson_quota_*` has series only for the quotas of the [policy](../operate/overload.md). The size and load of groups and ranges are exported
only with [several raft groups](../operate/groups.md#monitor), and those of ranges only with `--metrics=extensive`, because their labels
contain keys. With [replica sets](../operate/sets.md#monitor), a member exports the groups and ranges of its own set.
[Monitoring](../operate/monitoring.md) explains the metrics of resources, backups and certificates. Log syncs are counted by `etcd_disk_wal_fsync_duration_seconds_count`.
";

const ETCD: &str = "\
## etcd-compatible metrics

These have etcd's names, types, labels and help texts, so etcd's dashboards and alerts work if the job's name contains `etcd`.
[Compatibility](compatibility.md) lists the etcd metrics that Keelson does not export.

| Metric | Exported |
| --- | --- |
| `etcd_network_peer_*` | in a cluster with more than one member |
| `etcd_server_client_requests_total` | after the first gRPC request |
| `etcd_server_healthcheck`, `etcd_server_healthchecks_total` | after the first request to `/livez` or `/readyz` |
| `grpc_server_handling_seconds` | with `--metrics=extensive` |

Keelson has no bbolt backend, so some metrics measure the nearest equivalent:

| Metric | Meaning in Keelson |
| --- | --- |
| `etcd_disk_wal_fsync_duration_seconds` | time to write and sync one frame of the log |
| `etcd_disk_backend_commit_duration_seconds` | time to write and sync one frame of the log, which stores the values, or of a step that flushes a memtable |
| `etcd_mvcc_db_total_size_in_bytes` | retained log, runs and tables, without files awaiting reuse and `keelson_raft_log_held_bytes` |
| `etcd_mvcc_db_total_size_in_use_in_bytes` | the same without the dead space that a defragmentation is sure to free; a log segment that watches or a restart still need counts whole |
| `etcd_server_slow_apply_total` | requests slower than `--warning-apply-duration` |

The full list:
";

const PREFIXES: [&str; 6] = ["keelson_", "etcd_", "grpc_server_", "process_", "os_", "promhttp_"];

#[tokio::test]
#[ignore = "slow"]
async fn the_metrics_page_is_up_to_date() {
    let flags = "--strict-reconfig-check=false --metrics=extensive --raft-groups=2 --peer-auto-tls";
    let hosts = Hosts::with_topology(flags).found(2);
    let text = scrape_all(hosts.address(0)).await;

    let scrape = Scrape::new(&text);
    let alerts = include_str!("../../../../charts/keelson/files/alerts.yaml");
    let dashboard = include_str!("../../../../charts/keelson/files/dashboard.json");
    let follower = include_str!("../../../tools/src/backup/follow/metrics.rs");
    let queries = [alerts, dashboard].concat();
    let words = queries.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    for name in words.filter(|word| word.starts_with("keelson_")) {
        let is_exported = !scrape.select(name).is_empty() || follower.contains(&format!("\"{name}\""));
        assert!(is_exported, "the chart uses {name}, which is not exported");
    }
    let columns = header(&["Metric", "Type", "Labels", "Description"]);
    let (mut own, mut etcd) = (columns.clone(), columns);
    for (name, kind) in &scrape.types {
        let start = format!("# HELP {name} ");
        let help = text.lines().find_map(|line| line.strip_prefix(&start)).expect("a HELP line");
        let table = if name.starts_with("keelson_") { &mut own } else { &mut etcd };
        *table += &row(&[&code(name), kind, &labels(&scrape, name), help]);
    }
    check_page("metrics.md", &format!("{INTRODUCTION}\n{OWN}\n{own}\n{ETCD}\n{etcd}"));
}

/// Uses the member until it exports every family that the source declares, and returns that scrape.
async fn scrape_all(address: SocketAddr) -> String {
    let mut cluster = Connection::new(address).await.cluster();
    soon(cluster.member_list(MemberListRequest::default())).await.expect("the member list");
    page(address, "GET", "/livez").await;
    let mut declared = BTreeSet::new();
    collect_declared(&Path::new(env!("CARGO_MANIFEST_DIR")).join("member/src/metrics"), &mut declared);
    assert!(!declared.is_empty(), "no metrics found in the source");
    let deadline = Instant::now() + Duration::from_secs(20);
    let mut policies = PoliciesClient::new(Connection::new(address).await);
    let policy = r#"{"quotas": [{"prefix": "a", "hard_bytes": 1, "hard_keys": 1}]}"#;
    let mut sets = SetsClient::new(Connection::new(address).await);
    let standby = NewMember { peer_urls: vec![format!("http://127.0.0.1:{}", port())] };
    loop {
        let _ =
            soon(policies.policy_set(PolicySetRequest { policy: policy.to_owned(), dry_run: false })).await;
        let mut add =
            tonic::Request::new(SetMemberAddRequest { member: Some(standby.clone()), ..Default::default() });
        add.metadata_mut().insert("keelson-standby", "true".parse().expect("ASCII"));
        let _ = soon(sets.set_member_add(add)).await;
        let text = page(address, "GET", "/metrics").await.text;
        let exported = Scrape::new(&text).types;
        let missing: Vec<_> = declared.iter().filter(|name| !exported.contains_key(*name)).collect();
        if missing.is_empty() {
            return text;
        }
        assert!(Instant::now() < deadline, "not exported; make this test trigger them: {missing:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Adds the string literals below `path` that are metric names. A scrape alone would miss a family that has
/// no series yet.
fn collect_declared(path: &Path, names: &mut BTreeSet<String>) {
    if path.is_dir() {
        for entry in std::fs::read_dir(path).expect("a readable directory") {
            collect_declared(&entry.expect("an entry").path(), names);
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let is_name = |text: &&str| {
            PREFIXES.iter().any(|prefix| text.starts_with(prefix))
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        let source = std::fs::read_to_string(path).expect("a readable file");
        names.extend(source.split('"').filter(is_name).map(str::to_owned));
    }
}

/// The label names of `family`, without a histogram's `le`.
fn labels(scrape: &Scrape, family: &str) -> String {
    let series = scrape.series.iter().filter(|series| series.family(&scrape.types) == family);
    let names: BTreeSet<&String> = series.flat_map(|series| series.labels.keys()).collect();
    names.into_iter().filter(|name| *name != "le").map(|name| code(name)).collect::<Vec<_>>().join(", ")
}
