//! Divides the cgroup's memory limit: about a third each for caches, for requests, and for all other memory.

use super::Config;
use super::given::Given;

/// The budget for requests in bytes, if the process has a memory limit.
pub fn request_budget() -> Option<usize> {
    usize::try_from(platform::memory_limit_bytes()? / 3).ok()
}

/// Caps the memtable, caches and response memory at fixed fractions of the memory limit, except sizes that
/// are set explicitly in `given`.
pub(super) fn fit_caches(config: &mut Config, given: &[Given], limit_bytes: u64) {
    let fit = |bytes: u64, flag: &str, parts: u64| {
        if given.iter().any(|one| one.flag == flag) { bytes } else { bytes.min(limit_bytes / parts) }
    };
    config.memtable_bytes = fit(config.memtable_bytes, "memtable-bytes", 16);
    config.block_cache_bytes = fit(config.block_cache_bytes, "block-cache-bytes", 16);
    config.log_tail_bytes = fit(config.log_tail_bytes, "log-tail-bytes", 32);
    config.answer_memory_bytes = fit(config.answer_memory_bytes as u64, "answer-memory-bytes", 8) as usize;
}

/// If there is a cgroup memory limit, logs it and the resulting sizes of the memtable, caches and response
/// memory.
pub fn log_limit(config: &Config) {
    let Some(limit_bytes) = platform::memory_limit_bytes() else { return };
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
fn only_sizes_without_a_flag_are_lowered() {
    use super::{Invocation, Purpose, load_on};
    for (flag, limit_mib, want) in [
        (None, 512, [32, 32, 16, 64]),
        (None, 8192, [64, 64, 32, 256]),
        (Some("--block-cache-bytes=100MiB"), 512, [32, 100, 16, 64]),
        (Some("--block-cache-bytes=64MiB"), 512, [32, 64, 16, 64]),
    ] {
        let flags = flag.into_iter().map(Into::into);
        let loaded = load_on(flags, std::iter::empty(), Purpose::Serve, Some(limit_mib << 20), || None);
        let Ok(Invocation::Serve(config)) = loaded else { panic!("{loaded:?}") };
        let sizes = [
            config.memtable_bytes,
            config.block_cache_bytes,
            config.log_tail_bytes,
            config.answer_memory_bytes as u64,
        ];
        assert_eq!(sizes.map(|bytes| bytes >> 20), want, "{flag:?} within {limit_mib} MiB");
    }
}
