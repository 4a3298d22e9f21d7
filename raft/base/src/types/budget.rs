//! The memory budget for responses that clients have not read yet.
//!
//! A response of any length is produced in chunks (pieces), each once the connection has accepted the
//! previous one. So a client that stops reading costs one chunk plus the connection's buffers. The budget
//! counts all outstanding chunks, and makes new ones small while it is exceeded. It never blocks, since
//! stalled clients would then starve those that read.
//!
//! It counts bytes only, and knows nothing of the chunks' content.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// The normal chunk size, in bytes of keys and values. It applies while the response budget is not exceeded.
const PIECE_BYTES: usize = 64 * 1024;
/// Chunk size for a list while the budget is almost unused: each chunk costs a read, a write, and a wake-up
/// of the client.
const LARGE_PIECE_BYTES: usize = 256 * 1024;
/// The budget counts as almost unused below `1 / HARDLY` of its size.
const HARDLY: usize = 128;
/// Responses are read ahead while less than `1 / READ_AHEAD_PART` of the budget is in use.
const READ_AHEAD_PART: usize = 16;
/// Maximum bytes of values that one list loads from disk at a time.
const LOAD_BYTES_MAX: usize = 16 << 20;
/// Chunk size while the budget is exceeded.
const SMALL_PIECE_BYTES: usize = 4 * 1024;

/// The memory budget for responses that clients have not read yet. One per member.
#[derive(Debug)]
pub struct Budget {
    /// The budget's size. Chunks are small once this many bytes are in use.
    bytes: usize,
    held: AtomicUsize,
}

impl Budget {
    /// A budget of `bytes`.
    #[must_use]
    pub fn new(bytes: usize) -> Arc<Budget> {
        Arc::new(Budget { bytes, held: AtomicUsize::new(0) })
    }

    /// The maximum bytes of keys and values in the next chunk of a response.
    #[must_use]
    pub fn piece_bytes(&self) -> usize {
        if self.held.load(Ordering::Relaxed) < self.bytes { PIECE_BYTES } else { SMALL_PIECE_BYTES }
    }

    /// The maximum bytes of keys and values in the next chunk of a list in progress.
    #[must_use]
    pub fn list_piece_bytes(&self) -> usize {
        if self.held.load(Ordering::Relaxed) < self.bytes / HARDLY {
            LARGE_PIECE_BYTES
        } else {
            self.piece_bytes()
        }
    }

    /// Whether usage is low enough for a response to prepare chunks before its connection can accept them.
    #[must_use]
    pub fn allows_read_ahead(&self) -> bool {
        self.held.load(Ordering::Relaxed) < self.bytes / READ_AHEAD_PART
    }

    /// Charges `bytes` to the budget until the returned guard is dropped.
    #[must_use]
    pub fn hold(self: &Arc<Self>, bytes: usize) -> Held {
        self.held.fetch_add(bytes, Ordering::Relaxed);
        Held { budget: Arc::clone(self), bytes }
    }

    /// Wraps a chunk so that it is charged to the budget until its last reference is dropped.
    #[must_use]
    pub fn hold_piece(self: &Arc<Self>, piece: Bytes) -> Bytes {
        let _held = self.hold(piece.len());
        Bytes::from_owner(Piece { piece, _held })
    }

    /// Bytes of values that a list may read ahead from disk. Beyond one chunk each, all lists share half of
    /// the budget.
    pub fn load_bytes(&self) -> usize {
        let free = (self.bytes / 2).saturating_sub(self.held.load(Ordering::Relaxed));
        (free / 8).clamp(self.piece_bytes(), LOAD_BYTES_MAX)
    }
}

/// A guard for bytes that are charged to the budget.
#[derive(Debug)]
pub struct Held {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.budget.held.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

struct Piece {
    piece: Bytes,
    _held: Held,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.piece
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_cold_lists_stay_within_the_budget() {
        let budget = Budget::new(256 << 20);
        let held: Vec<Held> = (0..1000).map(|_| budget.hold(budget.load_bytes())).collect();
        assert_eq!((held[0].bytes, held[999].bytes), (LOAD_BYTES_MAX, PIECE_BYTES));
        assert!(budget.held.load(Ordering::Relaxed) < budget.bytes);
    }

    #[test]
    fn only_the_first_few_lists_have_large_pieces() {
        let budget = Budget::new(HARDLY * 100);
        assert_eq!(budget.list_piece_bytes(), LARGE_PIECE_BYTES);
        let _held = budget.hold(100);
        assert_eq!(budget.list_piece_bytes(), PIECE_BYTES);
    }

    #[test]
    fn pieces_are_small_while_too_much_is_held() {
        let budget = Budget::new(100);
        assert_eq!(budget.piece_bytes(), PIECE_BYTES);
        let first = budget.hold_piece(Bytes::from(vec![1; 60]));
        let part = first.slice(10..20);
        let second = budget.hold(40);
        assert_eq!(budget.piece_bytes(), SMALL_PIECE_BYTES, "all of it is held");
        drop(first);
        assert_eq!(budget.piece_bytes(), SMALL_PIECE_BYTES, "a part of a piece keeps it");
        drop(part);
        assert_eq!(budget.piece_bytes(), PIECE_BYTES);
        drop(second);
        assert_eq!(budget.held.load(Ordering::Relaxed), 0);
    }
}
