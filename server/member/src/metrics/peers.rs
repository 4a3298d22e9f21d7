//! Metrics of the traffic with each peer, under etcd's names. A member without peers exports none.

use prometheus::core::{Collector, Desc};
use prometheus::proto::{Bucket, Counter, Histogram, Metric, MetricFamily, MetricType};
use raft::{PeerTraffic, Store};

use super::family::{Table, descriptions, family, labelled};

const C: MetricType = MetricType::COUNTER;

const TABLE: &Table = &[
    ("etcd_network_peer_sent_bytes_total", C, "The total number of bytes sent to peers."),
    ("etcd_network_peer_received_bytes_total", C, "The total number of bytes received from peers."),
    ("etcd_network_peer_sent_failures_total", C, "The total number of send failures from peers."),
    (
        "etcd_network_peer_round_trip_time_seconds",
        MetricType::HISTOGRAM,
        "Round-Trip-Time histogram between peers",
    ),
];

/// Collects the peer metrics from the store on every scrape.
#[derive(Clone)]
pub(super) struct PeerCollector {
    store: Store,
    descriptions: Vec<Desc>,
}

impl PeerCollector {
    pub(super) fn new(store: Store) -> Self {
        PeerCollector { store, descriptions: descriptions(TABLE) }
    }
}

impl Collector for PeerCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let peers = self.store.peer_traffic();
        if peers.is_empty() {
            return Vec::new();
        }
        let families = TABLE.iter().map(|&(name, kind, help)| {
            let mut family = family(name, kind, help);
            family.set_metric(peers.iter().map(|peer| metric(name, peer)).collect());
            family
        });
        families.collect()
    }
}

#[allow(clippy::cast_precision_loss, reason = "metrics are floats")]
fn metric(name: &str, peer: &PeerTraffic) -> Metric {
    let label = if name.contains("received") { "From" } else { "To" };
    let mut metric = labelled([(label, format!("{:x}", peer.member))]);
    let count = match name {
        "etcd_network_peer_sent_bytes_total" => peer.sent_bytes,
        "etcd_network_peer_received_bytes_total" => peer.received_bytes,
        "etcd_network_peer_sent_failures_total" => peer.failures,
        _ => {
            metric.set_histogram(histogram(peer));
            return metric;
        }
    };
    let mut counter = Counter::default();
    counter.set_value(count as f64);
    metric.set_counter(counter);
    metric
}

fn histogram(peer: &PeerTraffic) -> Histogram {
    let (mut bound, mut count) = (PeerTraffic::FASTEST.as_secs_f64(), 0);
    let (_, bounded) = peer.round_trips.split_last().expect("there are classes");
    let buckets = bounded.iter().map(|trips| {
        count += trips;
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(bound);
        bucket.set_cumulative_count(count);
        bound *= 2.0;
        bucket
    });
    let mut histogram = Histogram::default();
    histogram.set_bucket(buckets.collect());
    histogram.set_sample_count(peer.round_trips.iter().sum());
    histogram.set_sample_sum(peer.waited.as_secs_f64());
    histogram
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn round_trips_are_a_histogram() {
        let mut round_trips = [0; 17];
        (round_trips[0], round_trips[2], round_trips[16]) = (3, 1, 2);
        let waited = Duration::from_millis(1500);
        let peer =
            PeerTraffic { member: 10, sent_bytes: 1, received_bytes: 2, failures: 3, round_trips, waited };
        let got = metric("etcd_network_peer_round_trip_time_seconds", &peer);
        let histogram = got.get_histogram();
        let buckets = histogram.get_bucket();
        let at = |n: usize| (buckets[n].upper_bound(), buckets[n].cumulative_count());
        assert_eq!((at(0), at(1), at(2), at(15)), ((0.0001, 3), (0.0002, 3), (0.0004, 4), (3.2768, 4)));
        assert_eq!((histogram.get_sample_count(), histogram.get_sample_sum()), (6, 1.5));
        for (name, want) in [("sent_bytes", 1.0), ("received_bytes", 2.0), ("sent_failures", 3.0)] {
            let metric = metric(&format!("etcd_network_peer_{name}_total"), &peer);
            assert_eq!(metric.get_counter().get_value(), want, "{name}");
        }
    }
}
