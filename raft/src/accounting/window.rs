//! Keeps a sliding window of request samples for activity reports: the samples of the last ten ticks, and the
//! slowest requests of the last sixty. A tick is one second.
//!
//! A tick that gets too many samples is thinned by threshold sampling: a sample whose importance is below the
//! threshold stays with a probability of importance / threshold, and its weight (the number of requests that
//! it stands for) is divided by that probability. Importance rises with a request's size in bytes, so the
//! sample of one huge list survives a flood of small requests.
//!
//! INVARIANT: a tick holds at most [`SAMPLES_MAX`] samples and [`SLOWEST_MAX`] slow requests.

use std::collections::VecDeque;
use std::sync::Arc;

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::Instant;

use super::trace::Record;
use crate::types::activity::Effect;

/// Number of complete ticks over which rates are averaged, in addition to the current tick.
const RATE_TICKS: usize = 10;
/// Number of complete ticks for which the slowest requests are kept.
const SLOWEST_TICKS: usize = 60;
pub(super) const SAMPLES_MAX: usize = 512;
const SLOWEST_MAX: usize = 10;
/// When samples are thinned, this many bytes weigh as much as one additional request.
const BYTES_PER_REQUEST: f64 = 16.0 * 1024.0;

/// A sliding window of request samples.
#[derive(Debug)]
pub(super) struct Window {
    /// The window's ticks, newest first. Never empty.
    ticks: VecDeque<Tick>,
    random: SmallRng,
}

#[derive(Debug)]
struct Tick {
    began: Instant,
    samples: Vec<Sample>,
    /// The sampling threshold: every retained sample has at least this importance.
    threshold: f64,
    /// The tick's slowest requests, slowest first.
    slowest: Vec<Arc<Record>>,
}

#[derive(Debug, Clone)]
pub(super) struct Sample {
    pub(super) record: Arc<Record>,
    /// The number of requests that this sample represents.
    pub(super) weight: f64,
}

/// A copy of a window's contents.
pub(super) struct Contents {
    /// The time span that `samples` cover, in seconds; at least 1.
    pub(super) seconds: f64,
    pub(super) samples: Vec<Sample>,
    pub(super) slowest: Vec<Arc<Record>>,
}

impl Window {
    pub(super) fn new(seed: u64) -> Window {
        Window { ticks: [Tick::new()].into(), random: SmallRng::seed_from_u64(seed) }
    }

    pub(super) fn add(&mut self, record: Arc<Record>, weight: f64) {
        let (tick, random) = (&mut self.ticks[0], &mut self.random);
        let duration = record.duration();
        if tick.slowest.get(SLOWEST_MAX - 1).is_none_or(|last| last.duration() < duration) {
            let place = tick.slowest.partition_point(|slower| slower.duration() >= duration);
            tick.slowest.insert(place, Arc::clone(&record));
            tick.slowest.truncate(SLOWEST_MAX);
        }
        let mut sample = Sample { record, weight };
        if sample.record.effect != Effect::Other && sample.survives(tick.threshold, random) {
            tick.samples.push(sample);
        }
        while tick.samples.len() >= SAMPLES_MAX {
            tick.threshold *= 2.0;
            tick.samples.retain_mut(|sample| sample.survives(tick.threshold, random));
        }
    }

    /// Begins the next tick.
    pub(super) fn advance(&mut self) {
        self.ticks.push_front(Tick::new());
        self.ticks.truncate(SLOWEST_TICKS + 1);
        if let Some(expired) = self.ticks.get_mut(RATE_TICKS + 1) {
            expired.samples = Vec::new();
        }
    }

    pub(super) fn contents(&self) -> Contents {
        let oldest = &self.ticks[RATE_TICKS.min(self.ticks.len() - 1)];
        Contents {
            seconds: oldest.began.elapsed().as_secs_f64().max(1.0),
            samples: self.ticks.iter().flat_map(|tick| &tick.samples).cloned().collect(),
            slowest: self.ticks.iter().flat_map(|tick| &tick.slowest).cloned().collect(),
        }
    }
}

impl Tick {
    fn new() -> Tick {
        Tick { began: Instant::now(), samples: Vec::new(), threshold: 1.0, slowest: Vec::new() }
    }
}

impl Sample {
    /// Randomly decides whether the sample is kept at `threshold`, and scales its weight up to compensate for
    /// dropped samples.
    fn survives(&mut self, threshold: f64, random: &mut SmallRng) -> bool {
        let probability = self.weight * (1.0 + self.record.bytes as f64 / BYTES_PER_REQUEST) / threshold;
        if probability >= 1.0 {
            return true;
        }
        self.weight /= probability;
        random.random_bool(probability)
    }
}
