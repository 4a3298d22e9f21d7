//! Remembers that a copy has filled the disk, so that retries do not fill it again while nothing has changed.
//! Also checks that the new store can fit at all, before the old one is discarded for it.
//!
//! That check adds up the snapshot's values and log entries without storing them, and compares the sum with
//! the free space plus the old store. A retry waits until there is more free space, or until the peers' data
//! may have shrunk.

use std::time::Duration;

use engine::disk::Disk;
use tokio::time::Instant;

use super::copy::Bases;
use super::plan::Reach;
use super::sources::Sources;
use super::{failed, files};
use crate::local::Identity;
use crate::types::Result;

/// After this time a copy is repeated even without more free space: the peers' data may have shrunk.
const RETRY_AFTER: Duration = Duration::from_secs(120);
/// An increase in free disk space of up to this many bytes does not justify another copy attempt.
const NOISE_BYTES: u64 = 1 << 20;

/// Records that copying a raft snapshot failed for lack of disk space.
pub(super) struct Shortage {
    /// The copy is known to fail with this many free bytes or fewer.
    too_few_bytes: u64,
    since: Instant,
    /// Whether the raft snapshot would fit in place of the old store; `None` until it is measured.
    fits_alone: Option<bool>,
}

impl Shortage {
    /// Records a copy that ran out of space after `written_bytes`, in a write of at most `step_bytes`. Call
    /// it after removing the copy. Another process may have freed space meanwhile, so the current free space
    /// is only an upper bound on the space that the copy had.
    pub(super) fn new(disk: &dyn Disk, written_bytes: u64, step_bytes: u64) -> Shortage {
        let too_few_bytes = (disk.free_bytes().unwrap_or(0) + NOISE_BYTES).min(written_bytes + step_bytes);
        Shortage { too_few_bytes, since: Instant::now(), fits_alone: None }
    }

    /// Whether a peer's raft snapshot is no larger than the free space and the old store together; `false`
    /// while no peer can supply one. A peer's database size would include dead space, so the snapshot is
    /// fetched to measure it, once per shortage.
    pub(super) async fn is_eased_by_discarding(
        &mut self,
        disk: &dyn Disk,
        sources: &Sources<'_>,
        identity: &Identity,
        floor: &Reach,
    ) -> Result<bool> {
        let old_bytes = files::store_bytes(disk, "").map_err(failed)?;
        let room_bytes = disk.free_bytes().unwrap_or(0).saturating_add(old_bytes);
        let mut bases = Bases::new(sources, identity);
        while self.fits_alone.is_none()
            && let Some(base) = bases.next().await
        {
            if let Ok(base) = base
                && base.member != sources.me()
                && bases.check(&base, floor).is_ok()
            {
                self.fits_alone = base.fits_in(room_bytes, sources).await.ok();
            }
            if self.fits_alone == Some(false) {
                tracing::warn!(
                    room_bytes,
                    "the cluster's data would not fit even in place of this store; keeping it. Enlarge the disk"
                );
            }
        }
        Ok(self.fits_alone == Some(true))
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
