//! Ranges read bit by bit, so that neither the answer nor its keys are ever in memory as a whole.
//!
//! * `cursor`: where a read of a range stands: the keys left, at one revision, in one direction.
//! * `pieces`: a range as pieces of about so many bytes, whose total is known before the first is sent.
//! * `cold`: loads the next rows of a range that missed the page cache.
//! * `chunks`: the first release's interface to `pieces`; deprecated.
//! * `stored`: rows whose values are still compressed.
//! * `history`: all changes that compaction has left, oldest first, for a hash or a copy of them.
//! * `sets`: the same over several replica sets.
//! * `space`: keys and bytes by prefix, from a sample of the index. `key_history`: the versions of one key, with their times.
//! * `whole`: everything that a member has at one moment, for a copy that others can read.
//!
//! INVARIANT: of a range nothing is pinned between two steps. Each step looks at the compaction revision, and a read whose
//! revision was compacted meanwhile ends with [`crate::Error::Compacted`].

mod chunks;
mod cold;
mod cursor;
mod history;
mod key_history;
mod pieces;
mod sets;
mod space;
mod stored;
mod whole;

#[allow(deprecated, reason = "exported for users of the first release")]
pub use chunks::{RangeChunk, RangeStream};
pub use history::{HistoryRead, PastChange};
pub(crate) use history::{STEP_VERSIONS, past_changes};
pub(crate) use key_history::key_history;
pub use pieces::{Piece, RangePieces, RangeRead, RowSize};
#[cfg(test)]
pub(crate) use sets::protocol as history_protocol;
pub(crate) use sets::{Histories, HistorySessions};
pub(crate) use space::SpaceReader;
pub use stored::{StoredRow, StoredRows};
pub use whole::{GrantedLease, WholeRead};
