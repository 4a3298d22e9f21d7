//! Checks that a record fits on the disk before it is appended. Once appended, a record cannot be withdrawn,
//! and a failure to write it stops the log.
//!
//! Most records fit into preallocated files, and checking that takes no system call. Other records are
//! checked against the file system's free space. That figure does not reflect disk quotas. So if a record is
//! too large for the emergency space in the file `RESERVE` to cover, the space is also allocated as a test,
//! and freed again.
//!
//! Another process can still take the space between the check and the write.

use super::Log;
use super::commit::{GROWTH, PAGE};
use super::format::{HEADER_PAGE, record_len};
use super::reserve::Priority;
use crate::error::{Error, Result};

/// Allowance for a new segment's header, frame headers and alignment.
const OVERHEAD_BYTES: u64 = HEADER_PAGE + 512;
/// Maximum bytes of future records that one space check admits in advance. If the pending bytes exceed this,
/// they are the limit instead.
const AHEAD_BYTES: u64 = 2 * GROWTH;

impl Log {
    /// Whether the free space covers the first growth step of a new segment, without the reserve.
    pub(crate) fn has_room_for_segment(&self) -> Result<bool> {
        Ok(self.free_bytes()? >= GROWTH.min(self.options.segment_bytes.into()))
    }

    /// Checks that the disk has room for a record with a body of `body_bytes`, in addition to the pending
    /// records. The caller must prevent other appends until it has appended the record. The reserve counts as
    /// room only if `frees_space` is set.
    ///
    /// # Errors
    /// [`Error::Full`] if there is no room; [`Error::Io`] if the free space cannot be determined. Neither
    /// poisons the log.
    pub(crate) fn admit(&self, body_bytes: usize, frees_space: bool) -> Result<()> {
        let len = record_len(body_bytes);
        let (pending, headers, is_preallocated) = {
            let state = self.state.lock();
            if state.appended_bytes() + len <= state.admitted_bytes || state.fits_in_file(len) {
                return Ok(());
            }
            (state.pending_bytes(), state.pending_header_bytes(), state.is_preallocated())
        };
        let needed = pending.next_multiple_of(PAGE) + headers + len + OVERHEAD_BYTES;
        let fits_in_next = is_preallocated && needed <= self.options.segment_bytes.into();
        if fits_in_next && self.pool.ready() > 0 {
            return Ok(());
        }
        self.check_poison()?;
        let free = self.free_bytes()?;
        // Room for more, with half as much again for headers, spares the records that follow their own
        // checks.
        let ahead = pending.max((16 * pending).min(AHEAD_BYTES));
        if pending > 0
            && self.reserve.has_space(needed + headers + ahead + ahead / 2, free, Priority::Normal)?
        {
            let mut state = self.state.lock();
            state.admitted_bytes = state.appended_bytes() + len + ahead;
            return Ok(());
        }
        let priority = if frees_space { Priority::FreesSpace } else { Priority::Normal };
        if self.reserve.has_space(needed, free, priority)? {
            return Ok(());
        }
        Err(Error::Full(format!(
            "a commit of {body_bytes} bytes does not fit; nothing was written; commit less at once, or free space"
        )))
    }
}
