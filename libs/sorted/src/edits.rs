//! Bounds and counts the cost of edits to sorted vectors, in builds with debug assertions.

use std::cell::Cell;

/// The most entries that a [`VecMap`](super::VecMap) or [`VecSet`](super::VecSet) may have when it is edited. The
/// largest is a member's table of links: one for each of 16 groups and a few lanes, to each of about 120 peers.
pub(super) const EDITED_LEN_MAX: usize = 4096;

thread_local! {
    static MOVED: Cell<usize> = const { Cell::new(0) };
}

/// How many entries this thread's edits of sorted vectors have moved; 0 without debug assertions.
pub fn moved_entries() -> usize {
    MOVED.get()
}

/// Records an edit of a vector of `len` entries that moves those from position `at` on.
#[inline]
pub(super) fn note_edit(len: usize, at: usize) {
    if cfg!(debug_assertions) {
        assert!(len <= EDITED_LEN_MAX, "edit of a sorted vector with {len} entries; use a B-tree");
        MOVED.set(MOVED.get().wrapping_add(len - at));
    }
}
