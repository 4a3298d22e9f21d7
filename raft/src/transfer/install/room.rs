//! Remembers that a copy has filled the disk, so that retries do not fill it again while nothing has changed.

use std::time::Duration;

use engine::disk::Disk;
use tokio::time::Instant;

/// After this time a copy is repeated even without more free space: the peers' data may have shrunk.
const RETRY_AFTER: Duration = Duration::from_secs(120);
/// An increase in free disk space of up to this many bytes does not justify another copy attempt.
const NOISE_BYTES: u64 = 1 << 20;

/// Records that copying a raft snapshot failed for lack of disk space.
pub(super) struct Shortage {
    /// The copy is known to fail with this many free bytes or fewer.
    too_few_bytes: u64,
    since: Instant,
}

impl Shortage {
    /// Records a copy that ran out of space after `written_bytes`, in a write of at most `step_bytes`. Call
    /// it after removing the copy. Another process may have freed space meanwhile, so the current free space
    /// is only an upper bound on the space that the copy had.
    pub(super) fn new(disk: &dyn Disk, written_bytes: u64, step_bytes: u64) -> Shortage {
        let too_few_bytes = (disk.free_bytes().unwrap_or(0) + NOISE_BYTES).min(written_bytes + step_bytes);
        Shortage { too_few_bytes, since: Instant::now() }
    }

    /// Whether the disk still lacks the space for another copy.
    pub(super) fn lasts(&self, disk: &dyn Disk) -> bool {
        self.since.elapsed() < RETRY_AFTER && disk.free_bytes().is_ok_and(|free| free <= self.too_few_bytes)
    }
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_copy_is_repeated_with_more_space_or_after_a_while() {
        for (free_mib, free_later_mib, seconds, lasts, why) in [
            (40, 40, 100, true, "nothing has changed"),
            (40, 42, 0, false, "space was freed"),
            (900, 900, 0, false, "space was freed before it was measured"),
            (40, 40, 121, false, "the data may have shrunk"),
        ] {
            let disk = MemoryDisk::new();
            disk.set_room(free_mib << 20);
            let shortage = Shortage::new(&disk, 39 << 20, 64 << 20);
            disk.set_room(free_later_mib << 20);
            tokio::time::advance(Duration::from_secs(seconds)).await;
            assert_eq!(shortage.lasts(&disk), lasts, "{why}");
        }
    }
}
