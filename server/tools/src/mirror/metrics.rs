//! The mirror's metrics, and the HTTP endpoint that serves them.

use std::convert::Infallible;

use prometheus::{Gauge, IntCounter, IntCounterVec, IntGauge, Opts, Registry};
use tokio::net::TcpListener;

use crate::exporter::{add, serve};

/// The mirror's Prometheus metrics.
pub(super) struct Metrics {
    registry: Registry,
    pub(super) source_revision: IntGauge,
    pub(super) target_revision: IntGauge,
    pub(super) lag_seconds: Gauge,
    pub(super) leases: IntGauge,
    pub(super) errors: IntCounterVec,
    pub(super) resends: IntCounter,
}

impl Metrics {
    pub(super) fn new() -> Metrics {
        let registry = Registry::new();
        let gauge = |name: &str, help: &str| add(&registry, IntGauge::new(name, help));
        let lag = "Time since the source was last seen at a revision that the target has.";
        let errors = Opts::new("keelson_mirror_errors_total", "Failed requests and connection attempts.");
        let resends = "Times that unconfirmed revisions were sent again, after reordering or an error.";
        Metrics {
            source_revision: gauge("keelson_mirror_source_revision", "Newest revision seen on the source."),
            target_revision: gauge(
                "keelson_mirror_target_revision",
                "Newest revision confirmed by the target.",
            ),
            lag_seconds: add(&registry, Gauge::new("keelson_mirror_lag_seconds", lag)),
            leases: gauge("keelson_mirror_leases", "Leases that are kept alive on the target."),
            errors: add(&registry, IntCounterVec::new(errors, &["cluster"])),
            resends: add(&registry, IntCounter::new("keelson_mirror_resends_total", resends)),
            registry,
        }
    }

    /// Serves `/metrics` on `listener`, if there is one.
    pub(super) async fn serve(&self, listener: Option<TcpListener>) -> Infallible {
        serve(&self.registry, listener).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_is_documented() {
        let metrics = Metrics::new();
        metrics.errors.with_label_values(&["source"]).inc();
        let manual = include_str!("../../../../docs/operate/migration.md");
        for family in metrics.registry.gather() {
            assert!(
                manual.contains(&format!("`{}", family.name())),
                "{} is not in migration.md",
                family.name()
            );
        }
    }
}
