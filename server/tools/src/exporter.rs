//! Registers and serves the Prometheus metrics of a long-running command.

use std::convert::Infallible;

use axum::http::header::CONTENT_TYPE;
use prometheus::core::Collector;
use prometheus::{Registry, TEXT_FORMAT, TextEncoder};
use tokio::net::TcpListener;

/// Adds `metric` to `registry`, and returns it.
pub(crate) fn add<M: Collector + Clone + 'static>(registry: &Registry, metric: prometheus::Result<M>) -> M {
    let metric = metric.expect("a valid name");
    registry.register(Box::new(metric.clone())).expect("a unique name");
    metric
}

/// Serves `/metrics` on `listener`, if there is one.
pub(crate) async fn serve(registry: &Registry, listener: Option<TcpListener>) -> Infallible {
    if let Some(listener) = listener {
        let registry = registry.clone();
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
