//! Compresses each new value with the current dictionary of its key prefix, and collects samples to train the
//! next dictionary.
//!
//! The same values in the same order, with [`Compressor::train`] called at the same points, give the same
//! bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use super::codec::{VALUE_BYTES_MIN, compress, looks_random};
use super::dictionary::{CONTENT_BYTES_MAX, Dictionary, may_quote_values};
use super::options::CompressionOptions;
use super::prefix::{directories, prefix_of};
use super::prepared::Prepared;
use super::sampler::Sampler;
use super::training::Trained;
use crate::types::Compression;

/// Maximum number of dictionaries in a store.
pub const DICTIONARIES_MAX: usize = 1024;
/// Maximum bytes of a store's dictionaries, which is room for 256 of the largest.
const DICTIONARIES_BYTES_MAX: usize = 256 * CONTENT_BYTES_MAX;
/// Maximum dictionaries per key prefix. A value that is never rewritten keeps its dictionary alive, and one
/// prefix must not use up the store's limit.
const PER_PREFIX_MAX: usize = 8;
/// Each sampling period is this many times as long as the one before.
const PERIOD_GROWTH: u64 = 8;
/// The longest sampling period, in multiples of the first.
const PERIOD_FACTOR_MAX: u64 = 1024;

/// Compresses new values with the current dictionary of their key prefix, and samples them to train new
/// dictionaries.
pub struct Compressor {
    options: CompressionOptions,
    state: Mutex<State>,
    /// Whether some prefix may have enough samples to train a dictionary.
    is_training_due: AtomicBool,
}

#[derive(Default)]
struct State {
    /// The dictionary that compresses new values, by key prefix.
    current: BTreeMap<Bytes, Arc<Dictionary>>,
    sampler: Sampler,
    stats: CompressorStats,
}

impl State {
    /// The current dictionary with the longest prefix of `key`.
    fn dictionary_of(&self, key: &[u8]) -> Option<Arc<Dictionary>> {
        let shortest = prefix_of(key);
        let mut prefixes = directories(key, shortest.len()).rev().chain([shortest]);
        prefixes.find_map(|prefix| self.current.get(prefix)).cloned()
    }
}

/// The counters of a [`Compressor`] since it was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct CompressorStats {
    /// Total size of the compressed values before compression, bytes.
    pub original_bytes: u64,
    /// Total size of the compressed values after compression, bytes.
    pub stored_bytes: u64,
    /// The part of `original_bytes` that came with a usable [`Prepared`] frame.
    pub prepared_bytes: u64,
}

impl std::fmt::Debug for Compressor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Compressor").field("options", &self.options).finish_non_exhaustive()
    }
}

impl Compressor {
    /// A compressor without dictionaries.
    #[must_use]
    pub fn new(options: CompressionOptions) -> Self {
        Compressor { options, state: Mutex::default(), is_training_due: AtomicBool::new(false) }
    }

    /// Compresses the value of `key`. Returns `None` if the value should be stored uncompressed.
    #[must_use]
    pub fn compress(&self, key: &[u8], value: &[u8]) -> Option<(Vec<u8>, Compression)> {
        self.compress_for(key, value, |_| true)
    }

    /// Compresses like [`Compressor::compress`], but uses and trains a dictionary only if `may_read` confirms
    /// that the writer may read all keys under the dictionary's prefix. The stored size would otherwise
    /// reveal how closely the value matches those keys' values.
    #[must_use]
    pub fn compress_for(
        &self,
        key: &[u8],
        value: &[u8],
        may_read: impl FnOnce(&[u8]) -> bool,
    ) -> Option<(Vec<u8>, Compression)> {
        self.compress_prepared(key, value, may_read, None)
    }

    /// Whether the value of `key` would be given to zstd. Inspects a few of its bytes.
    #[must_use]
    pub fn is_compressible(&self, key: &[u8], value: &[u8]) -> bool {
        self.permits(key, value) && !looks_random(value)
    }

    /// Does the costly part of [`Compressor::compress_for`] ahead, for a write that may still be rejected. It
    /// takes no sample and counts nothing. `None` unless the value [is compressible](Self::is_compressible).
    #[must_use]
    pub fn prepare(
        &self,
        key: &[u8],
        value: &Bytes,
        may_read: impl FnOnce(&[u8]) -> bool,
    ) -> Option<Prepared> {
        if !self.is_compressible(key, value) {
            return None;
        }
        let dictionary = self.state.lock().dictionary_of(key);
        let dictionary = dictionary.filter(|dictionary| may_read(dictionary.prefix()));
        let mut frame = compress(value, dictionary.as_deref());
        frame.iter_mut().for_each(Vec::shrink_to_fit);
        Some(Prepared { value: value.clone(), dictionary: dictionary.map_or(0, |used| used.id()), frame })
    }

    /// Has the result and the effects of [`Compressor::compress_for`]. It reuses `prepared` if that was made
    /// from `value` with the dictionary that this call chooses, and otherwise compresses again.
    #[must_use]
    pub fn compress_prepared(
        &self,
        key: &[u8],
        value: &[u8],
        may_read: impl FnOnce(&[u8]) -> bool,
        prepared: Option<Prepared>,
    ) -> Option<(Vec<u8>, Compression)> {
        let prepared = prepared.filter(|prepared| prepared.is_for(value));
        // A prepared value was inspected already, and its bytes are in another core's cache.
        if !self.permits(key, value) || prepared.is_none() && looks_random(value) {
            return None;
        }
        let dictionary = self.sample(key, value, may_read);
        let id = dictionary.as_ref().map_or(0, |used| used.id());
        let (frame, is_reused) = match prepared {
            Some(prepared) if prepared.dictionary == id => (prepared.frame?, true),
            _ => (compress(value, dictionary.as_deref())?, false),
        };
        let stats = &mut self.state.lock().stats;
        stats.original_bytes += value.len() as u64;
        stats.stored_bytes += frame.len() as u64;
        stats.prepared_bytes += if is_reused { value.len() as u64 } else { 0 };
        Some((frame, Compression::new(value.len() as u64, id)?))
    }

    /// Replaces the dictionaries that compress new values. Later calls of [`Compressor::compress`] use only
    /// these dictionaries.
    pub fn set_dictionaries(&self, current: impl IntoIterator<Item = Arc<Dictionary>>) {
        let by_prefix = current.into_iter().map(|dictionary| (dictionary.prefix().clone(), dictionary));
        let current = by_prefix.collect();
        self.state.lock().current = current;
    }

    /// The dictionaries that currently compress new values, sorted by key prefix.
    #[must_use]
    pub fn dictionaries(&self) -> Vec<Arc<Dictionary>> {
        self.state.lock().current.values().cloned().collect()
    }

    /// Trains a dictionary for a prefix whose sampling period has ended, which takes up to about
    /// 100 ms. `None` if there is no such prefix, or the result is no improvement.
    #[must_use]
    pub fn train(&self) -> Option<Trained> {
        if !self.is_training_due() {
            return None;
        }
        let (prefix, samples, current) = {
            let state = &mut *self.state.lock();
            let longest = self.options.training_bytes.saturating_mul(PERIOD_FACTOR_MAX);
            let due = state.sampler.take_complete(|period| period.saturating_mul(PERIOD_GROWTH).min(longest));
            self.is_training_due.store(state.sampler.is_due(), Ordering::Relaxed);
            let (prefix, samples) = due?;
            let current = state.dictionary_of(&prefix);
            (prefix, samples, current)
        };
        let exclusions = self.options.exclusions_of(&prefix);
        samples.train(prefix, exclusions, current.as_deref())
    }

    /// Whether [`Compressor::train`] may have work to do.
    #[must_use]
    pub fn is_training_due(&self) -> bool {
        self.is_training_due.load(Ordering::Relaxed)
    }

    /// Discards all samples, so that no later dictionary has fragments of the values written so far.
    pub fn discard_samples(&self) {
        self.state.lock().sampler = Sampler::default();
    }

    /// Whether `trained` may become current in a store that has the dictionaries `kept`. It must comply with
    /// this compressor's options, supersede its prefix's current dictionary, and stay within the limits on
    /// the number and size of dictionaries.
    #[must_use]
    pub fn accepts(&self, trained: &Trained, kept: &[Arc<Dictionary>]) -> bool {
        let current = self.state.lock().current.get(&trained.prefix).map(|current| current.id());
        let of_prefix = kept.iter().filter(|kept| *kept.prefix() == trained.prefix).count();
        let kept_bytes: usize = kept.iter().map(|kept| kept.content_len()).sum();
        self.follows_options(&trained.prefix, trained.exclusions)
            && !may_quote_values(&trained.content)
            && current == trained.supersedes
            && kept.len() < DICTIONARIES_MAX
            && kept_bytes + trained.content.len() <= DICTIONARIES_BYTES_MAX
            && of_prefix < PER_PREFIX_MAX
    }

    /// Whether `dictionary` may stay current under this compressor's options. `false` if it may contain
    /// values that the options exclude, or text that is particular to one value.
    #[must_use]
    pub fn allows(&self, dictionary: &Dictionary) -> bool {
        self.follows_options(dictionary.prefix(), dictionary.exclusions()) && !dictionary.may_quote_values()
    }

    /// Returns the byte counts before and after compression.
    #[must_use]
    pub fn stats(&self) -> CompressorStats {
        self.state.lock().stats
    }

    fn permits(&self, key: &[u8], value: &[u8]) -> bool {
        self.options.is_enabled
            && (VALUE_BYTES_MIN as u64..=Compression::ORIGINAL_LEN_MAX).contains(&(value.len() as u64))
            && !self.options.excludes(key)
    }

    fn follows_options(&self, prefix: &[u8], exclusions: u32) -> bool {
        self.options.is_enabled && self.options.exclusions_of(prefix) == exclusions
    }

    /// Offers a value as a sample, and returns the current dictionary of its key, if the writer `may_read` the
    /// prefix.
    fn sample(
        &self,
        key: &[u8],
        value: &[u8],
        may_read: impl FnOnce(&[u8]) -> bool,
    ) -> Option<Arc<Dictionary>> {
        let current = self.state.lock().dictionary_of(key);
        let prefix = current.as_ref().map_or_else(|| prefix_of(key), |current| current.prefix());
        if !may_read(prefix) {
            return None;
        }
        let state = &mut *self.state.lock();
        // Training is less urgent if the prefix has a dictionary from before a restart, or from another member.
        let factor = if current.is_some() { PERIOD_GROWTH } else { 1 };
        state.sampler.offer(prefix, (key, value), self.options.training_bytes.saturating_mul(factor));
        if state.sampler.is_due() {
            self.is_training_due.store(true, Ordering::Relaxed);
        }
        current
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compression::examples::{object, object_of_kind, random};

    fn small() -> CompressionOptions {
        CompressionOptions { training_bytes: 32 << 10, ..CompressionOptions::enabled() }
    }

    /// Writes objects to different keys until a dictionary is trained, or about 1 MiB.
    fn trained(compressor: &Compressor, stem: &str, kind: u64) -> Option<Trained> {
        (0..1500).find_map(|number| {
            let _ = compressor.compress(format!("{stem}{number}").as_bytes(), &object_of_kind(kind, number));
            compressor.train()
        })
    }

    #[test]
    fn a_dictionary_is_trained_for_its_prefix_and_replaced_only_by_a_better_one() {
        let compressor = Compressor::new(small());
        let first = trained(&compressor, "/registry/pods/", 0).unwrap();
        assert_eq!((&first.prefix[..], first.supersedes), (&b"/registry/pods/"[..], None));
        assert!(compressor.accepts(&first, &[]));
        compressor.set_dictionaries([Arc::new(first.with_id(7).unwrap())]);
        assert!(!compressor.accepts(&first, &[]), "it does not supersede the current one");

        let value = object(9999);
        let (frame, used) = compressor.compress(b"/registry/pods/c/d", &value).unwrap();
        assert_eq!((used.original_len() as usize, used.dictionary()), (value.len(), 7));
        assert!(frame.len() * 4 < value.len(), "{} of {}", frame.len(), value.len());
        assert_eq!(compressor.compress(b"/registry/events/c/d", &value).unwrap().1.dictionary(), 0);

        assert_eq!(trained(&compressor, "/registry/pods/", 1).unwrap().supersedes, Some(7));
    }

    /// Writes 600 values, and makes each new dictionary current. Returns the compressor.
    fn after(write: impl Fn(u64) -> (String, Vec<u8>)) -> Compressor {
        let (compressor, mut all) = (Compressor::new(small()), Vec::new());
        for (key, value) in (0..600).map(write) {
            let _ = compressor.compress(key.as_bytes(), &value);
            if let Some(trained) = compressor.train().filter(|trained| compressor.accepts(trained, &all)) {
                all.push(Arc::new(trained.with_id(all.len() as u32 + 1).unwrap()));
                compressor.set_dictionaries(all.clone());
            }
        }
        compressor
    }

    fn password(seed: u64) -> Vec<u8> {
        random(seed, 24).iter().map(|byte| b'A' + byte % 26).collect()
    }

    #[test]
    fn a_dictionary_has_nothing_that_is_particular_to_one_key() {
        // Every other write goes to the same key.
        let key = |number: u64| number * (number % 2);
        let compressor = after(|n| (format!("/a/b/{}", key(n)), [object(n), password(key(n))].concat()));
        let [dictionary] = &compressor.dictionaries()[..] else { panic!("not one dictionary") };
        for password in (0..600).map(password) {
            let is_quoted = |part| dictionary.content().windows(6).any(|other| other == part);
            assert!(!password.windows(6).any(is_quoted), "{}", password.escape_ascii());
        }
    }

    #[test]
    #[ignore = "slow"]
    fn no_size_depends_on_whether_a_value_matches_another_tenants() {
        for (prefix, tenants) in
            [("/registry/configmaps/", 2), ("/registry/configmaps/", 6), ("/registry/services/specs/", 30)]
        {
            // Tenant 0 has a password in each value. Tenant 1 writes a guess, also while dictionaries are trained.
            let guess = |n| [object(n), password(1)].concat();
            let sizes = |secret: u64| {
                let compressor = after(|n| {
                    let seed = if n % tenants == 0 { secret } else { n % tenants };
                    (format!("{prefix}{}/{n}", n % tenants), [object(n), password(seed)].concat())
                });
                let size = |tenant| {
                    let (frame, used) =
                        compressor.compress(format!("{prefix}{tenant}/x").as_bytes(), &guess(999))?;
                    Some((frame.len(), used.dictionary() != 0))
                };
                [size("1"), size("new")]
            };
            assert_eq!(sizes(1), sizes(100), "{tenants} tenants");
            assert!(sizes(1)[0].is_some_and(|(_, has_dictionary)| has_dictionary), "{tenants} tenants");
        }
    }

    #[test]
    fn a_dictionary_of_zstds_trainer_is_neither_added_nor_kept_current() {
        let content = zstd::dict::from_samples(&Vec::from_iter((0..50).map(object)), 8 << 10).unwrap().into();
        let quoting = Trained { prefix: "/a/b/".into(), supersedes: None, exclusions: 0, content };
        let compressor = Compressor::new(small());
        assert!(!compressor.accepts(&quoting, &[]) && !compressor.allows(&quoting.with_id(1).unwrap()));
    }

    #[test]
    fn excluded_and_random_values_are_neither_compressed_nor_sampled() {
        let compressor = Compressor::new(small().excluding("/registry/configmaps/vault/"));
        for key in ["/registry/secrets/a/b", "/registry/configmaps/vault/b"] {
            assert_eq!(trained(&compressor, key, 0), None, "{key}");
        }
        assert!(compressor.compress(b"/a/b/c", &random(1, 4096)).is_none());
        assert!(compressor.compress(b"/a/b/c", &[0; VALUE_BYTES_MIN - 1]).is_none());
        assert_eq!(compressor.stats(), CompressorStats::default());
        assert_eq!(compressor.state.lock().sampler.bytes(), 0);
    }

    #[test]
    fn a_prepared_frame_is_kept_only_if_compressing_again_would_give_it() {
        const POD: &str = "/registry/pods/a/b";
        let first = trained(&Compressor::new(small()), "/registry/pods/", 0).unwrap();
        let (value, other) = (Bytes::from(object(9999)), Bytes::from(object(9998)));
        for (key, written, ids, may_read, is_kept, why) in [
            (POD, &value, [1, 1], [true, true], true, "nothing has changed"),
            (POD, &value, [1, 2], [false, false], true, "the writer uses neither dictionary"),
            (POD, &value, [1, 2], [true, true], false, "the dictionary was superseded"),
            (POD, &value, [1, 0], [true, true], false, "the dictionary was removed"),
            (POD, &value, [0, 1], [true, true], false, "a dictionary was added"),
            (POD, &value, [1, 1], [true, false], false, "the writer lost its permission"),
            (POD, &other, [1, 1], [true, true], false, "another value"),
            ("/registry/pods/secrets/b", &value, [1, 1], [true, true], false, "an excluded key"),
        ] {
            let compressor = Compressor::new(small());
            compressor.set_dictionaries(first.with_id(ids[0]).map(Arc::new));
            let prepared = compressor.prepare(POD.as_bytes(), &value, |_| may_read[0]);
            assert_eq!(compressor.stats(), CompressorStats::default(), "{why}");
            assert_eq!(compressor.state.lock().sampler.bytes(), 0, "only accepted writes are sampled");
            compressor.set_dictionaries(first.with_id(ids[1]).map(Arc::new));
            let result = compressor.compress_prepared(key.as_bytes(), written, |_| may_read[1], prepared);
            assert_eq!(compressor.stats().prepared_bytes > 0, is_kept, "{why}");
            assert_eq!(result, compressor.compress_for(key.as_bytes(), written, |_| may_read[1]), "{why}");
        }
    }

    #[test]
    fn a_new_exclusion_disallows_the_dictionaries_that_it_concerns() {
        let dictionary =
            trained(&Compressor::new(small()), "/registry/pods/", 0).unwrap().with_id(1).unwrap();
        for (options, want) in [
            (small(), true),
            (small().excluding("/registry/events/"), true),
            (small().excluding("/registry/pods/a/"), false),
            (small().excluding("/reg"), false),
            (CompressionOptions::default(), false),
        ] {
            assert_eq!(Compressor::new(options.clone()).allows(&dictionary), want, "{options:?}");
        }
    }

    #[test]
    fn dictionaries_are_limited_in_number_and_size() {
        let compressor = Compressor::new(CompressionOptions::enabled());
        let next = trained(&compressor, "/a/b/c", 0).unwrap();
        let copies = |dictionary, count| std::iter::repeat_n(Arc::new(dictionary), count).collect::<Vec<_>>();
        let own = copies(next.with_id(1).unwrap(), PER_PREFIX_MAX);
        assert!(compressor.accepts(&next, &own[1..]) && !compressor.accepts(&next, &own));
        let small = trained(&Compressor::new(small()), "/x/y/z", 0).unwrap();
        let large =
            Trained { prefix: "/x/".into(), content: vec![0; CONTENT_BYTES_MAX].into(), ..next.clone() };
        for (other, count) in [(small, DICTIONARIES_MAX), (large, DICTIONARIES_BYTES_MAX / CONTENT_BYTES_MAX)]
        {
            let others = copies(other.with_id(2).unwrap(), count);
            assert!(
                compressor.accepts(&next, &others[1..]) && !compressor.accepts(&next, &others),
                "{count}"
            );
        }
    }
}
