//! A member that the quorum does not need costs the others a bounded amount of disk space, whatever its state.
//!
//! While it makes progress, the log that is retained for it may take half of the space that would otherwise be
//! free. Once it has stalled, only `--kept-log-bytes` remains.

/// How long a member may make no progress before it loses the allowance for its backlog.
const STALL_MS: u64 = 10_000;
/// How long retained log may exceed its bound: a second until the next compaction and flush, and one each for
/// the leader's polls, for the log floor to commit, and for the purge.
const DELAY_MS: u64 = 4_000;

/// The limit and the load from which the bounds follow.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    pub(crate) kept_bytes: u64,
    pub(crate) written_bytes_per_second: u64,
    /// The free space of each healthy member when the fault began.
    pub(crate) room_bytes: u64,
}

/// The disk of a healthy member at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    /// The log that is retained only for other members.
    pub(crate) held_bytes: u64,
    pub(crate) free_bytes: u64,
    /// How long the faulty member has made no progress.
    pub(crate) stalled_ms: u64,
}

/// Checks one sample.
///
/// # Errors
/// The bound that it violates.
pub(crate) fn check(bounds: Bounds, sample: Sample) -> Result<(), String> {
    let Sample { held_bytes, free_bytes, stalled_ms } = sample;
    let late_bytes = bounds.written_bytes_per_second * DELAY_MS / 1_000;
    // It takes that long to fall behind by the limit.
    let behind_ms = 1_000 * bounds.kept_bytes / bounds.written_bytes_per_second;
    let has_stalled = stalled_ms > behind_ms + STALL_MS + DELAY_MS;
    let half_bytes = if has_stalled { 0 } else { (held_bytes + free_bytes) / 2 };
    let bound = bounds.kept_bytes.max(half_bytes) + late_bytes;
    if held_bytes > bound {
        return Err(format!("it retains {held_bytes} bytes of log for others, of at most {bound}"));
    }
    // This does not rely on the member's own count.
    let least = (bounds.room_bytes / 2).saturating_sub(late_bytes);
    if free_bytes < least {
        return Err(format!("it has {free_bytes} bytes of free space, of at least {least}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_takes_half_of_the_room_at_most_and_only_during_progress() {
        let bounds = Bounds { kept_bytes: 100, written_bytes_per_second: 100, room_bytes: 10_000 };
        for (held_bytes, free_bytes, stalled_ms, want, why) in [
            (5_400, 4_600, 0, true, "half, and the writes until the purge"),
            (5_500, 4_700, 0, true, "other data was freed"),
            (5_401, 4_599, 0, false, "more than half"),
            (0, 4_000, 0, false, "the disk fills with bytes that are not counted"),
            (1_500, 8_500, 15_000, true, "a stall is being noticed"),
            (1_500, 8_500, 15_001, false, "a stalled member has no allowance"),
            (500, 9_500, 60_000, true, "the limit, and the writes until the purge"),
        ] {
            assert_eq!(check(bounds, Sample { held_bytes, free_bytes, stalled_ms }).is_ok(), want, "{why}");
        }
    }
}
