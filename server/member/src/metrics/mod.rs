//! Collects the server's metrics, and exports them in the Prometheus text format 0.0.4. Those that etcd also
//! has keep etcd's names, and Keelson's own start with `keelson_`.
//!
//! * [`grpc`]: calls by method and code, counted where a call begins and ends.
//! * `clients`: requests by the version of the client.
//! * `disk`: how long syncs and flushes take, observed by the threads that do them.
//! * `store`: the store's state, read at each scrape; `peers`: traffic between members.
//! * `monitor`: lease grants and compactions, as the store applies them.
//! * `admission`: requests by class, and quotas by prefix. `writes`: writes by Kubernetes resource.
//!   `logging`: lost log lines.
//! * `groups`: the work of raft groups; `ranges`: the size and load of key ranges, and their automatic
//!   splits, merges and moves.
//! * `sets`: replica sets and the moves of key ranges between them. `standbys`: their lag.
//! * `space`: keys and bytes by Kubernetes resource; `backups`: the time of the last backup; `certificates`:
//!   the expiry times of certificates.
//! * `engine`: the storage engine; `compression`: value compression; `versions`: the release and the cluster
//!   version.
//! * `process`: process statistics, read at each scrape. `family`: helpers for collectors.
//! * `health`: the report for `keelson doctor`.
//!
//! etcd's metrics without an equivalent here are omitted. On the gRPC request path, counters are atomics that
//! were resolved in advance, so an update needs no name lookup or lock. The exception is the counter by
//! client version, which is looked up under a read lock.

mod admission;
pub(crate) mod backups;
mod certificates;
pub(crate) mod clients;
mod compression;
pub(crate) mod disk;
mod engine;
pub(crate) mod family;
mod groups;
pub mod grpc;
pub(crate) mod health;
mod logging;
mod monitor;
mod peers;
pub(crate) mod process;
mod ranges;
mod rebuilds;
mod sets;
mod space;
mod standbys;
pub(crate) mod store;
mod versions;
mod writes;

use std::sync::Arc;

use prometheus::core::Collector;
use prometheus::proto::MetricType;
use prometheus::{
    Encoder as _, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    TextEncoder,
};

use crate::config::MetricsDetail;
pub use crate::protocol::traffic::{WireBytes, wire_bytes};
use crate::protocol::version;
use crate::tls::Tls;
use backups::LastBackup;
use clients::ClientMetrics;
use disk::DiskMetrics;
use grpc::GrpcMetrics;
use monitor::StoreMonitor;
use space::SpaceCollector;
use store::{Facts, StoreCollector};

/// The member's metrics and their registry.
#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    detail: MetricsDetail,
    /// gRPC calls by method and status code.
    pub(crate) grpc: GrpcMetrics,
    /// Requests by client version.
    pub(crate) clients: ClientMetrics,
    /// The metrics of log syncs and memtable flushes.
    pub(crate) disk: Arc<DiskMetrics>,
    /// Successful `/health` checks.
    pub(crate) health_success: IntCounter,
    /// Failed `/health` checks.
    pub(crate) health_failures: IntCounter,
    /// Counts the results of the checks behind `/livez` and `/readyz`, by type, name and status.
    pub(crate) health_checks: IntCounterVec,
    /// The latest result of each check, 1 or 0, by type and name.
    pub(crate) health_check: IntGaugeVec,
    /// Number of requests that took too long to apply.
    pub(crate) slow_applies: IntCounter,
    /// The TTLs of granted leases, in seconds.
    pub(crate) lease_ttls: Histogram,
    /// Duration of HashKV calls, seconds.
    pub(crate) hash_kv_times: Histogram,
    /// Duration of Hash calls, seconds.
    pub(crate) hash_times: Histogram,
    /// Duration of completed snapshot streams, seconds.
    pub(crate) snapshot_times: Histogram,
    /// When this member was last backed up.
    pub(crate) last_backup: LastBackup,
    /// Scrapes of `/metrics`.
    scrapes: IntCounter,
}

impl Metrics {
    /// Metrics of a member whose store is not yet open.
    #[must_use]
    pub(crate) fn new(detail: MetricsDetail) -> Arc<Metrics> {
        let registry = Registry::new();
        let scrapes = counters(
            &registry,
            "promhttp_metric_handler_requests_total",
            "Total number of scrapes by HTTP status code.",
            &["code"],
        );
        // Always 1: the scrape that reads it is in flight.
        let scraping = gauge(
            &registry,
            "promhttp_metric_handler_requests_in_flight",
            "Current number of scrapes being served.",
        );
        scraping.set(1);
        register(&registry, wire_bytes().sent.clone());
        register(&registry, wire_bytes().received.clone());
        let running = gauges(
            &registry,
            "etcd_server_version",
            "Which version is running. 1 for 'server_version' label with current version.",
            &["server_version"],
        );
        running.with_label_values(&[version::ETCD]).set(1);
        let cluster = gauges(
            &registry,
            "etcd_cluster_version",
            "Which version is running. 1 for 'cluster_version' label with current cluster version",
            &["cluster_version"],
        );
        cluster.with_label_values(&[version::CLUSTER_SHORT]).set(1);
        register(&registry, process::collector());
        register(&registry, logging::collector());
        Arc::new(Metrics {
            grpc: GrpcMetrics::new(&registry, detail),
            slow_applies: counter(
                &registry,
                "etcd_server_slow_apply_total",
                "The total number of slow apply requests (likely overloaded from slow disk).",
            ),
            lease_ttls: histogram(
                &registry,
                "etcd_debugging_lease_ttl_total",
                "Bucketed histogram of lease TTLs.",
                doubling(1.0).take(24).collect(),
            ),
            hash_times: histogram(
                &registry,
                "etcd_mvcc_hash_duration_seconds",
                "The latency distribution of storage hash operation.",
                doubling(0.01).take(15).collect(),
            ),
            snapshot_times: histogram(
                &registry,
                "etcd_disk_backend_snapshot_duration_seconds",
                "The latency distribution of backend snapshots.",
                doubling(0.01).take(17).collect(),
            ),
            hash_kv_times: histogram(
                &registry,
                "etcd_mvcc_hash_rev_duration_seconds",
                "The latency distribution of storage hash by revision operation.",
                doubling(0.01).take(15).collect(),
            ),
            scrapes: scrapes.with_label_values(&["200"]),
            disk: Arc::new(DiskMetrics::new(&registry)),
            health_success: counter(
                &registry,
                "etcd_server_health_success",
                "The total number of successful health checks",
            ),
            health_failures: counter(
                &registry,
                "etcd_server_health_failures",
                "The total number of failed health checks",
            ),
            health_checks: counters(
                &registry,
                "etcd_server_healthchecks_total",
                "The total number of each kind of healthcheck.",
                &["type", "name", "status"],
            ),
            health_check: gauges(
                &registry,
                "etcd_server_healthcheck",
                "The result of each kind of healthcheck.",
                &["type", "name"],
            ),
            clients: ClientMetrics::new(&registry),
            last_backup: LastBackup::new(&registry),
            registry,
            detail,
        })
    }

    /// Registers the collectors that read `store`.
    pub(crate) fn add_store(&self, store: raft::Store, facts: Facts) {
        let id = gauges(
            &self.registry,
            "etcd_server_id",
            "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.",
            &["server_id"],
        );
        id.with_label_values(&[format!("{:x}", store.member_id())]).set(1);
        let features = gauges(
            &self.registry,
            "etcd_server_feature_enabled",
            "Whether or not a feature is enabled. 1 is enabled, 0 is not.",
            &["name", "stage"],
        );
        for (name, stage, on) in facts.feature_gates.named() {
            features.with_label_values(&[name, stage]).set(i64::from(on));
        }
        for collector in [
            engine::collector(Arc::clone(store.engine())),
            versions::collector(store.clone()),
            compression::collector(store.clone()),
            admission::collector(store.clone()),
            writes::collector(store.clone()),
            groups::collector(store.clone()),
            ranges::collector(store.clone(), self.detail),
            sets::collector(store.clone()),
            standbys::collector(store.clone()),
            rebuilds::collector(store.clone()),
            peers::collector(store.clone()),
        ] {
            register(&self.registry, collector);
        }
        register(&self.registry, StoreCollector::new(store, facts));
    }

    /// Exports the certificate expiry times of the client port and the peer port.
    pub(crate) fn add_certificates(&self, client: Option<Arc<Tls>>, peer: Option<Arc<Tls>>) {
        register(&self.registry, certificates::collector(client, peer));
    }

    /// The monitor for the store of a member whose ports use `tls`.
    pub(crate) fn monitor(
        &self,
        tls: Vec<Arc<Tls>>,
        reporter: &Arc<health::Reporter>,
    ) -> Box<dyn raft::Monitor> {
        Box::new(StoreMonitor {
            lease_ttls: self.lease_ttls.clone(),
            compaction_last: self.grpc.compaction_last.clone(),
            last_backup: self.last_backup.clone(),
            tls,
            reporter: Arc::downgrade(reporter),
        })
    }

    /// Exports space usage by resource. The caller must run the returned collector.
    pub(crate) fn add_space(&self) -> SpaceCollector {
        let space = SpaceCollector::default();
        register(&self.registry, space.clone().collector());
        space
    }

    /// All metrics in the Prometheus text format.
    #[must_use]
    pub(crate) fn text(&self) -> Vec<u8> {
        let mut text = Vec::with_capacity(128 * 1024);
        let encoded = TextEncoder::new().encode(&self.registry.gather(), &mut text);
        encoded.expect("families are made here and well-formed; memory takes what is written");
        self.scrapes.inc();
        text
    }

    /// As [`Metrics::text`], but no scrape. Unless `is_complete`, it leaves out the histograms and the gRPC
    /// metrics, which are most of the text and which no finding needs.
    fn report(&self, is_complete: bool) -> String {
        let mut families = self.registry.gather();
        families.retain(|family| {
            is_complete
                || !(family.name().starts_with("grpc_") || family.get_field_type() == MetricType::HISTOGRAM)
        });
        TextEncoder::new().encode_to_string(&families).expect("families are made here and well-formed")
    }
}

/// Registers a counter under a name that is known to be valid.
fn counter(registry: &Registry, name: &str, help: &str) -> IntCounter {
    register(registry, IntCounter::new(name, help).expect("a valid name"))
}

/// Registers a gauge under a name that is known to be valid.
fn gauge(registry: &Registry, name: &str, help: &str) -> IntGauge {
    register(registry, IntGauge::new(name, help).expect("a valid name"))
}

/// Registers a histogram under a name that is known to be valid.
fn histogram(registry: &Registry, name: &str, help: &str, buckets: Vec<f64>) -> Histogram {
    let options = HistogramOpts::new(name, help).buckets(buckets);
    register(registry, Histogram::with_opts(options).expect("a valid name"))
}

fn counters(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    register(registry, IntCounterVec::new(Opts::new(name, help), labels).expect("a valid name and labels"))
}

fn gauges(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
    register(registry, IntGaugeVec::new(Opts::new(name, help), labels).expect("a valid name and labels"))
}

/// Registers a clone of `collector`, and returns the original.
fn register<C: Collector + Clone + 'static>(registry: &Registry, collector: C) -> C {
    registry.register(Box::new(collector.clone())).expect("names are unique within a registry");
    collector
}

/// The upper bounds of buckets, each twice the one before.
fn doubling(first: f64) -> impl Iterator<Item = f64> {
    std::iter::successors(Some(first), |bound| Some(bound * 2.0))
}
