//! A queue's metrics, under client-go's names, so that dashboards and alerts for Kubernetes controllers work
//! with them.

use std::fmt::{self, Write as _};
use std::time::Duration;

/// Figures of one queue, as of the moment when [`Queue::metrics`](crate::Queue::metrics) was called.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metrics {
    /// Number of items that need work and that no worker has taken since they were added (`workqueue_depth`).
    pub depth: usize,
    /// Number of times that an item was marked as needing work. Adding an item that is already marked does
    /// not count (`workqueue_adds_total`).
    pub adds: u64,
    /// Number of delayed adds, including those with a delay of zero (`workqueue_retries_total`).
    pub retries: u64,
    /// How long items waited for a worker (`workqueue_queue_duration_seconds`).
    pub queue_duration: Histogram,
    /// How long workers took to process items (`workqueue_work_duration_seconds`).
    pub work_duration: Histogram,
    /// Total time spent so far on the items in progress (`workqueue_unfinished_work_seconds`).
    pub unfinished_work: Duration,
    /// The longest time spent so far on an item in progress (`workqueue_longest_running_processor_seconds`).
    pub longest_running_processor: Duration,
}

/// The upper bound of each histogram bucket, with its Prometheus `le` label in seconds.
const BOUNDS: [(Duration, &str); 10] = [
    (Duration::from_nanos(10), "1e-08"),
    (Duration::from_nanos(100), "1e-07"),
    (Duration::from_micros(1), "1e-06"),
    (Duration::from_micros(10), "1e-05"),
    (Duration::from_micros(100), "0.0001"),
    (Duration::from_millis(1), "0.001"),
    (Duration::from_millis(10), "0.01"),
    (Duration::from_millis(100), "0.1"),
    (Duration::from_secs(1), "1"),
    (Duration::from_secs(10), "10"),
];

/// A histogram of durations, with one bucket per power of ten from 10 ns to 10 s.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Histogram {
    /// One count per bound, and a last one for longer durations.
    counts: [u64; BOUNDS.len() + 1],
    sum: Duration,
}

impl Histogram {
    pub(crate) fn observe(&mut self, duration: Duration) {
        let place = BOUNDS.iter().position(|(bound, _)| duration <= *bound).unwrap_or(BOUNDS.len());
        self.counts[place] += 1;
        self.sum += duration;
    }

    /// Number of observed durations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Sum of the observed durations.
    #[must_use]
    pub fn sum(&self) -> Duration {
        self.sum
    }
}

/// The metrics of queues, given with their names, in Prometheus' text format.
#[must_use]
pub fn exposition(queues: &[(&'static str, Metrics)]) -> String {
    let mut text = String::new();
    write(&mut text, queues).expect("a String takes everything");
    text
}

fn write(text: &mut String, queues: &[(&'static str, Metrics)]) -> fmt::Result {
    type Figure = fn(&Metrics) -> f64;
    let figures: [(&str, &str, &str, Figure); 5] = [
        ("depth", "gauge", "Current depth of workqueue", |m| m.depth as f64),
        ("adds_total", "counter", "Total number of adds handled by workqueue", |m| m.adds as f64),
        ("retries_total", "counter", "Total number of retries handled by workqueue", |m| m.retries as f64),
        (
            "unfinished_work_seconds",
            "gauge",
            "How many seconds of work is in progress and not yet observed by work_duration. \
             Large values indicate stuck workers.",
            |m| m.unfinished_work.as_secs_f64(),
        ),
        (
            "longest_running_processor_seconds",
            "gauge",
            "How many seconds the longest running processor of the workqueue has been running.",
            |m| m.longest_running_processor.as_secs_f64(),
        ),
    ];
    for (metric, kind, help, figure) in figures {
        writeln!(text, "# HELP workqueue_{metric} {help}\n# TYPE workqueue_{metric} {kind}")?;
        for (name, metrics) in queues {
            writeln!(text, "workqueue_{metric}{{name=\"{name}\"}} {}", figure(metrics))?;
        }
    }
    type Durations = fn(&Metrics) -> &Histogram;
    let histograms: [(&str, &str, Durations); 2] = [
        (
            "queue_duration_seconds",
            "How long in seconds an item stays in workqueue before being requested.",
            |m| &m.queue_duration,
        ),
        ("work_duration_seconds", "How long in seconds processing an item from workqueue takes.", |m| {
            &m.work_duration
        }),
    ];
    for (metric, help, durations) in histograms {
        writeln!(text, "# HELP workqueue_{metric} {help}\n# TYPE workqueue_{metric} histogram")?;
        for (name, metrics) in queues {
            let Histogram { counts, sum } = durations(metrics);
            let mut so_far = 0;
            for (count, bound) in counts.iter().zip(BOUNDS.map(|(_, text)| text).into_iter().chain(["+Inf"]))
            {
                so_far += count;
                writeln!(text, "workqueue_{metric}_bucket{{name=\"{name}\",le=\"{bound}\"}} {so_far}")?;
            }
            writeln!(text, "workqueue_{metric}_sum{{name=\"{name}\"}} {}", sum.as_secs_f64())?;
            writeln!(text, "workqueue_{metric}_count{{name=\"{name}\"}} {so_far}")?;
        }
    }
    Ok(())
}
