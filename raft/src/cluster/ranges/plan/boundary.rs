//! Chooses the key at which a range is split: the most balanced one, by bytes or writes, at the shallowest
//! path depth that allows an even enough split.

use bytes::Bytes;
use engine::KeyRange;
use sorted::VecSet;

use super::Point;
use crate::types::path_of;
use crate::types::ranges::RangePolicy;

/// A function that returns a split key above its first argument and not above its second, if the boundary
/// rule allows one.
type Between<'a> = &'a dyn Fn(&[u8], &[u8]) -> Option<Bytes>;

/// Chooses a split key within `keys` that leaves sample `points` on both sides. Each side must get at least
/// `percent_min` of the older samples' weight, and of the recent samples' weight. This rules out splitting a
/// queue, whose writes only move from one side to the other. Prefers the key with the fewest path segments,
/// and falls back to any key if the policy allows that.
pub(in crate::cluster::ranges) fn split_key(
    policy: &RangePolicy,
    keys: &KeyRange,
    points: &[Point],
    percent_min: u64,
) -> Option<Bytes> {
    let mut total = [0; 2];
    points.iter().for_each(|point| total[usize::from(point.is_recent)] += point.weight);
    let best = |boundary: Between<'_>| {
        let mut below = [0; 2];
        let candidates = points.windows(2).filter_map(|pair| {
            below[usize::from(pair[0].is_recent)] += pair[0].weight;
            let lighter = [0, 1].map(|age| u64::min(below[age], total[age] - below[age]));
            let (low, high) = (&pair[0].key, &pair[1].key);
            if low == high || (0..2).any(|age| lighter[age] * 100 < total[age] * percent_min) {
                return None;
            }
            let key = outside_undivided(policy, boundary(low, high)?, low, high)?;
            (key > keys.start && keys.contains(&key)).then_some((lighter[0] + lighter[1], key))
        });
        candidates.max_by_key(|(lighter, _)| *lighter).map(|(_, key)| key)
    };
    let counts: VecSet<u32> = policy.segment_rules().map(|(count, _)| count).collect();
    let by_rule =
        counts.into_iter().find_map(|count| best(&|low, high| between_paths(policy, count, low, high)));
    by_rule.or_else(|| policy.split_anywhere.then(|| best(&|low, high| Some(shortest_between(low, high))))?)
}

/// A split key between `low` and `high`, if they differ in their first `count` path segments: the start of
/// `high`'s prefix, or else the end of `low`'s.
fn between_paths(policy: &RangePolicy, count: u32, low: &[u8], high: &[u8]) -> Option<Bytes> {
    let path_without = |key: &[u8], other: &[u8]| {
        let path = path_of(key, count).filter(|path| !other.starts_with(path))?;
        let mut rules = policy.segment_rules();
        rules
            .any(|(of, prefix)| of == count && key.starts_with(prefix.as_bytes()))
            .then(|| KeyRange::prefix(path))
    };
    path_without(high, low).map(|path| path.start).or_else(|| path_without(low, high)?.end)
}

/// The shortest key above `low` and not above `high`.
fn shortest_between(low: &[u8], high: &[u8]) -> Bytes {
    let shared = low.iter().zip(high).take_while(|(a, b)| a == b).count();
    Bytes::copy_from_slice(&high[..=shared])
}

/// Returns `key`, unless it is inside a `never_inside` prefix. In that case returns the start or the end of
/// that prefix, whichever separates `low` from `high`, or `None` if neither does.
fn outside_undivided(policy: &RangePolicy, key: Bytes, low: &Bytes, high: &Bytes) -> Option<Bytes> {
    let Some(prefix) = policy.divided_by(&key) else { return Some(key) };
    let KeyRange { start, end } = KeyRange::prefix(prefix);
    std::iter::once(start).chain(end).find(|key| low < key && key <= high)
}
