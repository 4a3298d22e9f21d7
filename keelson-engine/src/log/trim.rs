//! Truncates the files of sealed segments after their footers. A segment that ended early, as at a
//! checkpoint, would otherwise keep all the space that was preallocated for it.
//!
//! INVARIANTS
//! * A file is not truncated while it is named in `LOG-END`, which records how far the log is durable.
//!   Recovery would otherwise report lost writes.
//! * A file with another hard link is not truncated, because the `LOG-END` of the store that shares it may
//!   name it. The truncation is retried later.

use super::Log;
use super::prepare::Preparation;
use crate::error::{Error, Result};

/// A file keeps its length, for reuse, if its unused bytes are at most `used / UNUSED_SHARE`.
const UNUSED_SHARE: u64 = 16;
/// Maximum number of segment files that one trim step examines.
pub(super) const FILES_PER_STEP: usize = 16;

/// Whether a file of `len` bytes, of which `used` are in use, is worth truncating.
pub(super) fn is_oversized(len: u64, used: u64) -> bool {
    len > used + used / UNUSED_SHARE
}

impl Log {
    /// Examines up to `files_max` queued segment files, and truncates one that is oversized. Returns whether
    /// it did.
    pub(super) fn trim_step(&self, preparation: &mut Preparation, files_max: usize) -> Result<bool> {
        let waiting = &mut preparation.untrimmed;
        for _ in 0..waiting.len().min(files_max) {
            // It stays in the queue if it is shared, or on an error.
            waiting.rotate_left(1);
            let segment = waiting.back().and_then(std::sync::Weak::upgrade);
            let Some((place, sealed)) = segment.as_ref().and_then(|it| it.place().zip(it.sealed())) else {
                waiting.pop_back();
                continue;
            };
            let failed = |error| Error::io(&place.name, &error);
            if !is_oversized(place.file.len().map_err(failed)?, sealed.len)
                || place.file.is_write_protected().map_err(failed)?
            {
                waiting.pop_back();
            } else if place.file.links().map_err(failed)? == 1 && self.forget_file(place.slot)? {
                place.file.set_len(sealed.len).and_then(|()| place.file.sync()).map_err(failed)?;
                waiting.pop_back();
                return Ok(true);
            }
        }
        Ok(false)
    }
}
