//! Metrics with the expiry times of the certificates in use. A scrape reloads changed files, as a handshake
//! does.

use std::sync::Arc;

use prometheus::proto::{Metric, MetricType};

use super::family::{Family, OnScrape, described, filled, gauge};
use crate::tls::Tls;

/// A port's name, and its TLS.
type Port = (&'static str, Arc<Tls>);

const TABLE: &[Family<Port>] = &[(
    "keelson_certificate_expiry_timestamp_seconds",
    MetricType::GAUGE,
    "When the first certificate expires in a port's own chain (serving), the chain that it dials with if that is another (dialing), or its trusted CA file (ca).",
    series,
)];

/// Reports when the certificates expire.
pub(super) fn collector(client: Option<Arc<Tls>>, peer: Option<Arc<Tls>>) -> OnScrape {
    let ports = [("client", client), ("peer", peer)].into_iter();
    let ports = Vec::from_iter(ports.filter_map(|(port, tls)| Some((port, tls?))));
    OnScrape::new(described(TABLE), move || filled(TABLE, &ports))
}

fn series((port, tls): &Port) -> Vec<Metric> {
    let one = |(certificate, seconds): (&str, i64)| {
        gauge(
            [("certificate", certificate.to_owned()), ("port", (*port).to_owned())],
            seconds.max(0).cast_unsigned(),
        )
    };
    tls.expiries().into_iter().map(one).collect()
}
