//! The samples of the last load window, and the load that they give a range.
//!
//! Samples are kept by key, not by range, so a range has its load at once after a split, merge or move.

use std::collections::VecDeque;
use std::time::Duration;

use engine::KeyRange;
use tokio::time::Instant;

use super::plan::{LOAD_UNIT, Point};
use crate::replica::Sample;

/// Sampling periods of a window.
pub(super) const PERIODS: u32 = 10;

/// See the module's text.
#[derive(Default)]
pub(super) struct LoadWindow {
    /// When the oldest period began; `None` until the first has ended.
    start: Option<Instant>,
    /// The end of each period, and its samples in the order of keys. Oldest first; [`PERIODS`] at most.
    periods: VecDeque<(Instant, Vec<Sample>)>,
    /// What the samples are averaged over.
    length: Duration,
}

/// The writes to some keys.
#[derive(Default)]
pub(super) struct Load {
    /// In [`LOAD_UNIT`]s.
    pub(super) writes: u64,
    pub(super) bytes_per_second: u64,
    /// The samples, in the order of keys.
    pub(super) points: Vec<Point>,
}

impl LoadWindow {
    pub(super) fn add_period(&mut self, mut samples: Vec<Sample>, now: Instant, window: Duration) {
        let Some(start) = &mut self.start else {
            // The first has the log that was replayed at the start, which is not load.
            self.start = Some(now);
            return;
        };
        samples.sort_by(|a, b| a.key.cmp(&b.key));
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
        for (_, samples) in &self.periods {
            let first = samples.partition_point(|sample| sample.key < keys.start);
            for sample in samples[first..].iter().take_while(|sample| keys.contains(&sample.key)) {
                writes += sample.writes;
                bytes += sample.bytes;
                points.push(Point { key: sample.key.clone(), weight: sample.writes });
            }
        }
        points.sort_by(|a, b| a.key.cmp(&b.key));
        Load { writes: self.per_second(writes * LOAD_UNIT), bytes_per_second: self.per_second(bytes), points }
    }

    /// The most load that one sample stands for, in [`LOAD_UNIT`]s.
    pub(super) fn resolution(&self) -> u64 {
        let strides =
            self.periods.iter().filter_map(|(_, samples)| samples.first()).map(|sample| sample.writes);
        self.per_second(strides.max().unwrap_or(0) * LOAD_UNIT)
    }

    fn per_second(&self, amount: u64) -> u64 {
        u64::try_from(u128::from(amount) * 1000 / self.length.as_millis().max(1)).unwrap_or(u64::MAX)
    }
}
