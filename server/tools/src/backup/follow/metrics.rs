//! The follower's metrics. They are served on a thread of their own, since a write to the location blocks the
//! follower's for as long as an outage lasts.

use std::io;

use prometheus::{IntCounterVec, IntGauge, Opts, Registry};

use crate::exporter::{add, serve};

/// The follower's Prometheus metrics.
pub(super) struct Metrics {
    pub(super) current_seconds: IntGauge,
    pub(super) revision: IntGauge,
    pub(super) gaps: IntGauge,
    pub(super) errors: IntCounterVec,
}

impl Metrics {
    /// Creates the metrics, and serves `/metrics` on `listener` until the process ends.
    #[expect(clippy::disallowed_methods, reason = "a command's own thread; no simulation runs this")]
    pub(super) fn start(listener: Option<std::net::TcpListener>) -> io::Result<Metrics> {
        let registry = Registry::new();
        let metrics = Metrics::new(&registry);
        if let Some(listener) = listener {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            listener.set_nonblocking(true)?;
            let listener = runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?;
            let run = move || runtime.block_on(serve(&registry, Some(listener)));
            std::thread::Builder::new().name("keelson-metrics".to_owned()).spawn(run)?;
        }
        Ok(metrics)
    }

    fn new(registry: &Registry) -> Metrics {
        let gauge = |name: &str, help: &str| add(registry, IntGauge::new(name, help));
        let errors =
            Opts::new("keelson_backup_errors_total", "Failed attempts to copy the log or to take a backup.");
        let errors = add(registry, IntCounterVec::new(errors, &["step"]));
        for step in ["backup", "log"] {
            errors.with_label_values(&[step]);
        }
        Metrics {
            current_seconds: gauge(
                "keelson_backup_current_timestamp_seconds",
                "The location has every write that was acknowledged before this time. 0 until this follower knows that.",
            ),
            revision: gauge("keelson_backup_revision", "Newest revision in the location."),
            gaps: gauge("keelson_backup_gaps", "Ranges of revisions that are in no backup of the location."),
            errors,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_is_documented() {
        let registry = Registry::new();
        Metrics::new(&registry);
        let manual = include_str!("../../../../../docs/operate/monitoring.md");
        for family in registry.gather() {
            assert!(
                manual.contains(&format!("`{}", family.name())),
                "{} is not in monitoring.md",
                family.name()
            );
        }
    }
}
