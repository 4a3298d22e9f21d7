//! Measures the usage of each key prefix that has a quota, by scanning the index. It also logs when the usage
//! crosses a quota's soft limit.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use engine::{Direction, Engine, KeyRange, Space};

use super::turns::Pacer;
use crate::eval::after;
use crate::replica::{Size, Usage, keys_under};
use crate::types::Result;
use crate::types::policy::{Quota, QuotaUsage};

/// Maximum number of keys that one step of a quota count reads.
const STEP_KEYS: usize = 512;
/// Interval of the checks of soft limits, and the pause after a failed read.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Counts the keys of every uncounted prefix in `usage`; never returns. It must run on the home shard, so
/// that no entry is applied during a step.
pub(crate) async fn keep_counted(engine: &Engine, usage: &Usage, pacer: &Pacer) {
    let mut exceeded = BTreeSet::new();
    loop {
        while usage.next_uncounted().is_some() {
            let _turn = pacer.turn().await;
            let Some((prefix, from)) = usage.next_uncounted() else { break };
            match step(engine, &prefix, from) {
                Ok((size, next)) => usage.add_counted(&prefix, size, next),
                Err(error) => {
                    tracing::debug!(prefix, %error, "failed to count the keys under a quota; retrying");
                    break;
                }
            }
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
pub(crate) async fn measure(engine: &Engine, quota: &Quota, pacer: &Pacer) -> Result<QuotaUsage> {
    let (mut total, mut next) = (Size::default(), Some(Bytes::from(quota.prefix.clone())));
    while let Some(from) = next {
        let _turn = pacer.turn().await;
        let counted = step(engine, &quota.prefix, from)?;
        (total, next) = (total + counted.0, counted.1);
    }
    Ok(total.usage_of(quota.clone(), true))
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
