//! Has the least busy shards load the values that a hub's live watchers are about to need.
//!
//! An API server gets the events of all pods on one connection, with their previous values. If that
//! connection's shard also decompressed both values, it would bound the writes of the whole cluster.
//!
//! The results go into shared caches: the tail's batches, and [`super::previous`]. Nothing depends on them
//! for correctness: a stream reads a previous value itself if the cache lacks it, and then sees any error.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::interest::Interest;
use super::previous;
use super::queue::StreamState;
use super::sources::{Sources, before};
use crate::replica::{LazyBatch, OFFLOAD_BYTES_MIN, Offload, TAKE_BACK_AFTER};

/// Maximum bytes of previous values to load at once. More could be evicted before they are sent.
const PREVIOUS_BYTES_MAX: usize = previous::BYTES_MAX / 2;
/// Maximum number of previous values to load at once, which bounds the step if they are small.
const PREVIOUS_COUNT_MAX: usize = 1024;

/// One value or batch to load.
pub(super) enum Step {
    Decompress(Arc<LazyBatch>),
    /// Loads the previous value of the change at this position.
    Previous(Arc<LazyBatch>, usize),
}

impl Step {
    fn bytes(&self) -> usize {
        match self {
            Step::Decompress(batch) => batch.bytes,
            Step::Previous(batch, _) => batch.bytes / batch.outline().changes.len(),
        }
    }
}

/// Plans the work for `batches`. `None` if there is too little to wait for another shard.
pub(super) fn plan(
    batches: &[Arc<LazyBatch>],
    live: &Interest,
    streams: &BTreeMap<u64, StreamState>,
) -> Option<Vec<Step>> {
    if batches.iter().map(|batch| batch.bytes).sum::<usize>() < OFFLOAD_BYTES_MIN {
        return None;
    }
    let mut steps =
        Vec::from_iter(batches.iter().filter(|batch| batch.claim()).cloned().map(Step::Decompress));
    // By the first of the watchers that have the same keys.
    let mut known = BTreeMap::new();
    let mut wants_previous = |key| {
        let mut is_wanted = false;
        live.each(key, |same| {
            let check = || same.iter().any(|(stream, id)| streams[stream].watchers[id].manner.prev_kv);
            is_wanted |= *known.entry(same.first().copied()).or_insert_with(check);
        });
        is_wanted
    };
    let changes = batches.iter().flat_map(|batch| {
        batch.outline().changes.iter().enumerate().map(move |(position, change)| (batch, position, change))
    });
    for (batch, position, change) in changes.take(PREVIOUS_COUNT_MAX) {
        if !change.is_creation() && wants_previous(&change.key) {
            steps.push(Step::Previous(Arc::clone(batch), position));
        }
    }
    (!steps.is_empty() || batches.iter().any(|batch| !batch.is_decompressed())).then_some(steps)
}

/// Runs `steps`, and waits for those of `batches` that another hub has claimed.
pub(super) async fn run(
    sources: &Arc<Sources>,
    offload: &Offload,
    batches: &[Arc<LazyBatch>],
    steps: Vec<Step>,
) {
    let (sources, loaded_bytes) = (Arc::clone(sources), Arc::new(AtomicUsize::new(0)));
    let load = move |step| match step {
        Step::Decompress(batch) => drop(batch.decompressed(&sources.engine)),
        Step::Previous(batch, position) if loaded_bytes.load(Ordering::Relaxed) < PREVIOUS_BYTES_MAX => {
            let bytes = match sources.disk.try_cached(|| before(&sources, &batch.outline().changes[position]))
            {
                Some(Ok(pair)) => pair.map_or(0, |pair| pair.value.len()),
                // Reads from the disk are left to the stream's prefetch.
                _ => PREVIOUS_BYTES_MAX,
            };
            loaded_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
        Step::Previous(..) => {}
    };
    offload.map(steps, Step::bytes, load).await;
    let claimed_elsewhere = async {
        for batch in batches {
            batch.until_decompressed().await;
        }
    };
    // If that hub's shard is stalled, the caller decompresses them.
    let _ = tokio::time::timeout(TAKE_BACK_AFTER, claimed_elsewhere).await;
}
