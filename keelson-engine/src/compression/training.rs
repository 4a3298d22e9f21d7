//! Samples the values that are written under one key prefix, and trains a zstd dictionary from them.
//!
//! Samples are spread evenly over a PERIOD, which is measured in bytes written. So training needs no clock,
//! and an idle prefix costs nothing. The older three quarters of the samples train the new dictionary. The
//! newest quarter is used to test whether it compresses better than the current dictionary.

use bytes::Bytes;

use super::codec::compress;
use super::dictionary::{CONTENT_BYTES_MAX, Dictionary, DictionaryId};
use crate::batch::Malformed;

/// Maximum bytes of one value that are sampled and count toward the sampling period. A dictionary does little
/// for the rest of a long value.
pub(super) const SAMPLE_BYTES_MAX: usize = 16 << 10;
/// Approximate limit on the samples for one training, bytes.
const SAMPLES_BYTES_MAX: u64 = 1 << 20;
/// Minimum number of samples for a training. zstd needs about ten.
const SAMPLES_MIN: usize = 16;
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
    /// The zstd dictionary. It contains fragments of values.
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
    /// The samples, concatenated.
    bytes: Vec<u8>,
    lens: Vec<usize>,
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
    pub(super) fn offer(&mut self, value: &[u8]) {
        if self.is_complete() {
            return;
        }
        let sample = &value[..value.len().min(SAMPLE_BYTES_MAX)];
        if self.len() as u64 <= self.written_bytes / self.period_bytes.div_ceil(SAMPLES_BYTES_MAX) {
            self.bytes.extend_from_slice(sample);
            self.lens.push(sample.len());
        }
        self.written_bytes += sample.len() as u64;
    }

    /// Trains a dictionary; takes up to some tens of milliseconds. `None` if it is not worth replacing
    /// `current`, or if zstd finds nothing in common.
    pub(super) fn train(
        &self,
        prefix: Bytes,
        exclusions: u32,
        current: Option<&Dictionary>,
    ) -> Option<Trained> {
        let (older, newest) = self.lens.split_at(self.lens.len() * 3 / 4);
        let (for_training, for_checking) = self.bytes.split_at(older.iter().sum());
        let content_bytes = CONTENT_BYTES_MAX.min(for_training.len() / 4);
        let content = zstd::dict::from_continuous(for_training, older, content_bytes).ok()?.into();
        let trained = Trained { prefix, supersedes: current.map(Dictionary::id), exclusions, content };

        let stored_bytes = |dictionary: Option<&Dictionary>| {
            let mut rest = for_checking;
            let stored = |len: &usize| {
                let sample = rest.split_off(..*len).expect("the lengths sum to the bytes");
                compress(sample, dictionary).map_or(sample.len(), |frame| frame.len())
            };
            newest.iter().map(stored).sum::<usize>()
        };
        let (before, after) = (stored_bytes(current), stored_bytes(Some(&trained.with_id(1).ok()?)));
        (after * 100 <= before * (100 - GAIN_PERCENT_MIN)).then_some(trained)
    }
}
