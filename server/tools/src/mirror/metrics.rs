//! The mirror's metrics, and the HTTP endpoint that serves them.

use std::convert::Infallible;

use axum::http::header::CONTENT_TYPE;
use prometheus::core::Collector;
use prometheus::{Gauge, IntCounter, IntCounterVec, IntGauge, Opts, Registry, TEXT_FORMAT, TextEncoder};
use tokio::net::TcpListener;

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
        fn add<M: Collector + Clone + 'static>(registry: &Registry, metric: prometheus::Result<M>) -> M {
            let metric = metric.expect("a valid name");
            registry.register(Box::new(metric.clone())).expect("a unique name");
            metric
        }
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
        if let Some(listener) = listener {
            let registry = self.registry.clone();
            let scrape = async move || {
                let text = TextEncoder::new().encode_to_string(&registry.gather());
                ([(CONTENT_TYPE, TEXT_FORMAT)], text.expect("every family has a name and a series"))
            };
            let routes = axum::Router::new().route("/metrics", axum::routing::get(scrape));
            // It never returns: errors in accepting are retried.
            _ = axum::serve(listener, routes).await;
        }
        std::future::pending().await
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
