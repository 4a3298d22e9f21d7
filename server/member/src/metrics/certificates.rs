//! Metrics with the expiry times of the certificates in use. A scrape reloads changed files, as a handshake
//! does.

use std::sync::Arc;

use prometheus::core::{Collector, Desc};
use prometheus::proto::{Metric, MetricFamily, MetricType};

use super::family::{Family, described, filled, gauge};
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
#[derive(Clone)]
pub(super) struct CertificateCollector {
    ports: Vec<Port>,
    descriptions: Vec<Desc>,
}

impl CertificateCollector {
    pub(super) fn new(client: Option<Arc<Tls>>, peer: Option<Arc<Tls>>) -> Self {
        let ports =
            [("client", client), ("peer", peer)].into_iter().filter_map(|(port, tls)| Some((port, tls?)));
        CertificateCollector { ports: ports.collect(), descriptions: described(TABLE) }
    }
}

impl Collector for CertificateCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        filled(TABLE, &self.ports)
    }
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
