//! Incremental reads of ranges and history, which never hold a whole response or all its keys in memory.
//!
//! * `pieces` reads a range in chunks, and can compute the total length before the first is sent.
//! * `cursor` tracks the keys that a range read has yet to scan.
//! * `cold` reads ahead for a range read that has missed the page cache.
//! * `stored` holds key-value pairs whose values are still compressed.
//! * `history` streams all uncompacted changes, oldest first, for hashes and snapshots. `sets` merges the
//!   histories of several replica sets.
//! * `space` estimates keys and bytes by prefix, from a sample of the index.
//! * `key_history` lists the versions of one key, with their times.
//! * `log` reads the log itself, for a backup that follows the cluster.
//! * `whole` provides a consistent view of the history and all other state, for a snapshot.
//!
//! INVARIANT: a range read pins no files between steps. Each step checks the compaction revision, and a read
//! whose revision was compacted meanwhile ends with [`crate::Error::Compacted`].

mod cold;
mod cursor;
mod history;
mod key_history;
mod log;
mod pieces;
mod sets;
mod space;
mod stored;
mod whole;

pub use history::{HistoryRead, PastChange};
pub(crate) use history::{STEP_VERSIONS, next_rows, past_change};
pub(crate) use key_history::{key_history, revision_time_ms};
pub use log::{LogEnd, LogPage, LogPosition};
pub(crate) use log::{LogHolds, decode_page, read_page};
pub use pieces::{Piece, RangePieces, RangeRead, RowSize};
#[cfg(test)]
pub(crate) use sets::protocol as history_protocol;
pub(crate) use sets::{Histories, HistorySessions};
pub(crate) use space::SpaceReader;
pub use stored::{StoredRow, StoredRows};
pub use whole::{GrantedLease, WholeRead};
