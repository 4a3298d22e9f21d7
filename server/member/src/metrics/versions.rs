//! Metrics with Keelson's version and the cluster version.

use prometheus::proto::MetricType;
use raft::Store;

use super::family::{OnScrape, Table, descriptions, families, ones};

const CLUSTER: &str = "keelson_cluster_version";
const TABLE: &Table = &[
    (CLUSTER, MetricType::GAUGE, "Cluster version: the format version that all members use."),
    (
        "keelson_max_cluster_version",
        MetricType::GAUGE,
        "Highest cluster version that this member allows; see --max-cluster-version.",
    ),
];
const BUILD: (&str, MetricType, &str) =
    ("keelson_build_info", MetricType::GAUGE, "Version and commit of the Keelson binary. Always 1.");

/// Collects the version metrics from the store on every scrape.
pub(super) fn collector(store: Store) -> OnScrape {
    OnScrape::new([descriptions(TABLE), descriptions(&[BUILD])].concat(), move || {
        let build = store.build();
        let version = |name| if name == CLUSTER { store.cluster_version() } else { build.max_version() };
        let mut all = families(TABLE, |name| Some(version(name).number().into()));
        let labels = [build.commit(), build.release()].map(str::to_owned);
        all.push(ones(BUILD.0, BUILD.2, ["commit", "version"], std::iter::once(labels)));
        all
    })
}
