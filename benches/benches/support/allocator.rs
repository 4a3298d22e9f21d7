//! An allocator whose calls always take the same number of instructions, for `instructions.rs`.
//!
//! The cost of glibc's allocator and of mimalloc depends on the heap that a benchmark's setup leaves, which differs from run to run
//! with the seeds of hash tables. That changes some counts by more than their tolerance.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicPtr, AtomicUsize, Ordering};

/// The limit on the sum of one benchmark's allocations. Only the pages that are used take memory.
const ARENA_BYTES: usize = 2 << 30;

/// Serves allocations in order from one arena, and never reuses memory.
pub(crate) struct Bump {
    arena: OnceLock<AtomicPtr<u8>>,
    used: AtomicUsize,
}

impl Bump {
    pub(crate) const fn new() -> Bump {
        Bump { arena: OnceLock::new(), used: AtomicUsize::new(0) }
    }
}

// SAFETY: each call reserves a part of the arena that no other call gets, with room to align the block in it. The arena is never freed.
unsafe impl GlobalAlloc for Bump {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the size is not zero.
        let create = || AtomicPtr::new(unsafe { System.alloc(Layout::new::<[u8; ARENA_BYTES]>()) });
        let arena = self.arena.get_or_init(create).load(Ordering::Relaxed);
        let bytes = layout.size() + layout.align() - 1;
        let reserve = |used: usize| used.checked_add(bytes).filter(|&end| end <= ARENA_BYTES);
        match self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, reserve) {
            Ok(start) if !arena.is_null() => {
                arena.map_addr(|base| (base + start + layout.align() - 1) & !(layout.align() - 1))
            }
            _ => std::ptr::null_mut(),
        }
    }

    unsafe fn dealloc(&self, _: *mut u8, _: Layout) {}
}
