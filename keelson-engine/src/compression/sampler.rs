//! Keeps the training samples of all key prefixes within one memory limit.
//!
//! Hundreds of prefixes may be written in turn, as by the tenants of a shared store. Evicting the least
//! recently written prefix would then discard every prefix's samples before its period ends. So when memory is
//! short, the prefixes with the most samples end their periods early, and training frees their memory. If no
//! prefix has enough samples for that, the one with the fewest is evicted, so that the others get further.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::training::{SAMPLE_BYTES_MAX, Samples};

/// Maximum number of sampled prefixes.
const PREFIXES_MAX: usize = 1024;
/// Maximum bytes of all samples.
const BYTES_MAX: usize = 16 << 20;
/// A prefix is idle, and is evicted first, once this many values of other prefixes have followed its last one.
const IDLE_VALUES: u64 = 16 * PREFIXES_MAX as u64;

/// The samples of each key prefix.
#[derive(Default)]
pub(super) struct Sampler {
    by_prefix: BTreeMap<Bytes, Sampled>,
    /// Bytes of all samples. Invariant: at most [`BYTES_MAX`].
    bytes: usize,
    /// Number of values offered so far. Serves as the clock.
    offered: u64,
    /// Whether some prefix may be ready for training. Always true if one is.
    is_due: bool,
}

struct Sampled {
    samples: Samples,
    /// The value of `offered` at the prefix's last write.
    written_at: u64,
}

impl Sampler {
    /// Offers a value as a sample. `period_bytes` is the length of the period if the prefix has none yet.
    pub(super) fn offer(&mut self, prefix: &[u8], (key, value): (&[u8], &[u8]), period_bytes: u64) {
        self.offered += 1;
        if !self.by_prefix.contains_key(prefix) {
            self.insert(Bytes::copy_from_slice(prefix), Samples::new(period_bytes));
        }
        while self.is_full() && !self.is_due {
            self.make_room(prefix);
        }
        let is_full = self.is_full();
        let Sampled { samples, written_at } = self.by_prefix.get_mut(prefix).expect("it was inserted");
        *written_at = self.offered;
        if !is_full {
            self.bytes -= samples.len();
            samples.offer(key, value);
            self.bytes += samples.len();
            self.is_due |= samples.is_complete();
        }
    }

    /// Whether [`Sampler::take_complete`] may return a prefix.
    pub(super) fn is_due(&self) -> bool {
        self.is_due
    }

    /// Takes the samples of a prefix whose period has ended. `next_period` gives the length of its next period
    /// from that of the last. The samples of its large directories stay, to be taken next.
    pub(super) fn take_complete(&mut self, next_period: impl FnOnce(u64) -> u64) -> Option<(Bytes, Samples)> {
        let mut complete = self.by_prefix.iter_mut().filter(|(_, sampled)| sampled.samples.is_complete());
        let first = complete.next();
        self.is_due = complete.next().is_some();
        let (prefix, Sampled { samples, .. }) = first?;
        self.bytes -= samples.len();
        let next = Samples::new(next_period(samples.period_bytes));
        let (prefix, samples) = (prefix.clone(), std::mem::replace(samples, next));
        for (directory, samples) in samples.of_large_directories(&prefix) {
            self.insert(directory, samples);
            self.is_due = true;
        }
        Some((prefix, samples))
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn is_full(&self) -> bool {
        self.bytes + SAMPLE_BYTES_MAX > BYTES_MAX
    }

    fn insert(&mut self, prefix: Bytes, samples: Samples) {
        if self.by_prefix.len() >= PREFIXES_MAX {
            self.evict(|_, _| true);
        }
        self.bytes += samples.len();
        let replaced = self.by_prefix.insert(prefix, Sampled { samples, written_at: self.offered });
        self.bytes -= replaced.map_or(0, |sampled| sampled.samples.len());
    }

    /// Makes some prefixes ready for training, or else evicts one other than `writing`.
    fn make_room(&mut self, writing: &[u8]) {
        let all = self.by_prefix.values_mut().map(|sampled| &mut sampled.samples);
        let trainable: Vec<_> = all.filter(|samples| samples.are_enough()).collect();
        match trainable.iter().map(|samples| samples.len()).max() {
            Some(largest) => {
                trainable.into_iter().filter(|it| it.len() >= largest / 2).for_each(Samples::end_period);
                self.is_due = true;
            }
            None => self.evict(|prefix, samples| prefix != writing && samples.len() > 0),
        }
    }

    /// Removes an idle prefix, or else the one with the fewest samples. Among equals it takes the most recently
    /// written, whose next write is furthest away if prefixes take turns.
    fn evict(&mut self, is_eligible: impl Fn(&[u8], &Samples) -> bool) {
        let eligible =
            self.by_prefix.iter().filter(|(prefix, sampled)| is_eligible(prefix, &sampled.samples));
        let victim = eligible.min_by_key(|(_, Sampled { samples, written_at })| {
            (self.offered - written_at < IDLE_VALUES, samples.count(), Reverse(*written_at))
        });
        let prefix = victim.expect("one prefix does not fill the sampler").0.clone();
        self.bytes -= self.by_prefix.remove(&prefix).map_or(0, |sampled| sampled.samples.len());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Writes a value to each of these prefixes, and returns those that have become ready for training.
    fn write(sampler: &mut Sampler, prefixes: impl Iterator<Item = usize>, len: usize) -> BTreeSet<Bytes> {
        let (value, mut trained) = (vec![0; len], BTreeSet::new());
        for prefix in prefixes {
            sampler.offer(prefix.to_string().as_bytes(), (b"", &value), 256 << 10);
            assert!(sampler.by_prefix.len() <= PREFIXES_MAX && sampler.bytes <= BYTES_MAX);
            while sampler.is_due() {
                trained.extend(sampler.take_complete(|period| 8 * period).map(|(prefix, _)| prefix));
            }
        }
        assert_eq!(sampler.bytes, sampler.by_prefix.values().map(|it| it.samples.len()).sum::<usize>());
        trained
    }

    #[test]
    #[ignore = "slow"]
    fn prefixes_that_take_turns_get_trained_within_the_limits() {
        for (prefixes, len, rounds, want, why) in [
            (8, 2_000, 100, 0..=0, "with room, no period ends early"),
            (400, 2_000, 30, 400..=400, "memory is short"),
            (400, 16_000, 40, 100..=400, "it holds too few samples of each"),
            (1_500, 2_000, 20, 300..=1_500, "there are too many prefixes"),
        ] {
            let turns = (0..rounds).flat_map(|_| 0..prefixes);
            let trained = write(&mut Sampler::default(), turns, len).len();
            assert!(want.contains(&trained), "{why}: {trained}");
        }
    }

    #[test]
    fn prefixes_that_are_no_longer_written_do_not_block_others() {
        let stale = || (0..PREFIXES_MAX).flat_map(|prefix| [prefix; 10]);
        let mut sampler = Sampler::default();
        write(&mut sampler, stale(), 2_000);
        assert_eq!(write(&mut sampler, [5_000; 140].into_iter(), 2_000).len(), 1, "one new prefix");
        write(&mut sampler, stale(), 2_000);
        let turns = (0..600).flat_map(|_| 6_000..6_040);
        assert_eq!(write(&mut sampler, turns, 2_000).len(), 40, "new prefixes that take turns");
    }

    #[test]
    fn sampling_pauses_while_training_is_behind() {
        let mut sampler = Sampler::default();
        for number in 0..20_000 {
            sampler.offer(&[u8::try_from(number % 200).unwrap()], (b"", &[0; 2_000]), 256 << 10);
        }
        assert!(sampler.is_full() && sampler.bytes <= BYTES_MAX);
        assert_eq!(std::iter::from_fn(|| sampler.take_complete(|period| period)).count(), 200);
    }
}
