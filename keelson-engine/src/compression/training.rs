//! Samples the values that are written under one key prefix, and trains a zstd dictionary from them.
//!
//! Samples are spread evenly over a PERIOD, which is measured in bytes written. So training needs no clock,
//! and an idle prefix costs nothing. The older three quarters of the samples train the new dictionary. The
//! newest quarter is used to test whether it compresses better than the current dictionary.
//!
//! A sample's OWNER is the path segment of its key that follows the prefix: a Kubernetes namespace, or the name
//! of the key. A dictionary has only text that several owners have in common. So a directory with many of the
//! samples is also trained by itself, as a prefix whose owners are one level further down.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::codec::compress;
use super::common;
use super::dictionary::{Dictionary, DictionaryId};
use super::entropy::{TEXT_BYTES_MAX, with_tables};
use super::prefix::{PREFIX_BYTES_MAX, directories};
use crate::batch::Malformed;

/// Maximum bytes of one value that are sampled and count toward the sampling period. A dictionary does little
/// for the rest of a long value.
const VALUE_BYTES_MAX: usize = 16 << 10;
/// Maximum bytes of one key that are sampled. Keys that differ only later have the same owner.
const KEY_BYTES_MAX: usize = 2 * PREFIX_BYTES_MAX;
/// Maximum bytes of one sample.
pub(super) const SAMPLE_BYTES_MAX: usize = KEY_BYTES_MAX + VALUE_BYTES_MAX;
/// Approximate limit on the samples for one training, bytes.
const SAMPLES_BYTES_MAX: u64 = 1 << 20;
/// Minimum number of samples for a training.
const SAMPLES_MIN: usize = 16;
/// A directory is trained by itself if it has at least one in this many of the samples.
const DIRECTORIES_MAX: usize = 10;
/// Minimum saving of a new dictionary over the current dictionary (or over none), in percent of the stored
/// size.
const GAIN_PERCENT_MIN: usize = 10;

/// A newly trained dictionary that has not been assigned an id yet.
#[derive(Clone, PartialEq, Eq)]
pub struct Trained {
    /// The key prefix that the dictionary was trained for.
    pub prefix: Bytes,
    /// The current dictionary, which this one outperformed and is to replace; `None` if the prefix had none.
    pub supersedes: Option<DictionaryId>,
    /// A checksum of the excluded prefixes that applied to its samples.
    pub exclusions: u32,
    /// The zstd dictionary. It contains text that values have in common.
    pub content: Bytes,
}

impl Trained {
    /// Builds the dictionary with the given id.
    ///
    /// # Errors
    /// [`Malformed`] if a field is invalid.
    pub fn with_id(&self, id: DictionaryId) -> Result<Dictionary, Malformed> {
        Dictionary::decode(&Dictionary::encode(id, self.exclusions, &self.prefix, &self.content))
    }
}

impl std::fmt::Debug for Trained {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Trained { prefix, supersedes, .. } = self;
        f.debug_struct("Trained")
            .field("prefix", prefix)
            .field("supersedes", supersedes)
            .finish_non_exhaustive()
    }
}

/// The values that were sampled under one key prefix to train its next dictionary.
pub(super) struct Samples {
    /// The key and the value of each sample, concatenated.
    bytes: Vec<u8>,
    lens: Vec<(usize, usize)>,
    written_bytes: u64,
    pub(super) period_bytes: u64,
}

impl Samples {
    pub(super) fn new(period_bytes: u64) -> Self {
        Samples { bytes: Vec::new(), lens: Vec::new(), written_bytes: 0, period_bytes: period_bytes.max(1) }
    }

    /// Bytes of the samples.
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Number of samples.
    pub(super) fn count(&self) -> usize {
        self.lens.len()
    }

    /// Whether there are enough samples for a training.
    pub(super) fn are_enough(&self) -> bool {
        self.lens.len() >= SAMPLES_MIN
    }

    /// Ends the sampling period early.
    pub(super) fn end_period(&mut self) {
        self.written_bytes = self.written_bytes.max(self.period_bytes);
    }

    /// Whether the sampling period has ended, so that a dictionary can be trained.
    pub(super) fn is_complete(&self) -> bool {
        self.written_bytes >= self.period_bytes && self.are_enough()
    }

    /// Counts a written value toward the sampling period, and copies it if a sample is due.
    pub(super) fn offer(&mut self, key: &[u8], value: &[u8]) {
        if self.is_complete() {
            return;
        }
        let sample = &value[..value.len().min(VALUE_BYTES_MAX)];
        let key = &key[..key.len().min(KEY_BYTES_MAX)];
        if self.len() as u64 <= self.written_bytes / self.period_bytes.div_ceil(SAMPLES_BYTES_MAX) {
            self.push(key, sample);
        }
        self.written_bytes += (key.len() + sample.len()) as u64;
    }

    /// Copies the samples of each directory directly below `prefix` that has enough for a training of its own.
    pub(super) fn of_large_directories(&self, prefix: &[u8]) -> Vec<(Bytes, Samples)> {
        let mut all = BTreeMap::new();
        for (key, value) in self.iter() {
            if let Some(directory) = directories(key, prefix.len()).next() {
                all.entry(directory).or_insert_with(|| Samples::new(self.period_bytes)).push(key, value);
            }
        }
        all.retain(|_, samples| samples.are_enough() && samples.count() * DIRECTORIES_MAX >= self.count());
        all.values_mut().for_each(Samples::end_period);
        all.into_iter().map(|(directory, samples)| (Bytes::copy_from_slice(directory), samples)).collect()
    }

    /// Trains a dictionary; takes up to about 100 ms. `None` if it is not worth replacing
    /// `current`, the one that the prefix's values use, which may be that of a shorter prefix.
    pub(super) fn train(
        &self,
        prefix: Bytes,
        exclusions: u32,
        current: Option<&Dictionary>,
    ) -> Option<Trained> {
        let older = self.count() * 3 / 4;
        let mut by_owner: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (key, value) in self.iter().take(older) {
            by_owner.entry(key[prefix.len()..].split(|byte| *byte == b'/').next()).or_default().push(value);
        }
        let text = common::content(&Vec::from_iter(by_owner.into_values()), TEXT_BYTES_MAX);
        let content = with_tables(&text)?.into();
        let supersedes = current.filter(|current| *current.prefix() == prefix).map(Dictionary::id);
        let trained = Trained { prefix, supersedes, exclusions, content };

        let stored_bytes = |dictionary: Option<&Dictionary>| {
            let stored = |(_, value)| compress(value, dictionary).map_or(value.len(), |frame| frame.len());
            self.iter().skip(older).map(stored).sum::<usize>()
        };
        let (after, before) = (stored_bytes(Some(&trained.with_id(1).ok()?)), stored_bytes(current));
        (after * 100 <= before * (100 - GAIN_PERCENT_MIN)).then_some(trained)
    }

    fn push(&mut self, key: &[u8], value: &[u8]) {
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        self.lens.push((key.len(), value.len()));
    }

    /// The key and the value of each sample, oldest first.
    fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = &self.bytes[..];
        self.lens.iter().map(move |(key, value)| {
            rest.split_off(..key + value).expect("the lengths sum to the bytes").split_at(*key)
        })
    }
}
