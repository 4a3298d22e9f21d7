//! Divides the cgroup's memory limit: about a third each for caches, for requests, and for all that has no budget.

use std::sync::Arc;

use crate::config::Config;
use crate::protocol::memory::RequestMemory;

/// The default of `--answer-memory-bytes`.
const ANSWER_BYTES_DEFAULT: u64 = 256 << 20;

/// The budget for requests, if the process has a memory limit.
pub(crate) fn request_budget() -> Option<Arc<RequestMemory>> {
    Some(RequestMemory::new(usize::try_from(platform::memory_limit_bytes()? / 3).ok()?))
}

/// Lowers each size that has its default value to its share of the limit.
pub(crate) fn fit_caches(config: &mut Config, limit_bytes: u64) {
    let defaults = engine::Options::default();
    let fit = |bytes: u64, default, parts: u64| {
        if bytes == default { bytes.min(limit_bytes / parts) } else { bytes }
    };
    config.memtable_bytes = fit(config.memtable_bytes, defaults.memtable_bytes_max, 16);
    config.block_cache_bytes = fit(config.block_cache_bytes, defaults.block_cache_bytes, 16);
    config.log_tail_bytes = fit(config.log_tail_bytes, defaults.log.tail_bytes, 32);
    config.answer_memory_bytes = fit(config.answer_memory_bytes as u64, ANSWER_BYTES_DEFAULT, 8) as usize;
    tracing::info!(
        limit_bytes,
        memtable_bytes = config.memtable_bytes,
        block_cache_bytes = config.block_cache_bytes,
        log_tail_bytes = config.log_tail_bytes,
        answer_memory_bytes = config.answer_memory_bytes,
        "detected a cgroup memory limit"
    );
}

#[test]
fn only_default_sizes_are_lowered() {
    use crate::config::{Invocation, load};
    for (flag, limit_mib, want) in [
        (None, 512, [32, 32, 16, 64]),
        (None, 8192, [64, 64, 32, 256]),
        (Some("--block-cache-bytes=100MiB"), 512, [32, 100, 16, 64]),
    ] {
        let loaded = load(flag.into_iter().map(Into::into), std::iter::empty());
        let Ok(Invocation::Serve(mut config)) = loaded else { panic!("{loaded:?}") };
        fit_caches(&mut config, limit_mib << 20);
        let sizes = [
            config.memtable_bytes,
            config.block_cache_bytes,
            config.log_tail_bytes,
            config.answer_memory_bytes as u64,
        ];
        assert_eq!(sizes.map(|bytes| bytes >> 20), want, "{flag:?} within {limit_mib} MiB");
    }
}
