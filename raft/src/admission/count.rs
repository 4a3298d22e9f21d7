//! Measures the usage of each key prefix that has a quota, by scanning the index. It also logs when the usage
//! crosses a quota's soft limit.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::{Direction, Engine, KeyRange, Space};
use futures_util::future::try_join_all;
use tokio::time::Instant;

use super::turns::Pacer;
use crate::eval::after;
use crate::replica::{DiskReads, Size, Unread, Usage, keys_under};
use crate::types::policy::{Quota, QuotaUsage};
use crate::types::{Error, Result};

/// Maximum number of keys that one step of a quota count reads.
const STEP_KEYS: usize = 512;
/// Number of unread keys that one disk reader thread looks up at a time, and the number of such threads.
const UNREAD_PER_READER: usize = 32;
const READERS_MAX: usize = 4;
/// Interval of the checks of soft limits, and the pause after a failed read.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Counts the keys of every uncounted prefix in `usage`, and looks up its unread keys; never returns. It must
/// run on the home shard, so that no entry is applied during a step.
pub(crate) async fn keep_counted(engine: &Arc<Engine>, disk: &DiskReads, usage: &Usage, pacer: &Pacer) {
    let (mut exceeded, mut checked_at) = (BTreeSet::new(), Instant::now());
    loop {
        let advanced = async {
            let has_corrected = correct(engine, disk, usage).await?;
            Ok::<_, Error>(count(engine, disk, usage, pacer).await? || has_corrected)
        };
        match advanced.await {
            Ok(true) if checked_at.elapsed() < CHECK_EVERY => continue,
            Ok(true) => {
                checked_at = Instant::now();
                log_soft_limits(usage, &mut exceeded);
                continue;
            }
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, "failed to count the keys under a quota; retrying"),
        }
        log_soft_limits(usage, &mut exceeded);
        if usage.is_active() {
            let _ = tokio::time::timeout(CHECK_EVERY, usage.until_uncounted()).await;
        } else {
            usage.until_uncounted().await;
        }
    }
}

/// Counts the keys under one quota. Each step sees the newest revision.
///
/// # Errors
/// [`crate::Error::Storage`].
pub(crate) async fn measure(
    engine: &Engine,
    disk: &DiskReads,
    quota: &Quota,
    pacer: &Pacer,
) -> Result<QuotaUsage> {
    let (mut total, mut next) = (Size::default(), Some(Bytes::from(quota.prefix.clone())));
    while let Some(from) = next {
        let read = || step(engine, &quota.prefix, from.clone());
        let counted = disk.step_in_place(engine, pacer.turn().await, read).await?;
        (total, next) = (total + counted.0, counted.1);
    }
    Ok(total.usage_of(quota.clone(), true))
}

/// Takes one step of the count of an uncounted prefix. Returns `false` if there is none.
async fn count(engine: &Engine, disk: &DiskReads, usage: &Usage, pacer: &Pacer) -> Result<bool> {
    if usage.next_uncounted().is_none() {
        return Ok(false);
    }
    let count = || {
        let Some((prefix, from)) = usage.next_uncounted() else { return Ok(false) };
        let (size, next) = step(engine, &prefix, from)?;
        usage.add_counted(&prefix, size, next);
        Ok(true)
    };
    disk.step_in_place(engine, pacer.turn().await, count).await
}

/// Looks up the previous sizes of some unread keys, and corrects their quota. Returns `false` if there are none.
async fn correct(engine: &Arc<Engine>, disk: &DiskReads, usage: &Usage) -> Result<bool> {
    let Some((prefix, unread)) = usage.next_unread(READERS_MAX * UNREAD_PER_READER) else { return Ok(false) };
    let read = |part: &[Unread]| {
        let (engine, part) = (Arc::clone(engine), part.to_vec());
        disk.run(move || Ok(Vec::from_iter(part.iter().map(|unread| unread.read(&engine)))))
    };
    let sizes = try_join_all(Vec::from_iter(unread.chunks(UNREAD_PER_READER).map(read))).await?;
    for (unread, size) in unread.iter().zip(sizes.into_iter().flatten()) {
        usage.correct(&prefix, unread, size);
    }
    Ok(true)
}

/// Measures up to `STEP_KEYS` keys under `prefix`, starting at `from`. Returns their size, and the key at
/// which to continue if there may be more.
fn step(engine: &Engine, prefix: &str, from: Bytes) -> Result<(Size, Option<Bytes>)> {
    let mut found = Vec::with_capacity(STEP_KEYS);
    engine.scan(
        Space::Kv,
        &KeyRange { start: from, ..keys_under(prefix) },
        engine.revision(),
        Direction::Forward,
        STEP_KEYS,
        &mut found,
    )?;
    let size = found.iter().fold(Size::default(), |size, meta| {
        size + Size::of(&meta.key, meta.value.as_ref().map(engine::Value::len))
    });
    Ok((size, found.last().filter(|_| found.len() == STEP_KEYS).map(|last| after(&last.key))))
}

/// Logs each prefix that has crossed a soft limit. `exceeded` has the prefixes that are already logged as
/// exceeding one.
fn log_soft_limits(usage: &Usage, exceeded: &mut BTreeSet<String>) {
    let before = std::mem::take(exceeded);
    for used in usage.report() {
        let (prefix, QuotaUsage { bytes, keys, .. }) = (&used.quota.prefix, &used);
        let was_exceeded = before.contains(prefix);
        let is_exceeded = used.exceeds_soft() || was_exceeded && !used.is_exact;
        let prefix = prefix.escape_debug().to_string();
        match (was_exceeded, is_exceeded) {
            (false, true) => tracing::warn!(prefix, bytes, keys, "soft quota exceeded"),
            (true, false) => tracing::info!(prefix, bytes, keys, "usage is below the soft quota again"),
            _ => {}
        }
        if is_exceeded {
            exceeded.insert(used.quota.prefix);
        }
    }
}
