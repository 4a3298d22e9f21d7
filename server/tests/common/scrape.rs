//! A parser for a member's metrics, and the queries of etcd's dashboards and alerts.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use server_base::protocol::pb::etcdserverpb::{self as pb, watch_request};
use tokio_stream::StreamExt as _;

use super::{Connection, page, soon};

/// One sample of `/metrics`.
#[derive(Debug)]
pub struct Series {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub value: f64,
}

/// A parsed `/metrics` response.
pub struct Scrape {
    pub series: Vec<Series>,
    /// The type of each metric family.
    pub types: BTreeMap<String, String>,
}

/// The value of a series that must exist. `series` is its name with all labels, as the member prints it.
pub async fn metric(address: SocketAddr, series: &str) -> f64 {
    let text = page(address, "GET", "/metrics").await.text;
    let value = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.expect(series).parse().expect("a number")
}

impl Scrape {
    pub async fn of(address: SocketAddr) -> Scrape {
        Scrape::new(&page(address, "GET", "/metrics").await.text)
    }

    pub fn new(text: &str) -> Scrape {
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
        let series = text.lines().filter(|line| !line.starts_with('#')).map(|line| {
            let (name, value) = line.rsplit_once(' ').expect("a value");
            let (name, labels) = name.split_once('{').unwrap_or((name, ""));
            Series {
                name: name.to_owned(),
                labels: pairs(labels.trim_end_matches('}')),
                value: value.parse().expect("a number"),
            }
        });
        Scrape {
            series: series.collect(),
            types: types.map(|(name, kind)| (name.to_owned(), kind.to_owned())).collect(),
        }
    }

    /// The series of a selector like `name{a="b",c=~"d|e"}`.
    pub fn select(&self, selector: &str) -> Vec<&Series> {
        let (name, matchers) = selector.split_once('{').unwrap_or((selector, ""));
        let matchers: Vec<&str> =
            matchers.trim_end_matches('}').split(',').filter(|matcher| !matcher.is_empty()).collect();
        let of_name = self.series.iter().filter(|series| series.name == name);
        of_name.filter(|series| matchers.iter().all(|matcher| series.matches(matcher))).collect()
    }

    pub fn value(&self, selector: &str) -> f64 {
        self.select(selector).iter().map(|series| series.value).sum()
    }
}

impl Series {
    pub fn matches(&self, matcher: &str) -> bool {
        let at = matcher.find(['=', '!']).expect("an operator");
        let (label, rest) = matcher.split_at(at);
        let (operator, value) = rest.split_at(rest.find('"').expect("a value"));
        let value = value.trim_matches('"');
        let own = self.labels.get(label.trim()).map_or("", String::as_str);
        match operator.trim() {
            "=" => own == value,
            "!=" => own != value,
            // The only patterns that are used are lists of words.
            "=~" => value.split('|').any(|word| own == word),
            other => panic!("no such operator: {other}"),
        }
    }

    /// The name of this series' family. `types` is needed to recognize histograms.
    pub fn family<'a>(&'a self, types: &BTreeMap<String, String>) -> &'a str {
        let is_histogram = |family: &&str| types.get(*family).is_some_and(|kind| kind == "histogram");
        let suffixes = ["_bucket", "_sum", "_count"];
        let bare = suffixes.iter().find_map(|suffix| self.name.strip_suffix(suffix));
        bare.filter(is_histogram).unwrap_or(&self.name)
    }
}

fn pairs(labels: &str) -> BTreeMap<String, String> {
    let mut pairs = BTreeMap::new();
    let mut rest = labels;
    while let Some((label, value)) = rest.split_once("=\"") {
        let (value, after) = value.split_once('"').expect("a closing mark");
        pairs.insert(label.trim_start_matches(',').to_owned(), value.to_owned());
        rest = after;
    }
    pairs
}

/// Sends a mix of gRPC and HTTP requests, so that the member's metrics have samples.
pub async fn traffic(client: SocketAddr, pages: SocketAddr) {
    let connection = Connection::new(client).await;
    let mut kv = connection.kv();
    let key = Bytes::from("k");
    let put = pb::PutRequest { key: key.clone(), value: Bytes::from("v"), ..Default::default() };
    for _ in 0..3 {
        kv.put(put.clone()).await.expect("written");
    }
    let range = pb::RangeRequest { key: key.clone(), ..Default::default() };
    kv.range(range.clone()).await.expect("read");
    kv.range(pb::RangeRequest { revision: 99, ..range.clone() }).await.expect_err("a future revision");
    kv.range_stream(range).await.expect("begun").into_inner().message().await.expect("a chunk");
    kv.txn(pb::TxnRequest::default()).await.expect("done");
    kv.delete_range(pb::DeleteRangeRequest { key: key.clone(), ..Default::default() }).await.expect("done");
    kv.compact(pb::CompactionRequest { revision: 3, physical: true }).await.expect("compacted");

    let mut lease = connection.lease();
    let granted = lease.lease_grant(pb::LeaseGrantRequest { ttl: 60, id: 0 }).await.expect("granted");
    let id = granted.into_inner().id;
    let renewals = tokio_stream::iter([pb::LeaseKeepAliveRequest { id }]).chain(tokio_stream::pending());
    let mut renewed = lease.lease_keep_alive(renewals).await.expect("begun").into_inner();
    soon(renewed.message()).await.expect("renewed");
    lease.lease_revoke(pb::LeaseRevokeRequest { id }).await.expect("revoked");

    let create = pb::WatchCreateRequest { key, start_revision: 5, ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(watch_request::RequestUnion::CreateRequest(create)) };
    let requests = tokio_stream::iter([create]).chain(tokio_stream::pending());
    let mut watched = connection.watch().watch(requests).await.expect("begun").into_inner();
    for what in ["created", "an event"] {
        soon(watched.message()).await.expect(what);
    }

    connection.defragment().await;
    connection.cluster().member_list(pb::MemberListRequest::default()).await.expect("listed");
    for path in ["/health", "/livez", "/readyz", "/metrics"] {
        assert_eq!(page(pages, "GET", path).await.status, 200, "{path}");
    }
}

/// The queries of etcd's mixin (alerts, the dashboard and its Grafana 7 edition) and its derivatives. Each
/// entry has the source, and the query without the labels that Prometheus adds.
pub const QUERIES: &[(&str, &str)] = &[
    ("alert etcdNoLeader", "etcd_server_has_leader == 0"),
    (
        "alert etcdHighNumberOfLeaderChanges",
        "increase((max without (instance) (etcd_server_leader_changes_seen_total) or \
         0*absent(etcd_server_leader_changes_seen_total))[15m:1m]) >= 4",
    ),
    (
        "alert etcdHighNumberOfFailedGRPCRequests",
        "100 * sum(rate(grpc_server_handled_total{grpc_code=~\"Unknown|FailedPrecondition|ResourceExhausted|Internal|\
         Unavailable|DataLoss|DeadlineExceeded\"}[5m])) without (grpc_type, grpc_code) / \
         sum(rate(grpc_server_handled_total[5m])) without (grpc_type, grpc_code) > 1",
    ),
    (
        "alert etcdGRPCRequestsSlow",
        "histogram_quantile(0.99, sum(rate(grpc_server_handling_seconds_bucket{grpc_method!=\"Defragment\",\
         grpc_type=\"unary\"}[5m])) without(grpc_type)) > 0.15",
    ),
    ("alert etcdHighNumberOfFailedProposals", "rate(etcd_server_proposals_failed_total[15m]) > 5"),
    (
        "alert etcdHighFsyncDurations",
        "histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5",
    ),
    (
        "alert etcdHighCommitDurations",
        "histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket[5m])) > 0.25",
    ),
    (
        "alert etcdDatabaseQuotaLowSpace",
        "(last_over_time(etcd_mvcc_db_total_size_in_bytes[5m]) / \
         last_over_time(etcd_server_quota_backend_bytes[5m]))*100 > 95",
    ),
    (
        "alert etcdExcessiveDatabaseGrowth",
        "predict_linear(etcd_mvcc_db_total_size_in_bytes[4h], 4*60*60) > etcd_server_quota_backend_bytes",
    ),
    (
        "alert etcdDatabaseHighFragmentationRatio",
        "(last_over_time(etcd_mvcc_db_total_size_in_use_in_bytes[5m]) / \
         last_over_time(etcd_mvcc_db_total_size_in_bytes[5m])) < 0.5 and etcd_mvcc_db_total_size_in_use_in_bytes > \
         104857600",
    ),
    ("dashboard Up", "sum(etcd_server_has_leader)"),
    ("dashboard RPC rate", "sum(rate(grpc_server_started_total{grpc_type=\"unary\"}[5m]))"),
    (
        "dashboard RPC failed rate",
        "sum(rate(grpc_server_handled_total{grpc_type=\"unary\",grpc_code=~\"Unknown|FailedPrecondition|\
         ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded\"}[5m]))",
    ),
    (
        "dashboard Watch streams",
        "sum(grpc_server_started_total{grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"}) - \
         sum(grpc_server_handled_total{grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"})",
    ),
    (
        "dashboard Lease streams",
        "sum(grpc_server_started_total{grpc_service=\"etcdserverpb.Lease\",grpc_type=\"bidi_stream\"}) - \
         sum(grpc_server_handled_total{grpc_service=\"etcdserverpb.Lease\",grpc_type=\"bidi_stream\"})",
    ),
    ("dashboard DB size", "etcd_mvcc_db_total_size_in_bytes"),
    (
        "dashboard WAL fsync",
        "histogram_quantile(0.99, sum(rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) by (instance, le))",
    ),
    (
        "dashboard DB fsync",
        "histogram_quantile(0.99, sum(rate(etcd_disk_backend_commit_duration_seconds_bucket[5m])) by (instance, le))",
    ),
    ("dashboard Memory", "process_resident_memory_bytes"),
    ("dashboard Client traffic in", "rate(etcd_network_client_grpc_received_bytes_total[5m])"),
    ("dashboard Client traffic out", "rate(etcd_network_client_grpc_sent_bytes_total[5m])"),
    ("dashboard Leader elections per day", "changes(etcd_server_leader_changes_seen_total[1d])"),
    ("Grafana 7 dashboard, proposals failed", "sum(rate(etcd_server_proposals_failed_total[5m]))"),
    ("Grafana 7 dashboard, proposals pending", "sum(etcd_server_proposals_pending)"),
    ("Grafana 7 dashboard, proposals committed", "sum(rate(etcd_server_proposals_committed_total[5m]))"),
    ("Grafana 7 dashboard, proposals applied", "sum(rate(etcd_server_proposals_applied_total[5m]))"),
    ("grafana.com 3070 and others, keys", "sum(etcd_debugging_mvcc_keys_total)"),
    ("the same, watchers", "etcd_debugging_mvcc_watcher_total - etcd_debugging_mvcc_slow_watcher_total"),
    ("the same, events", "rate(etcd_debugging_mvcc_events_total[5m])"),
    ("the same, puts", "rate(etcd_mvcc_put_total[5m]) + rate(etcd_mvcc_delete_total[5m])"),
    ("the same, transactions", "rate(etcd_mvcc_txn_total[5m]) + rate(etcd_mvcc_range_total[5m])"),
    ("the same, files", "process_open_fds / process_max_fds"),
    ("the same, start", "process_start_time_seconds"),
    ("the same, CPU", "rate(process_cpu_seconds_total[5m])"),
    ("OpenShift, slow applies", "rate(etcd_server_slow_apply_total[5m])"),
    ("OpenShift, leader", "etcd_server_is_leader == 1"),
    ("OpenShift, versions", "count by (server_version) (etcd_server_version)"),
    ("OpenShift, cluster version", "count by (cluster_version) (etcd_cluster_version)"),
    ("OpenShift, defragmentation", "etcd_disk_backend_defrag_duration_seconds_sum"),
    (
        "Kubernetes on compaction",
        "etcd_debugging_mvcc_current_revision - etcd_debugging_mvcc_compact_revision",
    ),
    (
        "etcd 3.7 on requests",
        "histogram_quantile(0.99, sum(rate(etcd_server_request_duration_seconds_bucket{type=\"Put\",success=\"true\"}\
         [5m])) by (le))",
    ),
    (
        "etcd on health",
        "increase(etcd_server_health_failures[5m]) / increase(etcd_server_health_success[5m])",
    ),
    ("etcd on leases", "etcd_debugging_lease_granted_total - etcd_debugging_lease_revoked_total"),
];

/// Queries about peers. As in etcd, a single member has none of these series.
pub const QUERIES_OF_SEVERAL: &[(&str, &str)] = &[
    (
        "alert etcdMembersDown",
        "sum without (instance) (rate(etcd_network_peer_sent_failures_total[2m])) > 0.01",
    ),
    (
        "alert etcdMemberCommunicationSlow",
        "histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket[5m])) > 0.15",
    ),
    ("dashboard Peer traffic in", "sum(rate(etcd_network_peer_received_bytes_total[5m])) by (instance)"),
    ("dashboard Peer traffic out", "sum(rate(etcd_network_peer_sent_bytes_total[5m])) by (instance)"),
];

/// The selectors of a query: names of metrics, each with its braces.
pub fn selectors(query: &str) -> Vec<&str> {
    let is_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let mut selectors = Vec::new();
    let mut rest = query;
    while let Some(start) = ["etcd_", "grpc_", "process_"].iter().filter_map(|family| rest.find(family)).min()
    {
        let found = &rest[start..];
        let mut len = found.find(|letter| !is_name(letter)).unwrap_or(found.len());
        if found[len..].starts_with('{') {
            len += found[len..].find('}').expect("a closing brace") + 1;
        }
        // These are label names, although they have a metric's prefix.
        if !matches!(&found[..len], "grpc_type" | "grpc_code") {
            selectors.push(&found[..len]);
        }
        rest = &found[len..];
    }
    selectors
}
