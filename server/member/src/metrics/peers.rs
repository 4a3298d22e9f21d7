//! Metrics of the traffic with each peer, under etcd's names. A member without peers exports none.

use prometheus::proto::{Metric, MetricType};
use raft::{PeerTraffic, Store};

use super::doubling;
use super::family::{OnScrape, Table, counter, descriptions, family, histogram};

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
pub(super) fn collector(store: Store) -> OnScrape {
    OnScrape::new(descriptions(TABLE), move || {
        let peers = store.peer_traffic();
        if peers.is_empty() {
            return Vec::new();
        }
        let series = |name| peers.iter().map(|peer| metric(name, peer)).collect();
        TABLE.iter().map(|&(name, kind, help)| family(name, kind, help, series(name))).collect()
    })
}

fn metric(name: &str, peer: &PeerTraffic) -> Metric {
    let labels = [(if name.contains("received") { "From" } else { "To" }, format!("{:x}", peer.member))];
    match name {
        "etcd_network_peer_sent_bytes_total" => counter(labels, peer.sent_bytes),
        "etcd_network_peer_received_bytes_total" => counter(labels, peer.received_bytes),
        "etcd_network_peer_sent_failures_total" => counter(labels, peer.failures),
        _ => histogram(
            labels,
            doubling(PeerTraffic::FASTEST.as_secs_f64()),
            &peer.round_trips,
            peer.waited.as_secs_f64(),
        ),
    }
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
