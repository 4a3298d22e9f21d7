//! Estimates the space usage under a key prefix, from a bounded part of the index. No value is read.
//!
//! The memtables are read completely. From the tables, `sample` chooses the blocks to read, and weights each
//! by the number of blocks that it represents. In a small store all blocks are read, and the result is exact.
//! `tally` sums the entries into the named rows of the report, with error estimates, in bounded memory. If a
//! row covers exactly one prefix, its keys are then counted exactly from the index's running totals.
//!
//! The estimate covers the given key intervals in the local index only. `sets` adds up the estimates of
//! several replica sets.

mod sample;
mod sets;
mod tally;
#[cfg(test)]
mod tests;

pub(crate) use sets::SpaceReader;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use bytes::Bytes;
use engine::{Engine, KeptVersion, KeyRange, Survey};

use crate::admission::Pacer;
use crate::replica::DiskReads;
use crate::types::space::{KEY_BYTES_MAX, LargeKey, ROWS_MAX, Size, Usage, UsageQuery};
use crate::types::{Result, resource_of_key};
use sample::{Draw, Population, Sample};
use tally::{Amount, Tally};

/// Maximum bytes of a path segment in a row's name. Keys that are equal up to that length share a row.
const SEGMENT_BYTES_MAX: usize = 256;

/// Measures the keys of `query` that lie in `intervals`, which do not overlap, at the engine's newest
/// revision.
///
/// # Errors
/// [`crate::Error::Storage`].
pub(crate) async fn usage(
    (engine, disk): (&Engine, &DiskReads),
    pacer: &Pacer,
    query: &UsageQuery,
    intervals: &[KeyRange],
) -> Result<Usage> {
    let survey = engine.survey();
    let ranges: Vec<KeyRange> = within(&query.prefix, intervals).collect();
    let (mut population, mut tallies) = (Population::default(), Tallies::new(query));
    for (number, range) in ranges.iter().enumerate() {
        for mut cursor in survey.memtables(range) {
            while step(pacer, || {
                survey.read_memtable(&mut cursor, |kept| tallies.add(kept.key, Entry::of(&kept)))
            })
            .await?
            {
                tallies.end_draw(Draw::CERTAIN);
            }
            tallies.end_draw(Draw::CERTAIN);
        }
        let tables: Vec<_> = survey.tables(range).collect();
        for blocks in tables {
            let stratum = |key: &[u8]| stratum_len(query, key);
            step(pacer, || blocks.for_each(|block| population.add(&block, (number, range), stratum))).await;
        }
    }
    let sample = step(pacer, || population.sample(query.sample_versions)).await;
    for (block, draw) in &sample.blocks {
        // The entries are tallied only once the whole block is read, since a miss repeats the read.
        let read = || {
            let (mut keys, mut entries) = (Vec::new(), Vec::new());
            survey.read_block(block.id, &ranges[block.range], |kept| {
                entries.push((keys.len()..keys.len() + kept.key.len(), Entry::of(&kept)));
                keys.extend_from_slice(kept.key);
            })?;
            entries.into_iter().for_each(|(key, entry)| tallies.add(&keys[key], entry));
            tallies.end_draw(*draw);
            Ok(())
        };
        read_step((engine, disk), pacer, read).await?;
    }
    let mut usage = step(pacer, || tallies.finish(&survey, &sample)).await;

    let total = std::iter::once((query.prefix.to_vec(), &mut usage.total));
    let prefixes = usage.prefixes.rows.iter_mut().filter(|(name, _)| *name != query.prefix);
    let prefixes = prefixes.map(|(name, size)| (name.to_vec(), size));
    let resources =
        usage.resources.rows.iter_mut().map(|(path, size)| (prefix_of_resource(query, path), size));
    let countable: Vec<(Vec<u8>, &mut Size)> = total.chain(prefixes).chain(resources).collect();
    for (prefix, size) in countable.into_iter().filter(|(_, size)| size.keys_error > 0) {
        let count = || within(&prefix, &ranges).map(|range| Ok(survey.count(&range)?)).sum::<Result<u64>>();
        (size.keys, size.keys_error) = (read_step((engine, disk), pacer, count).await?, 0);
    }
    Ok(usage)
}

/// Waits for a turn at `pacer`, runs `work`, and then yields.
async fn step<T>(pacer: &Pacer, work: impl FnOnce() -> T) -> T {
    let turn = pacer.turn().await;
    let result = work();
    drop(turn);
    tokio::task::yield_now().await;
    result
}

/// As [`step`], for `read` of the index, which is repeated after each miss of the page cache.
pub(super) async fn read_step<T: Send>(
    (engine, disk): (&Engine, &DiskReads),
    pacer: &Pacer,
    read: impl FnMut() -> Result<T>,
) -> Result<T> {
    let result = disk.step_in_place(engine, pacer.turn().await, read).await;
    tokio::task::yield_now().await;
    result
}

/// A [`KeptVersion`] without its key.
#[derive(Clone, Copy)]
struct Entry {
    value_bytes: usize,
    version: i64,
    is_live: bool,
}

impl Entry {
    fn of(&KeptVersion { value_bytes, version, is_live, .. }: &KeptVersion<'_>) -> Entry {
        Entry { value_bytes, version, is_live }
    }
}

/// Accumulates the tables of a [`Usage`] during a measurement.
struct Tallies<'q> {
    query: &'q UsageQuery,
    limit: usize,
    total: Tally,
    prefixes: Tally,
    resources: Tally,
    api_groups: Tally,
    namespaces: Tally,
    /// The largest keys so far as (bytes, key, version), smallest first; at most `limit`.
    largest: BTreeSet<(u64, Reverse<Bytes>, i64)>,
}

impl<'q> Tallies<'q> {
    fn new(query: &'q UsageQuery) -> Self {
        let [total, prefixes, resources, api_groups, namespaces] = Default::default();
        let (limit, largest) = (query.limit.min(ROWS_MAX), BTreeSet::new());
        Tallies { query, limit, total, prefixes, resources, api_groups, namespaces, largest }
    }

    fn add(&mut self, key: &[u8], Entry { value_bytes, version, is_live }: Entry) {
        let bytes = (key.len() + value_bytes) as u64;
        let amount: Amount = if is_live { [1.0, bytes as f64, 0.0] } else { [0.0, 0.0, bytes as f64] };
        self.total.add(b"", amount);
        self.prefixes.add(&key[..row_len(&self.query.prefix, key)], amount);
        let below = key.strip_prefix(&self.query.kubernetes_prefix[..]);
        if let Some((resource, namespace)) = below.and_then(resource_of_key) {
            self.resources.add(resource.path, amount);
            self.api_groups.add(resource.api_group(), amount);
            namespace.into_iter().for_each(|namespace| self.namespaces.add(namespace, amount));
        }
        let shown = &key[..key.len().min(KEY_BYTES_MAX)];
        let beats =
            |(least, Reverse(other), _): &(u64, Reverse<Bytes>, i64)| (bytes, &other[..]) > (*least, shown);
        if is_live && (self.largest.len() < self.limit || self.largest.first().is_some_and(beats)) {
            self.largest.insert((bytes, Reverse(Bytes::copy_from_slice(shown)), version));
            if self.largest.len() > self.limit {
                self.largest.pop_first();
            }
        }
    }

    fn end_draw(&mut self, draw: Draw) {
        let Tallies { total, prefixes, resources, api_groups, namespaces, .. } = self;
        [total, prefixes, resources, api_groups, namespaces]
            .into_iter()
            .for_each(|tally| tally.end_draw(draw));
    }

    fn finish(self, survey: &Survey<'_>, sample: &Sample) -> Usage {
        let Tallies { query, limit, .. } = self;
        let (anywhere, in_kubernetes) =
            (sample.unseen(&query.prefix), sample.unseen(&query.kubernetes_prefix));
        let total = self.total.finish(1, anywhere, |_| anywhere);
        let of_resource = |path: &[u8]| sample.unseen(&prefix_of_resource(query, path));
        let large = |(bytes, Reverse(key), version)| LargeKey { key, bytes, version };
        Usage {
            revision: survey.revision(),
            compacted: survey.compacted(),
            total: total.rows.first().map(|(_, size)| *size).or(total.unlisted).unwrap_or_default(),
            prefixes: self.prefixes.finish(limit, anywhere, |prefix| sample.unseen(prefix)),
            resources: self.resources.finish(limit, in_kubernetes, of_resource),
            api_groups: self.api_groups.finish(limit, in_kubernetes, |_| in_kubernetes),
            namespaces: self.namespaces.finish(limit, in_kubernetes, |_| in_kubernetes),
            largest_keys: self.largest.into_iter().rev().map(large).collect(),
            unread_value_bytes_max: sample.unread_value_bytes_max,
        }
    }
}

/// The length of the prefix of `key` that names its row: up to the next slash after `prefix`, or just
/// `prefix` if there is no such slash. A slash right after the prefix ends no segment, so that `/a` lists
/// `/a/b/`.
fn row_len(prefix: &[u8], key: &[u8]) -> usize {
    let rest = &key[prefix.len()..key.len().min(prefix.len() + SEGMENT_BYTES_MAX)];
    match rest.iter().skip(1).position(|byte| *byte == b'/') {
        Some(at) => prefix.len() + at + 2,
        None if rest.len() == SEGMENT_BYTES_MAX => prefix.len() + SEGMENT_BYTES_MAX,
        None => prefix.len(),
    }
}

/// The length of the longest prefix of `key` that names a row. Each such prefix is a separately sampled
/// stratum.
fn stratum_len(query: &UsageQuery, key: &[u8]) -> usize {
    let found = key.strip_prefix(&query.kubernetes_prefix[..]).and_then(resource_of_key);
    let of_resource =
        found.map_or(0, |(resource, _)| query.kubernetes_prefix.len() + resource.path.len() + 1);
    of_resource.max(row_len(&query.prefix, key))
}

fn prefix_of_resource(query: &UsageQuery, path: &[u8]) -> Vec<u8> {
    [&query.kubernetes_prefix[..], path, b"/"].concat()
}

/// Clips `intervals` to the keys that start with `prefix`, omitting empty results.
fn within<'a>(prefix: &[u8], intervals: &'a [KeyRange]) -> impl Iterator<Item = KeyRange> + use<'a> {
    let keys = KeyRange::prefix(prefix);
    let part = move |interval: &KeyRange| KeyRange {
        start: keys.start.clone().max(interval.start.clone()),
        end: [&keys.end, &interval.end].into_iter().flatten().min().cloned(),
    };
    intervals.iter().map(part).filter(|part| !part.is_empty())
}
