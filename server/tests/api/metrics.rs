//! The metrics that etcd's dashboards and alerts query exist, and mean what they do in etcd.

use std::collections::{BTreeMap, BTreeSet};

use server_base::config::MetricsDetail;

use crate::common::scrape::{QUERIES, QUERIES_OF_SEVERAL, Scrape, selectors, traffic};
use crate::common::{served_with, settings};

/// Sends a mix of requests to a member, and runs `test` on its metrics.
fn scraped(test: impl FnOnce(&Scrape)) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut settings = settings(dir.path());
    settings.observation.metrics = MetricsDetail::Extensive;
    settings.observation.slow.apply = std::time::Duration::ZERO;
    settings.wall_clock = || 1_800_000_000_000;
    served_with(settings, dir, async |running| {
        traffic(running.client, running.metrics).await;
        test(&Scrape::of(running.metrics).await);
    });
}

#[test]
fn every_query_finds_its_series() {
    assert_eq!(selectors("a(etcd_x{b=\"c\"}[5m]) / etcd_y by (grpc_type)"), ["etcd_x{b=\"c\"}", "etcd_y"]);
    scraped(|scrape| {
        for (place, query) in QUERIES {
            let selectors = selectors(query);
            assert!(!selectors.is_empty(), "{place}: {query}");
            for selector in selectors {
                assert!(!scrape.select(selector).is_empty(), "{place}: no series of {selector}");
            }
        }
        for (place, query) in QUERIES_OF_SEVERAL {
            for selector in selectors(query) {
                assert!(scrape.select(selector).is_empty(), "{place}: {selector} of one member");
            }
        }
    });
}

#[test]
fn what_happened_is_counted() {
    scraped(|scrape| {
        for (selector, want, why) in [
            (r#"grpc_server_handled_total{grpc_method="Put",grpc_code="OK"}"#, 3.0, "three puts"),
            (
                r#"grpc_server_handled_total{grpc_method="Range",grpc_code="OutOfRange"}"#,
                1.0,
                "a future revision",
            ),
            (r#"grpc_server_msg_received_total{grpc_method="Put"}"#, 3.0, "a message each"),
            (r#"grpc_server_msg_sent_total{grpc_method="Range"}"#, 1.0, "only what ended well is answered"),
            (r#"grpc_server_msg_received_total{grpc_method="Watch"}"#, 1.0, "one watcher was asked for"),
            (r#"grpc_server_msg_sent_total{grpc_method="Watch"}"#, 2.0, "it was created, and saw an event"),
            (r#"grpc_server_msg_received_total{grpc_method="LeaseKeepAlive"}"#, 1.0, "one renewal"),
            (r#"grpc_server_msg_sent_total{grpc_method="LeaseKeepAlive"}"#, 1.0, "and its answer"),
            (r#"grpc_server_msg_sent_total{grpc_method="RangeStream"}"#, 1.0, "one chunk"),
            (r#"grpc_server_handling_seconds_count{grpc_method="Put"}"#, 3.0, "each took time"),
            (r#"etcd_server_request_duration_seconds_count{type="Put",success="true"}"#, 3.0, "three puts"),
            (
                r#"etcd_server_request_duration_seconds_count{type="Range",success="false"}"#,
                1.0,
                "one failed",
            ),
            (r#"etcd_server_range_duration_seconds_count{success="true"}"#, 1.0, "one did not"),
            (r#"etcd_debugging_lease_ttl_total_bucket{le="64"}"#, 1.0, "a lease of a minute"),
            (r#"etcd_debugging_lease_ttl_total_bucket{le="32"}"#, 0.0, "no shorter one"),
            ("etcd_disk_backend_defrag_duration_seconds_count", 1.0, "one defragmentation"),
            ("etcd_disk_defrag_inflight", 0.0, "it is over"),
            ("etcd_server_slow_apply_total", 10.0, "all that is applied is too slow for no time at all"),
            (r#"etcd_server_feature_enabled{name="FastLeaseKeepAlive",stage="BETA"}"#, 1.0, "on by itself"),
            ("etcd_server_feature_enabled", 2.0, "two are"),
            (r#"etcd_network_known_peers{Local="d2",Remote="d2"}"#, 1.0, "itself"),
            (r#"promhttp_metric_handler_requests_total{code="200"}"#, 1.0, "one scrape before"),
        ] {
            assert!(!scrape.select(selector).is_empty(), "no series of {selector}");
            let got = scrape.value(selector);
            assert!((got - want).abs() < f64::EPSILON, "{selector} is {got}, not {want}: {why}");
        }
        let last = scrape.value("etcd_debugging_mvcc_db_compaction_last");
        assert!((last - 1_800_000_000.0).abs() < f64::EPSILON, "seconds since 1970: {last}");
    });
}

/// Monitors divide by a histogram's count, so it must grow whenever etcd's does.
#[test]
fn histograms_have_samples_after_a_few_requests() {
    let on_request = ["backend_snapshot", "mvcc_hash"];
    scraped(|scrape| {
        let families =
            include_str!("etcd-metrics.txt").lines().filter_map(|line| line.split_once(" histogram"));
        let counts = families.map(|(name, _)| format!("{name}_count"));
        let counts = Vec::from_iter(counts.filter(|count| !scrape.select(count).is_empty()));
        assert!(counts.iter().any(|count| count.contains("backend_commit")), "{counts:?}");
        for count in counts.iter().filter(|count| !on_request.iter().any(|part| count.contains(part))) {
            assert!(scrape.value(count) > 0.0, "{count}");
        }
    });
}

/// etcd's metric families that Keelson lacks, with the reason. They are omitted rather than reported as 0.
const ABSENT: &[(&str, &str)] = &[
    ("etcd_debugging_auth_revision", "there are no users yet"),
    ("etcd_debugging_disk_backend_commit_rebalance_duration_seconds", "a step of bbolt"),
    ("etcd_debugging_disk_backend_commit_spill_duration_seconds", "a step of bbolt"),
    ("etcd_debugging_disk_backend_commit_write_duration_seconds", "a step of bbolt"),
    ("etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds", "compaction pauses nobody"),
    ("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds", "it is part of merging"),
    ("etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds", "there is no index in memory"),
    ("etcd_debugging_mvcc_total_put_size_in_bytes", "not counted yet"),
    ("etcd_debugging_server_watch_send_loop_control_stream_duration_seconds", "there is no such loop"),
    ("etcd_debugging_server_watch_send_loop_progress_duration_seconds", "there is no such loop"),
    (
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
        "there is no such loop",
    ),
    ("etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds", "there is no such loop"),
    ("etcd_debugging_snap_save_marshalling_duration_seconds", "etcd's raft snapshots"),
    ("etcd_debugging_snap_save_total_duration_seconds", "etcd's raft snapshots"),
    ("etcd_debugging_store_expires_total", "the store of etcd 2"),
    ("etcd_debugging_store_watch_requests_total", "the store of etcd 2"),
    ("etcd_debugging_store_watchers", "the store of etcd 2"),
    ("etcd_disk_wal_write_bytes_total", "not counted yet"),
    ("etcd_disk_wal_write_duration_seconds", "writing is not told apart from syncing"),
    ("etcd_grpc_proxy_cache_hits_total", "the proxy's"),
    ("etcd_grpc_proxy_cache_keys_total", "the proxy's"),
    ("etcd_grpc_proxy_cache_misses_total", "the proxy's"),
    ("etcd_grpc_proxy_events_coalescing_total", "the proxy's"),
    ("etcd_grpc_proxy_watchers_coalescing_total", "the proxy's"),
    ("etcd_mvcc_db_open_read_transactions", "bbolt's"),
    ("etcd_server_apply_duration_seconds", "applying is not timed apart from the request"),
    ("etcd_server_go_version", "there is no Go"),
    ("etcd_server_heartbeat_send_failures_total", "one member sends none"),
    ("etcd_server_learner_promote_successes", "one member promotes nobody"),
    ("etcd_server_read_indexes_failed_total", "one member asks nobody for an index"),
    ("etcd_server_slow_read_indexes_total", "one member asks nobody for an index"),
    ("etcd_server_snapshot_apply_in_progress_total", "one member is sent no snapshot"),
    ("etcd_snap_db_fsync_duration_seconds", "etcd's raft snapshots"),
    ("etcd_snap_db_save_total_duration_seconds", "etcd's raft snapshots"),
    ("etcd_snap_fsync_duration_seconds", "etcd's raft snapshots"),
];

/// Families with etcd's names have etcd's type, labels and buckets. Missing ones must be in `ABSENT`.
#[test]
fn families_are_etcds() {
    const ETCDS: &str = include_str!("etcd-metrics.txt");
    scraped(|scrape| {
        let mut labels: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        let mut buckets: BTreeMap<&str, Vec<f64>> = BTreeMap::new();
        for series in &scrape.series {
            let family = series.family(&scrape.types);
            let (bounds, others) = series.labels.iter().partition::<Vec<_>, _>(|(label, _)| *label == "le");
            labels.entry(family).or_default().extend(others.iter().map(|(label, _)| label.as_str()));
            for (_, bound) in bounds {
                let bound: f64 = bound.parse().expect("a number");
                let known = buckets.entry(family).or_default();
                if bound.is_finite() && !known.contains(&bound) {
                    known.push(bound);
                }
            }
        }
        let mut known = BTreeSet::new();
        for line in ETCDS.lines().filter(|line| !line.starts_with('#')) {
            let (name, rest) = line.split_once(' ').expect("a type");
            known.insert(name);
            let absent = ABSENT.iter().any(|(absent, _)| *absent == name);
            let Some(kind) = scrape.types.get(name) else {
                assert!(absent, "{name} is etcd's, and not here without a reason");
                continue;
            };
            assert!(!absent, "{name} is here after all");
            assert_eq!(rest.split(' ').next(), Some(kind.as_str()), "{name}");
            let between = |open, close| {
                let (_, rest) = line.split_once(open)?;
                Some(rest.split_once(close).expect("closed").0)
            };
            let etcds: BTreeSet<&str> =
                between('{', '}').map(|list| list.split(',').collect()).unwrap_or_default();
            assert_eq!(labels.get(name).cloned().unwrap_or_default(), etcds, "labels of {name}");
            let etcds: Vec<f64> = between('[', ']')
                .map(|list| list.split(' ').map(|bound| bound.parse().expect("a number")).collect())
                .unwrap_or_default();
            assert_eq!(buckets.get(name).cloned().unwrap_or_default(), etcds, "buckets of {name}");
        }
        for family in scrape.types.keys() {
            let is_own = family.starts_with("keelson_");
            assert!(is_own || known.contains(family.as_str()), "etcd has no {family}");
        }
    });
}
