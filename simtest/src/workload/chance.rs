//! Seeded random helpers that both profiles use.

use bytes::Bytes;
use rand::Rng as _;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use xxhash_rust::xxh3::xxh3_128;

/// Creates an independent generator for each `task` of a seed.
pub(crate) fn generator(seed: u64, task: u64) -> StdRng {
    // The inputs are mixed, so that neighbouring seeds and tasks get different random streams.
    StdRng::seed_from_u64(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ task.wrapping_mul(0xd1b5_4a32_d192_ed03))
}

/// A random index below `len`, heavily skewed towards 0.
pub(crate) fn skewed(random: &mut StdRng, len: usize) -> usize {
    let share: f64 = random.random::<f64>().powi(3);
    // The cast rounds down on purpose.
    ((share * len as f64) as usize).min(len - 1)
}

/// Draws one of `choices`, with a probability proportional to its weight.
pub(crate) fn weighted<T: Copy>(random: &mut StdRng, choices: &[(u32, T)]) -> T {
    let sum: u32 = choices.iter().map(|(weight, _)| weight).sum();
    let mut left = random.random_range(0..sum);
    for (weight, choice) in choices {
        if left < *weight {
            return *choice;
        }
        left -= weight;
    }
    unreachable!("the weights sum up to more than {left}")
}

/// Returns true with probability `times` / 1000.
pub(crate) fn permille(random: &mut StdRng, times: u32) -> bool {
    random.random_ratio(times, 1000)
}

/// A unique value: `number` in hex, padded to at least `len` bytes.
///
/// The padding consists of 16-letter words. Two in three are shared with the values of nearby numbers, so a
/// compression dictionary helps at first and then goes stale.
pub(crate) fn value(number: u64, len: usize) -> Bytes {
    const LOW_NIBBLES: u128 = u128::from_le_bytes([0x0f; 16]);
    const ALL_A: u128 = u128::from_le_bytes([b'a'; 16]);
    let mut value = format!("{number:x}.").into_bytes();
    while value.len() < len {
        let at = value.len() as u64 / 16;
        let seed = if at % 3 == 2 { !(number << 16 | at) } else { ((number / 4096) << 16) | (at % 24) };
        let letters = ((xxh3_128(&seed.to_le_bytes()) & LOW_NIBBLES) + ALL_A).to_le_bytes();
        value.extend_from_slice(&letters[..letters.len().min(len - value.len())]);
    }
    Bytes::from(value)
}

/// The end of the interval of all keys that begin with `prefix`.
pub(crate) fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return Bytes::from(end);
        }
    }
    Bytes::from_static(b"\0")
}
