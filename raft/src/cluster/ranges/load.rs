//! Estimates the write load of a range from the writes that were sampled during the last
//! `load_window_seconds` of the range policy.
//!
//! Samples are kept by key, not by range, so a range's load is known immediately after a split, merge or
//! move.

use std::collections::VecDeque;
use std::time::Duration;

use engine::KeyRange;
use sorted::DynSort as _;
use tokio::time::Instant;

use super::plan::{LOAD_UNIT, Point};
use crate::replica::Sample;

/// Number of sampling periods in a load window.
pub(super) const PERIODS: u32 = 10;

/// The write samples of the current load window.
#[derive(Default)]
pub(super) struct LoadWindow {
    /// When the oldest sampling period began; `None` until the first period has ended.
    start: Option<Instant>,
    /// The end of each period, and its samples in the order of keys. Oldest first; [`PERIODS`] at most.
    periods: VecDeque<(Instant, Vec<Sample>)>,
    /// The duration over which the samples are averaged.
    length: Duration,
}

/// The sampled write load of a key range.
#[derive(Default)]
pub(super) struct Load {
    /// The write rate, in [`LOAD_UNIT`]s.
    pub(super) writes: u64,
    pub(super) bytes_per_second: u64,
    /// The samples, in the order of keys.
    pub(super) points: Vec<Point>,
}

impl LoadWindow {
    pub(super) fn add_period(&mut self, mut samples: Vec<Sample>, now: Instant, window: Duration) {
        let Some(start) = &mut self.start else {
            // The first period includes the log replay at startup, which is not load.
            self.start = Some(now);
            return;
        };
        samples.dyn_sort_by(|a, b| a.key.cmp(&b.key));
        self.periods.push_back((now, samples));
        while let Some((end, _)) = self.periods.front()
            && (self.periods.len() > PERIODS as usize || now - *end >= window)
        {
            *start = *end;
            self.periods.pop_front();
        }
        // A window that is not full yet gives too little load rather than a noisy one.
        self.length = window.max(now - *start);
    }

    pub(super) fn of(&self, keys: &KeyRange) -> Load {
        let (mut writes, mut bytes, mut points) = (0, 0, Vec::new());
        let within = self.periods.iter().map(|(_, samples)| {
            let from = &samples[samples.partition_point(|sample| sample.key < keys.start)..];
            &from[..from.partition_point(|sample| keys.contains(&sample.key))]
        });
        let periods = Vec::from_iter(within.filter(|samples| !samples.is_empty()));
        for (at, samples) in periods.iter().enumerate() {
            for sample in *samples {
                writes += sample.writes;
                bytes += sample.bytes;
                // One period does not show whether the writes stay where they are.
                if periods.len() > 1 {
                    points.push(Point {
                        key: sample.key.clone(),
                        weight: sample.writes,
                        is_recent: at >= periods.len() / 2,
                    });
                }
            }
        }
        points.dyn_sort_by(|a, b| a.key.cmp(&b.key));
        Load { writes: self.per_second(writes * LOAD_UNIT), bytes_per_second: self.per_second(bytes), points }
    }

    /// The highest load that one sample represents, in [`LOAD_UNIT`]s.
    pub(super) fn resolution(&self) -> u64 {
        let strides =
            self.periods.iter().filter_map(|(_, samples)| samples.first()).map(|sample| sample.writes);
        self.per_second(strides.max().unwrap_or(0) * LOAD_UNIT)
    }

    fn per_second(&self, amount: u64) -> u64 {
        u64::try_from(u128::from(amount) * 1000 / self.length.as_millis().max(1)).unwrap_or(u64::MAX)
    }
}

#[test]
fn only_a_boundary_that_keeps_dividing_the_writes_is_chosen() {
    type Keys = fn(u32) -> String;
    let cases: [(Keys, _, _); 4] = [
        (|n| format!("{:03}", n * 37 % 100), Some("05"), "scattered keys"),
        (|n| format!("{n:03}"), None, "ascending keys"),
        (|n| format!("{:03}", 999 - n), None, "descending keys"),
        (|n| format!("{}/{n:03}", n % 2), Some("1"), "between two queues"),
    ];
    for (key, want, why) in cases {
        let (mut window, start, second) = (LoadWindow::default(), Instant::now(), Duration::from_secs(1));
        for period in 0..PERIODS {
            let samples = (0..100).map(|n| Sample { key: key(100 * period + n).into(), writes: 1, bytes: 1 });
            window.add_period(samples.collect(), start + second * period, second * PERIODS);
        }
        let all = KeyRange::all();
        let chosen = super::plan::split_key(&Default::default(), &all, &window.of(&all).points, 10);
        assert_eq!(chosen, want.map(Into::into), "{why}");
    }
}
