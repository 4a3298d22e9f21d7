//! Keelson's replicated store: everything between the API and the engine.
//!
//! Its directories are layers, from `types` up to `store` with [`Store`]. Each imports only lower ones, which
//! the test `layers` checks; docs/internals/architecture.md lists them. The lowest are in the crates
//! `raft-base` and `raft-replication`.
//!
//! The two lower crates exist so that a debug build optimizes only replication. Their layers are imported here, so `crate::state` names the
//! same layer in all three crates. Only this crate has a public API.
//!
//! A write goes from [`Store`] through admission and the router to an evaluator, which computes effects, revision and response; then through raft to
//! the log, with one sync for all that waits; then into the index; and last to watches and the client. Followers apply effects without
//! evaluating them.
//!
//! WHAT IT DOES NOT KNOW: protobuf, sockets, flags, threads. Tasks run on the tokio runtime that opens the store, or where a [`Spawner`]
//! starts them. Work that blocks on the disk comes as steps that the owner calls: writing the log ([`Committer`]), reading it
//! ([`LogReads`]), and the engine's maintenance.

mod accounting;
mod admission;
mod cluster;
mod eval;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
#[cfg(test)]
mod golden;
#[cfg(test)]
mod layers;
mod leader;
mod read;
mod remote;
mod store;
mod transfer;
mod types;
mod watch;

use raft_base::{local, replica, state};
use raft_replication::{consensus, transport};

pub use accounting::{Registration, Trace};
pub use admission::{MemoryCharge, Urgency};
pub use cluster::{MemberHealth, MemberState, MemberStateError};
pub use consensus::{Committer, EntryKind, LogRead, LogReads};
pub use local::{
    Division, Identity, MemberRules, Origin, StoreConfig, check_member_files, has_same_flags, is_store_file,
    record_force_flag, set_disagreement, was_recovered_from,
};
pub use read::{
    GrantedLease, HistoryRead, LogEnd, LogPage, LogPosition, PastChange, Piece, RangePieces, RangeRead,
    RowSize, StoredRow, StoredRows, WholeRead,
};
pub use replica::DiskReader;
pub use state::{Note, Policies, Predecessor, is_fork_id};
pub use store::{MemberVersion, Metrics, Store};
pub use transfer::{
    Archive, Asker, Clocks, Deletion, FinishOptions, Import, ImportTail, ImportedChange, LogLimit,
    LoggedRequest, PeerSurvey, Rebuild, RebuildPort, RecoverOptions, Recovered, Recovery, RevisionAt,
    Salvage, Salvaged, StoppedMember, Survivors, Unstarted, cancel_rebuild, diverged_store, format1,
    has_complete_copy, mark_corrupt, partial_set, unfinished,
};
pub use transport::{PeerMessages, PeerTraffic};
pub use types::{
    Budget, Build, Bump, Connection, Dialer, Dialing, Error, FormatVersion, HealthDetail, Held, MemberDates,
    Monitor, Past, Result, Spawner, Task, activity, auth, is_standby, policy, ranges, request, sets, space,
};
pub use watch::{
    Event, EventPieces, Events, SharedEvents, WatchAnswer, WatchCreate, WatchQuota, WatchStream,
};

/// Reads and atomically replaces small, checksummed JSON files, such as `IDENTITY`.
///
/// LAYOUT: one line of JSON, then one line with the CRC-32 of the first, as 8 hexadecimal digits.
pub mod sealed_json {
    pub use crate::local::sealed_json::{BYTES_MAX, decode, encode, load, store};
}
