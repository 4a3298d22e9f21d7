//! Suspends the reuse of log segment files while compacted values are being erased from the disk. A reused
//! file would still have old records after its new ones.

use super::Log;

impl Log {
    /// Ends the newest segment, and returns its uid. Until [`Log::resume_reuse`], later segments get blank
    /// files, and used files are deleted.
    pub(crate) fn stop_reuse(&self) -> u32 {
        self.pool.stop_reuse();
        let mut state = self.state.lock();
        state.end_segment();
        state.segments.keys().next_back().copied().unwrap_or(0)
    }

    pub(crate) fn resume_reuse(&self) {
        self.pool.resume_reuse();
    }

    /// Whether a segment newer than `uid` is durable, so that segment `uid` can be released.
    pub(crate) fn has_segment_after(&self, uid: u32) -> bool {
        self.state.lock().durable.uid > uid
    }

    /// Whether any released segment's file still exists because a reader holds it or its removal is pending.
    pub(crate) fn has_released_files(&self) -> bool {
        self.state.lock().has_retired() || self.pool.has_condemned()
    }
}
