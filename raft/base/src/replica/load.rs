//! Keeps a random sample of the keys that are written, from which the write load of any range is estimated.
//!
//! Every member applies every write, so each has the load of the whole cluster. Each sampling period starts
//! by keeping every write. Whenever the sample is full, half of it is dropped and half as many writes are
//! kept from then on: a low load is counted exactly, and a high one costs no more memory. A cluster with one
//! group takes no samples.
//!
//! INVARIANT: each write of the period is in the sample with a probability of 1 in `stride`.

use bytes::Bytes;
use engine::{Space, Value, Write};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::Notify;

use crate::types::ranges::PREFIX_BYTES_MAX;

/// Maximum number of samples in one period.
const SAMPLES_MAX: usize = 1024;

/// A key that was written.
#[derive(Debug, Clone)]
pub struct Sample {
    /// The key's first [`PREFIX_BYTES_MAX`] bytes.
    pub key: Bytes,
    /// Number of writes that the sample represents.
    pub writes: u64,
    /// Total bytes of the keys and values of the writes that the sample represents.
    pub bytes: u64,
}

/// Samples the written keys, to estimate the load of ranges.
pub struct LoadSampler {
    period: Mutex<Period>,
    applied: Notify,
}

struct Period {
    /// The key and size of each sampled write.
    kept: Vec<(Bytes, u64)>,
    stride: u64,
    random: SmallRng,
}

impl LoadSampler {
    pub fn new(seed: u64) -> LoadSampler {
        let random = SmallRng::seed_from_u64(seed ^ 0x6c6f_6164);
        LoadSampler {
            period: Mutex::new(Period { kept: Vec::new(), stride: 1, random }),
            applied: Notify::new(),
        }
    }

    pub fn add_writes(&self, writes: &[Write]) {
        self.applied.notify_one();
        let Period { kept, stride, random } = &mut *self.period.lock();
        for write in writes.iter().filter(|write| write.space == Space::Kv) {
            if random.random::<u64>() & (*stride - 1) != 0 {
                continue;
            }
            let bytes = write.key.len() + write.value.as_ref().map_or(0, Value::len);
            // Copied: the key is a slice of its whole batch.
            let key = Bytes::copy_from_slice(&write.key[..write.key.len().min(PREFIX_BYTES_MAX)]);
            kept.push((key, bytes as u64));
            if kept.len() >= SAMPLES_MAX {
                kept.retain(|_| random.random());
                *stride *= 2;
            }
        }
    }

    /// Ends the period, and returns its samples.
    pub fn take(&self) -> Vec<Sample> {
        let mut period = self.period.lock();
        let writes = std::mem::replace(&mut period.stride, 1);
        period.kept.drain(..).map(|(key, bytes)| Sample { key, writes, bytes: bytes * writes }).collect()
    }

    /// Waits until an entry has been applied in a cluster with several groups. Only one task may wait.
    pub async fn until_used(&self) {
        self.applied.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_load_is_exact_and_a_high_one_is_close_in_bounded_memory() {
        let write = |key: &'static str| Write {
            space: Space::Kv,
            key: key.into(),
            revision: engine::Revision::default(),
            create: 0,
            version: 0,
            lease: 0,
            weight: 0,
            value: None,
        };
        let sampler = LoadSampler::new(1);
        for (rounds, error) in [(100_000, 15_000), (300, 0)] {
            // In strict turns, which would fool a fixed stride.
            (0..rounds).for_each(|_| sampler.add_writes(&[write("a"), write("b")]));
            let samples = sampler.take();
            assert!(samples.len() <= SAMPLES_MAX);
            for key in ["a", "b"] {
                let writes: u64 =
                    samples.iter().filter(|sample| sample.key == key).map(|sample| sample.writes).sum();
                assert!(writes.abs_diff(rounds) <= error, "{writes} writes of {key} for {rounds}");
            }
        }
    }
}
