//! Samples this member's request rates and latencies for the status page, and keeps the last hour in memory.
//!
//! A sample is the difference between two readings of the metrics that requests update anyway, so the page
//! adds nothing to a request's cost. Percentiles are interpolated within the histograms' buckets, as by
//! Prometheus.

use std::collections::VecDeque;
use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use parking_lot::Mutex;
use prometheus::Histogram;
use prometheus::core::Metric as _;
use raft::Store;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Context;
use crate::metrics::grpc::Method;
use crate::metrics::{Metrics, wire_bytes};

const INTERVAL: Duration = Duration::from_secs(5);
/// Number of samples that are kept: one hour's worth.
const SAMPLES_MAX: usize = 720;

/// The samples for the charts, oldest first.
#[derive(Default)]
pub(super) struct Samples(Mutex<VecDeque<Sample>>);

/// The request rates and latencies of one sampling interval. Rates are per second; a latency is `None` if
/// there were no observations.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(super) struct Sample {
    /// The end of the interval, in Unix milliseconds.
    time_ms: u64,
    reads: f32,
    writes: f32,
    failures: f32,
    revisions: f32,
    received_bytes: f32,
    sent_bytes: f32,
    read_p50_ms: Option<f32>,
    read_p99_ms: Option<f32>,
    write_p50_ms: Option<f32>,
    write_p99_ms: Option<f32>,
    sync_p50_ms: Option<f32>,
    sync_p99_ms: Option<f32>,
    db_bytes: u64,
    db_in_use_bytes: u64,
    directory_bytes: i64,
}

#[derive(Deserialize)]
pub(super) struct SamplesQuery {
    /// The `time_ms` of the newest sample that the client has.
    after: Option<u64>,
}

pub(super) async fn last_hour(
    State(context): State<Context>,
    Query(SamplesQuery { after }): Query<SamplesQuery>,
) -> Json<Vec<Sample>> {
    Json(context.page.samples.after(after))
}

impl Samples {
    /// Adds a sample every [`INTERVAL`], and never returns.
    pub(super) async fn record(&self, store: &Store, metrics: &Metrics) {
        let mut before = Totals::read(metrics, store.revision());
        loop {
            tokio::time::sleep(INTERVAL).await;
            let (now, status) = (Totals::read(metrics, store.revision()), store.status());
            self.push(Sample {
                time_ms: store.wall_time_ms(),
                db_bytes: status.db_size.cast_unsigned(),
                db_in_use_bytes: status.db_size_in_use.cast_unsigned(),
                directory_bytes: metrics.disk.directory_bytes.get(),
                ..now.since(&before)
            });
            before = now;
        }
    }

    fn push(&self, sample: Sample) {
        let mut samples = self.0.lock();
        // Times must ascend, also after the wall clock was set back.
        samples.retain(|older| older.time_ms < sample.time_ms);
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    /// The samples after the one at `time_ms`; all, if there is no such sample.
    fn after(&self, time_ms: Option<u64>) -> Vec<Sample> {
        let samples = self.0.lock();
        let known = samples.iter().position(|sample| Some(sample.time_ms) == time_ms);
        samples.iter().skip(known.map_or(0, |position| position + 1)).cloned().collect()
    }
}

/// One reading of the metrics.
struct Totals {
    at: Instant,
    reads: Durations,
    writes: Durations,
    syncs: Durations,
    failures: u64,
    revision: u64,
    received_bytes: u64,
    sent_bytes: u64,
}

impl Totals {
    fn read(metrics: &Metrics, revision: i64) -> Totals {
        let of = |method| metrics.grpc.durations(method).expect("requests of KV are timed");
        let reads = of(Method::KvRange);
        let writes = [Method::KvPut, Method::KvDeleteRange, Method::KvTxn].map(of);
        Totals {
            at: Instant::now(),
            reads: Durations::sum([&reads[1]]),
            writes: Durations::sum(writes.map(|[_, succeeded]| succeeded)),
            syncs: Durations::sum([metrics.disk.sync_durations()]),
            failures: writes.into_iter().chain([reads]).map(|[failed, _]| failed.get_sample_count()).sum(),
            revision: revision.unsigned_abs(),
            received_bytes: wire_bytes().received.get(),
            sent_bytes: wire_bytes().sent.get(),
        }
    }

    /// The rates and latencies between `before` and this reading.
    fn since(&self, before: &Totals) -> Sample {
        let seconds = (self.at - before.at).as_secs_f32();
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f32 / seconds;
        Sample {
            reads: rate(self.reads.count, before.reads.count),
            writes: rate(self.writes.count, before.writes.count),
            failures: rate(self.failures, before.failures),
            revisions: rate(self.revision, before.revision),
            received_bytes: rate(self.received_bytes, before.received_bytes),
            sent_bytes: rate(self.sent_bytes, before.sent_bytes),
            read_p50_ms: self.reads.quantile_ms(&before.reads, 0.5),
            read_p99_ms: self.reads.quantile_ms(&before.reads, 0.99),
            write_p50_ms: self.writes.quantile_ms(&before.writes, 0.5),
            write_p99_ms: self.writes.quantile_ms(&before.writes, 0.99),
            sync_p50_ms: self.syncs.quantile_ms(&before.syncs, 0.5),
            sync_p99_ms: self.syncs.quantile_ms(&before.syncs, 0.99),
            ..Sample::default()
        }
    }
}

/// A reading of a histogram.
#[derive(Default)]
struct Durations {
    count: u64,
    /// Upper bounds in seconds, ascending, with cumulative counts.
    buckets: Vec<(f64, u64)>,
}

impl Durations {
    /// The sum of histograms with the same buckets.
    fn sum<'a>(histograms: impl IntoIterator<Item = &'a Histogram>) -> Durations {
        let mut sum = Durations::default();
        for histogram in histograms {
            let metric = histogram.metric();
            let histogram = metric.get_histogram();
            sum.count += histogram.get_sample_count();
            sum.buckets.resize(histogram.get_bucket().len(), (0.0, 0));
            for (sum, bucket) in sum.buckets.iter_mut().zip(histogram.get_bucket()) {
                *sum = (bucket.upper_bound(), sum.1 + bucket.cumulative_count());
            }
        }
        sum
    }

    /// Estimates a quantile of the observations since `before`, in milliseconds. The result is capped at the
    /// last bucket's upper bound.
    #[expect(clippy::cast_possible_truncation, reason = "a chart needs no more digits")]
    fn quantile_ms(&self, before: &Durations, quantile: f64) -> Option<f32> {
        let count = self.count.checked_sub(before.count).filter(|count| *count > 0)?;
        let rank = quantile * count as f64;
        let (mut seconds, mut below) = (0.0, 0.0);
        for (&(bound, now), &(_, before)) in self.buckets.iter().zip(&before.buckets) {
            let within = now.saturating_sub(before) as f64;
            if within >= rank {
                seconds += (bound - seconds) * (rank - below) / (within - below);
                break;
            }
            (seconds, below) = (bound, within);
        }
        Some((seconds * 1000.0) as f32)
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_sample_covers_only_its_own_interval() {
        let metrics = Metrics::new(crate::config::MetricsDetail::Basic);
        metrics.disk.synced(Duration::from_secs(1));
        metrics.grpc.begin(Method::KvRange).end(Code::Ok);
        let before = Totals::read(&metrics, 10);
        let calls = [Method::KvPut, Method::KvPut, Method::KvTxn, Method::KvDeleteRange];
        let calls = calls.map(|method| metrics.grpc.begin(method));
        tokio::time::advance(Duration::from_millis(3)).await;
        calls.into_iter().for_each(|call| call.end(Code::Ok));
        metrics.grpc.begin(Method::KvRange).end(Code::Unavailable);
        metrics.disk.synced(Duration::from_secs(60));
        tokio::time::advance(Duration::from_millis(1997)).await;

        let sample = Totals::read(&metrics, 16).since(&before);
        assert_eq!((sample.reads, sample.writes, sample.failures, sample.revisions), (0.0, 2.0, 0.5, 3.0));
        assert_eq!(sample.read_p99_ms, None, "no read succeeded");
        assert_eq!(sample.write_p50_ms, Some(3.0), "the middle of the bucket from 2 to 4 ms");
        assert_eq!(sample.sync_p50_ms, Some(8192.0), "beyond the last bucket");
    }

    #[test]
    fn an_hour_is_kept_in_the_order_of_time() {
        let samples = Samples::default();
        let times = |after| samples.after(after).iter().map(|sample| sample.time_ms).collect::<Vec<_>>();
        (1..=1000).for_each(|time_ms| samples.push(Sample { time_ms, ..Sample::default() }));
        assert_eq!(times(None), Vec::from_iter(281..=1000));
        assert_eq!(times(Some(998)), [999, 1000]);
        samples.push(Sample { time_ms: 283, ..Sample::default() });
        assert_eq!(times(Some(1000)), [281, 282, 283], "the clock was set back");
    }
}
