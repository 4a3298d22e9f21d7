//! Keelson's replicated store: everything between the API and the engine.
//!
//! READING ORDER
//! 1. [`request`], [`Error`]: what is asked and what can come of it.
//! 2. `state`, `note`, `lease`, `auth`: the replicated state, a pure function of the log; `lease_clock`: what adds to its
//!    time. `order`: how the writes of several groups get their places in one order of revisions.
//! 3. `eval`: from a request to effects: reads, compares, transactions; one sequential evaluator.
//! 4. `group`: the raft group on the engine's log; the only place that names openraft.
//! 5. `peer`: bytes between members. `route`: from any member to the evaluator that decides; `confirm`: whether what
//!    this member has applied is the newest; `wire`: how they ask each other.
//!    `members`: who may come and go, and raft's own membership, which follows.
//! 6. `watch`: from applied entries to watchers; the past is read from the log.
//! 7. `read`: large ranges, bit by bit; `budget`: how large a bit.
//! 8. [`Store`]: the face of it all. [`Import`]: a store made from what another one had, as [`Archive`] does of a backup. `install`: a member's, from what
//!    the others have; `repair`: what is damaged, from there too; `compare`: whether all have the same.
//! 9. `availability`: when a running member does not serve: after a restart (`commit_file`), or with a full disk (`disk_guard`).
//! 10. `version`: which formats may be used while members run different releases; `golden`: the tests that pin their bytes.
//! 11. [`format1`]: data directories of the first release, and their conversion.
//!
//! A write walks: [`Store`] → route → evaluator (effects, revision, answer) → raft group → log, one sync for all that
//! waits → applied to the index → watches and answers. Followers apply effects and read nothing.
//!
//! WHAT IT DOES NOT KNOW: protobuf, sockets, flags, threads. Tasks run on whatever tokio runtime opens the
//! store; what waits for the disk are steps that the owner calls: the log's writing ([`Committer`]) and the reading of
//! what is no longer in memory ([`LogReads`]), and the engine's upkeep.

mod archive;
pub mod auth;
mod availability;
mod budget;
mod commit_file;
mod compare;
mod config;
mod confirm;
mod disk_guard;
mod error;
mod eval;
mod files;
pub mod format1;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
#[cfg(test)]
mod golden;
mod group;
mod identity;
mod import;
mod install;
mod lease;
mod lease_clock;
mod members;
mod met;
mod note;
mod order;
mod peer;
mod read;
mod registry;
mod repair;
pub mod request;
mod route;
pub mod sealed_json;
mod shared;
mod space;
mod state;
mod store;
mod version;
mod watch;
mod wire;

pub use archive::Archive;
pub use budget::{Budget, Held};
pub use config::{MemberRules, StoreConfig};
pub use error::{Error, Result};
pub use files::is_store_file;
pub use group::{Committer, LogRead, LogReads};
pub use identity::{Division, Identity, Origin, has_same_flags};
pub use import::{Asker, Import, ImportTail, ImportedChange, LoggedRequest, Unstarted};
pub use install::{join, renew_damaged, unfinished};
pub use peer::{Connection, Dialer, Dialing, PeerTraffic};
pub use read::{GrantedLease, HistoryRead, PastChange, Piece, RangePieces, RangeRead, RowSize, WholeRead};
#[allow(deprecated, reason = "exported for users of the first release")]
pub use read::{RangeChunk, RangeStream};
pub use store::{Metrics, Store};
pub use version::{Build, FormatVersion, MemberVersion};
#[allow(deprecated, reason = "exported for users of the first release")]
pub use watch::SharedEncoding;
pub use watch::{
    Event, EventPieces, Events, SharedEvents, WatchAnswer, WatchCreate, WatchQuota, WatchStream,
};
