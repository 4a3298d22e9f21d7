//! Results by interval, which show whether a long run degrades.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde::Serialize;

use super::tally::{HEARTBEAT, Tally};
use crate::client::{Connection, Failure};
use crate::clock;
use crate::load::driver::latencies;
use crate::load::process::Processes;
use crate::load::report::{Latency, mib};

/// The results of one interval.
#[derive(Debug, Serialize)]
pub(crate) struct Stretch {
    /// When the interval ended, in seconds since the start of the run.
    pub(crate) end_seconds: f64,
    pub(crate) writes_per_second: f64,
    /// The calls per second that are not writes.
    pub(crate) reads_per_second: f64,
    /// The latency of all writes, in microseconds.
    pub(crate) write_latency_us: Latency,
    /// The latency of node heartbeats, in microseconds.
    pub(crate) heartbeat_latency_us: Latency,
    /// The time from sending a put to receiving its event, in microseconds.
    pub(crate) watch_latency_us: Latency,
    /// Listed rows per second.
    pub(crate) rows_per_second: f64,
    /// Cores that the server has used, if its process id was given.
    pub(crate) server_cores: Option<f64>,
    /// The server's resident memory at the end.
    pub(crate) resident_bytes: Option<u64>,
    /// The database size that the server reports at the end.
    pub(crate) store_bytes: i64,
}

impl Stretch {
    /// Formats the results as one line.
    pub(crate) fn text(&self) -> String {
        let server = self.server_cores.zip(self.resident_bytes).map_or(String::new(), |(cores, resident)| {
            format!("  server {cores:.2} cores, RSS {:.0} MiB", mib(resident))
        });
        format!(
            "  to {:>6.0} s  {:.0} writes/s, {:.0} reads/s; writes ms p50 {:.3}  p99 {:.3}{server}, store {:.0} MiB; \
             p99 ms of heartbeats {:.1}, of events {:.1}; {:.0} rows/s listed",
            self.end_seconds,
            self.writes_per_second,
            self.reads_per_second,
            self.write_latency_us.p50 / 1e3,
            self.write_latency_us.p99 / 1e3,
            self.store_bytes as f64 / f64::from(1 << 20),
            self.heartbeat_latency_us.p99 / 1e3,
            self.watch_latency_us.p99 / 1e3,
            self.rows_per_second,
        )
    }
}

/// The counters at the start of an interval.
struct Mark {
    at: Instant,
    writes: Histogram<u64>,
    heartbeats: Histogram<u64>,
    events: Histogram<u64>,
    calls: u64,
    rows: u64,
    cpu_nanos: Option<u64>,
}

/// Divides a run into intervals, and collects their results.
pub(crate) struct Stretches {
    length: Option<Duration>,
    /// The end of the current interval, relative to the start of the run.
    due: Duration,
    connection: Connection,
    server: Option<Processes>,
    begun: Mark,
    /// The results of the completed intervals.
    pub(crate) ended: Vec<Stretch>,
}

impl Stretches {
    /// Starts the first interval. Without a `length`, nothing is collected.
    pub(crate) fn new(length: Option<Duration>, connection: Connection, server: Option<Processes>) -> Self {
        let cpu_nanos = server.as_ref().and_then(|server| Some(server.sample().ok()?.cpu_nanos));
        Stretches {
            length,
            due: length.unwrap_or(Duration::MAX),
            connection,
            server,
            begun: Mark {
                at: clock::now(),
                writes: latencies(),
                heartbeats: latencies(),
                events: latencies(),
                calls: 0,
                rows: 0,
                cpu_nanos,
            },
            ended: Vec::new(),
        }
    }

    /// Ends the current interval if it is due, and prints it to stderr. `now` is relative to the start of the
    /// run, and `events` has the latencies of all events so far.
    pub(crate) async fn end_if_due(
        &mut self,
        tally: &Tally,
        events: &RefCell<Histogram<u64>>,
        now: Duration,
    ) {
        let Some(length) = self.length.filter(|_| now >= self.due) else { return };
        match self.end(tally, events).await {
            Ok(stretch) => {
                eprintln!("{}", stretch.text());
                self.ended.push(stretch);
            }
            Err(failure) => tally.error("status", &failure),
        }
        self.due += length;
    }

    async fn end(&mut self, tally: &Tally, events: &RefCell<Histogram<u64>>) -> Result<Stretch, Failure> {
        let store_bytes = self.connection.status().await?.db_size;
        let sample = self.server.as_ref().and_then(|server| server.sample().ok());
        let calls = tally.kinds.borrow().values().map(Histogram::len).sum();
        let next = Mark {
            at: clock::now(),
            writes: tally.writes.borrow().clone(),
            heartbeats: tally.kinds.borrow().get(HEARTBEAT).cloned().unwrap_or_else(latencies),
            events: events.borrow().clone(),
            calls,
            rows: tally.rows.get(),
            cpu_nanos: sample.map(|sample| sample.cpu_nanos),
        };
        let begun = std::mem::replace(&mut self.begun, next);
        let now = &self.begun;
        let writes = difference(&now.writes, &begun.writes);
        let nanos = clock::nanos_between(begun.at, now.at) as f64;
        let per_second = |count: u64| count as f64 * 1e9 / nanos;
        let cpu = begun.cpu_nanos.zip(now.cpu_nanos);
        Ok(Stretch {
            end_seconds: self.due.as_secs_f64(),
            writes_per_second: per_second(writes.len()),
            reads_per_second: per_second(now.calls - begun.calls - writes.len()),
            write_latency_us: Latency::of(&writes),
            heartbeat_latency_us: Latency::of(&difference(&now.heartbeats, &begun.heartbeats)),
            watch_latency_us: Latency::of(&difference(&now.events, &begun.events)),
            rows_per_second: per_second(now.rows - begun.rows),
            server_cores: cpu.map(|(before, after)| after.saturating_sub(before) as f64 / nanos),
            resident_bytes: sample.map(|sample| sample.resident_bytes),
            store_bytes,
        })
    }
}

fn difference(now: &Histogram<u64>, before: &Histogram<u64>) -> Histogram<u64> {
    let mut added = now.clone();
    added.subtract(before).expect("a histogram only grows");
    added
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::scripted::{Answer, serve};
    use crate::client::wire::{StatusResponse, frame};

    #[tokio::test(flavor = "local")]
    async fn a_stretch_counts_only_what_came_in_it() {
        let status = StatusResponse { db_size: 5 << 20, ..StatusResponse::default() };
        let endpoint = serve(move |_, _| Answer::body(vec![frame(&status)])).await;
        let connection = Connection::open(&endpoint).await.expect("it listens");
        let tally = Tally::new();
        let second = Duration::from_secs(1);
        let mut stretches = Stretches::new(Some(second), connection, None);
        for (now, writes, reads) in [(second / 2, 3, 1), (second, 2, 0), (2 * second, 4, 2)] {
            (0..writes).for_each(|_| tally.call("put", true, 1000));
            (0..reads).for_each(|_| tally.call("get", false, 1000));
            stretches.end_if_due(&tally, &RefCell::new(latencies()), now).await;
        }
        let ended = stretches.ended;
        assert_eq!(ended.iter().map(|stretch| stretch.end_seconds).collect::<Vec<_>>(), [1.0, 2.0]);
        for (stretch, want) in ended.iter().zip([5.0, 2.0]) {
            let ratio = stretch.writes_per_second / stretch.reads_per_second;
            assert!((ratio - want).abs() < 0.01, "{ratio} writes by read, {want} expected");
            assert_eq!(stretch.store_bytes, 5 << 20);
        }
    }
}
