//! Builds the content of a dictionary from the text that the samples of several owners have in common.
//!
//! A GRAM is a string of one of the lengths [`GRAM_BYTES`]. It is COMMON if the samples of at least
//! [`OWNERS_MIN`] owners have it. The content consists of chains of overlapping common grams.
//!
//! INVARIANT: the content is a function of the common grams and their numbers of owners. Nothing else in a sample
//! affects it, not even the order of its grams. zstd's own trainer lacks that property: it copies whole stretches
//! of single samples, and adds statistics of all their bytes.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

/// Minimum number of owners of a common gram.
const OWNERS_MIN: u32 = 5;
/// Long grams form long chains. Short ones then add the text between values that differ.
const GRAM_BYTES: [usize; 2] = [32, 6];

/// Returns at most `bytes_max` of the text that is common among `owners`, each of which is a list of samples.
/// The most useful text is last, where zstd refers to it most cheaply.
pub(super) fn content(owners: &[Vec<&[u8]>], bytes_max: usize) -> Vec<u8> {
    let mut content = Vec::new();
    for len in GRAM_BYTES {
        let room = bytes_max - content.len();
        if room >= len {
            let present: HashSet<&[u8]> = content.windows(len).collect();
            let missing = common_grams(owners, len).filter(|gram| !present.contains(gram));
            content = [chains(&Vec::from_iter(missing.take(room)), room), content].concat();
        }
    }
    content
}

/// The common grams of `len` bytes, the one with most owners first.
fn common_grams<'a>(owners: &[Vec<&'a [u8]>], len: usize) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    // For each gram, its last owner and its number of owners.
    let mut seen: HashMap<&[u8], (u32, u32)> = HashMap::new();
    for (owner, samples) in (1..).zip(owners) {
        for sample in samples {
            for gram in sample.windows(len) {
                let (last, count) = seen.entry(gram).or_default();
                *count += u32::from(std::mem::replace(last, owner) != owner);
            }
        }
    }
    let common = seen.into_iter().filter(|(_, (_, count))| *count >= OWNERS_MIN);
    let mut ranked = Vec::from_iter(common.map(|(gram, (_, count))| (Reverse(count), gram)));
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, gram)| gram)
}

/// Joins `grams`, which are sorted from the best to the worst, into chains of at most `bytes_max` in all.
fn chains(grams: &[&[u8]], bytes_max: usize) -> Vec<u8> {
    let mut is_used = vec![false; grams.len()];
    let (mut successors, mut predecessors) = (Links::new(grams, 0), Links::new(grams, 1));
    let (mut chains, mut bytes) = (Vec::new(), 0);
    for (rank, gram) in grams.iter().enumerate() {
        if bytes < bytes_max && !std::mem::replace(&mut is_used[rank], true) {
            let after = successors.follow(gram, &mut is_used);
            let mut chain = predecessors.follow(gram, &mut is_used);
            chain.reverse();
            chain.extend(gram.iter().chain(&after));
            bytes += chain.len();
            chains.push(chain);
        }
    }
    chains.into_iter().rev().flatten().skip(bytes.saturating_sub(bytes_max)).collect()
}

/// The grams that can extend a chain by one byte at one of its ends.
struct Links<'a> {
    grams: &'a [&'a [u8]],
    /// Where a gram's overlap with the chain starts: 0 if it extends the chain's end, 1 if its start.
    from: usize,
    /// The positions in `grams` of those with each overlap, the best one last.
    by_overlap: HashMap<&'a [u8], Vec<usize>>,
}

impl<'a> Links<'a> {
    fn new(grams: &'a [&'a [u8]], from: usize) -> Self {
        let mut by_overlap: HashMap<_, Vec<_>> = HashMap::new();
        for (rank, gram) in grams.iter().enumerate().rev() {
            by_overlap.entry(&gram[from..][..gram.len() - 1]).or_default().push(rank);
        }
        Links { grams, from, by_overlap }
    }

    /// Extends `gram` with the best unused gram for as long as there is one. Returns the added bytes, the
    /// nearest first.
    fn follow(&mut self, mut gram: &'a [u8], is_used: &mut [bool]) -> Vec<u8> {
        let (mut added, overlap, outer) = (Vec::new(), gram.len() - 1, 1 - self.from);
        while let Some(rank) = self.by_overlap.get_mut(&gram[outer..][..overlap]).and_then(Vec::pop) {
            if !std::mem::replace(&mut is_used[rank], true) {
                gram = self.grams[rank];
                added.push(gram[outer * overlap]);
            }
        }
        added
    }
}
