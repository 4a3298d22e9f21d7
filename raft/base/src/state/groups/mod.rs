//! The replicated state that orders the writes of several raft groups into one revision sequence
//! (docs/internals/groups.md).
//!
//! The home group's log defines that order. Every other group has its own leader and log. Its committed
//! writes are durable, but have no revisions until a CUT in the home log covers them, such as "group 2,
//! entries 10 to 15". The home leader runs cross-group transactions, for which the other groups lock the
//! affected keys.
//!
//! A member applies a cut like any other entry. It reads the covered entries from its own copies of the other
//! logs, and waits for any that have not arrived. So one home log position defines its position in all
//! groups, and reads, watches, counts and flushes need not know about groups.
//!
//! * `place` defines positions in a group's log, and cuts.
//! * `ranges` maps each key range to the group that owns it.
//! * `automatic` holds the range policy, and records which boundaries and leaders were chosen automatically.
//! * `locks` holds the locks of cross-group transactions.
//! * `openings` records which groups may attach keys to each lease.
//! * `answer` fills in the revisions of responses that were built before their cut.
//!
//! All are plain data and pure functions of the logs.

mod answer;
mod automatic;
mod locks;
mod openings;
mod place;
mod ranges;

pub use answer::{BEFORE, number};
pub use automatic::Placed;
pub(crate) use locks::Locks;
pub use locks::{Latches, is_single, meet};
pub use openings::OpenLeases;
pub use place::{Cut, Place};
pub use ranges::Ranges;
