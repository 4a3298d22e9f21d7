//! Exports the number of keys and bytes of each Kubernetes resource as metrics, measured as by `keelson du`.
//!
//! A scrape never waits: it gets the last result, and starts the next measurement unless there was one within
//! [`PAUSE`]. A member that nobody scrapes measures nothing.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::proto::{Metric, MetricType};
use raft::space::{Resource, Size, Usage, UsageQuery};
use sorted::VecMap;
use tokio::sync::Notify;

use super::family::{Family, OnScrape, described, filled, gauge};

/// Minimum time between two measurements.
const PAUSE: Duration = Duration::from_secs(60);
/// Maximum number of Kubernetes resources with a label of their own. The largest are chosen.
const RESOURCES_MAX: usize = 64;
/// The resource label for all keys that have no label of their own.
const OTHER: &str = "other";

/// A resource label, with its key count, live bytes and history bytes.
type Row = (String, [u64; 3]);

const TABLE: &[Family<Row>] = &[
    ("keelson_resource_keys", MetricType::GAUGE, "Live keys of a Kubernetes resource.", series::<0>),
    (
        "keelson_resource_live_bytes",
        MetricType::GAUGE,
        "Bytes of the live keys and values of a Kubernetes resource. An estimate in a large store.",
        series::<1>,
    ),
    (
        "keelson_resource_history_bytes",
        MetricType::GAUGE,
        "Bytes of the older versions of a Kubernetes resource that are not compacted yet. An estimate in a large store.",
        series::<2>,
    ),
];

/// Reports keys and bytes by Kubernetes resource. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct SpaceCollector {
    rows: Arc<Mutex<Vec<Row>>>,
    scraped: Arc<Notify>,
}

impl SpaceCollector {
    /// Exports the last result, and triggers the next measurement.
    pub(super) fn collector(self) -> OnScrape {
        OnScrape::new(described(TABLE), move || {
            self.scraped.notify_one();
            filled(TABLE, &self.rows.lock())
        })
    }

    /// Measures space usage whenever a scrape triggers it, and never returns. A failure clears the series,
    /// and the next scrape retries.
    pub(crate) async fn run<F: Future<Output = raft::Result<Usage>>>(
        self,
        measure: impl Fn(UsageQuery) -> F,
    ) {
        loop {
            self.scraped.notified().await;
            let query = UsageQuery { limit: RESOURCES_MAX, ..Default::default() };
            match measure(query).await {
                Ok(usage) => {
                    *self.rows.lock() = rows(&usage);
                    tokio::time::sleep(PAUSE).await;
                }
                Err(error) => {
                    self.rows.lock().clear();
                    tracing::debug!(%error, "failed to measure the space by resource");
                }
            }
        }
    }
}

fn series<const COLUMN: usize>((resource, columns): &Row) -> Vec<Metric> {
    vec![gauge([("resource", resource.clone())], columns[COLUMN])]
}

fn rows(usage: &Usage) -> Vec<Row> {
    let columns = |size: &Size| [size.keys, size.live_bytes, size.history_bytes];
    let (mut rows, mut other) = (VecMap::<String, [u64; 3]>::new(), columns(&usage.total));
    for (path, size) in &usage.resources.rows {
        let Some(label) = label(path) else { continue };
        let sums = rows.entry(label).or_default();
        for (at, amount) in columns(size).into_iter().enumerate() {
            sums[at] += amount;
            other[at] = other[at].saturating_sub(amount);
        }
    }
    rows.into_iter().chain([(OTHER.to_owned(), other)]).collect()
}

/// The label for a resource: its name as in kubectl. Returns `None` for a name that Kubernetes would not
/// write, so that the unauthenticated `/metrics` does not reveal other key names.
fn label(path: &[u8]) -> Option<String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
    String::from_utf8(Resource { path }.name())
        .ok()
        .filter(|name| name.bytes().all(is_allowed) && name != OTHER)
}
