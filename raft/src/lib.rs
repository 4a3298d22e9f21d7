//! Keelson's replicated store: everything between the API and the engine.
//!
//! The directories are floors. Each imports only floors below it, which the test `layers` checks. From the bottom:
//!
//! | floor | holds | does not know |
//! | --- | --- | --- |
//! | `types` | [`request`]s, commands, responses, [`Error`], format versions | any other floor |
//! | `local` | the member's configuration, identity and small files | the log |
//! | `transport` | bytes between members | keys, raft |
//! | `state` | the replicated state, a pure function of the log | I/O, clocks, raft |
//! | `eval` | etcd's reads, writes and permissions, as functions of a view | tasks, leaders |
//! | `replica` | the applied state, and the other values that tasks share | raft, connections |
//! | `accounting` | samples of requests, by key and client | raft, watches |
//! | `admission` | classes, fair queues, rate limits: whether a request runs now, waits or is shed | leaders |
//! | `consensus` | openraft on the engine's log, its state machines, read index | how requests are evaluated |
//! | `remote` | requests to other replica sets | the client's request |
//! | `read`, `watch` | ranges in chunks; watch hubs, cursors, history | evaluators |
//! | `leader` | evaluators: batching, admission, leases, cuts, locks | routing |
//! | `transfer` | [`Import`], [`Archive`], [`format1`], install, repair | client requests |
//! | `cluster` | routing, membership, space, the cluster version | the API |
//! | `store` | [`Store`], the public face | any rule |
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
mod consensus;
mod eval;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
#[cfg(test)]
mod golden;
#[cfg(test)]
mod layers;
mod leader;
mod local;
mod read;
mod remote;
mod replica;
mod state;
mod store;
mod transfer;
mod transport;
mod types;
mod watch;

pub use accounting::{Registration, Trace};
pub use admission::{MemoryCharge, Urgency};
pub use cluster::{MemberState, MemberStateError};
pub use consensus::{Committer, LogRead, LogReads};
pub use local::{
    Division, Identity, MemberRules, Origin, StoreConfig, check_member_files, has_same_flags, is_store_file,
    record_force_flag, sealed_json, set_disagreement,
};
pub use read::{
    GrantedLease, HistoryRead, PastChange, Piece, RangePieces, RangeRead, RowSize, StoredRow, StoredRows,
    WholeRead,
};
#[allow(deprecated, reason = "exported for users of the first release")]
pub use read::{RangeChunk, RangeStream};
pub use replica::DiskReader;
pub use state::{Predecessor, is_fork_id};
pub use store::{Metrics, Store};
pub use transfer::{
    Archive, Asker, Clocks, Import, ImportTail, ImportedChange, LoggedRequest, PeerSurvey, Rebuild,
    RebuildPort, RecoverOptions, Recovered, Recovery, RevisionAt, Salvage, Salvaged, StoppedMember,
    Survivors, Unstarted, cancel_rebuild, diverged_store, format1, has_complete_copy, is_force_outdated,
    join, join_with_urls, mark_corrupt, partial_set, renew_damaged, unfinished,
};
pub use transport::{PeerMessages, PeerTraffic};
pub use types::{
    Budget, Build, Connection, Dialer, Dialing, Error, FormatVersion, Held, MemberDates, MemberVersion,
    Monitor, Result, Spawner, Task, activity, auth, is_standby, policy, ranges, request, sets, space,
};
#[allow(deprecated, reason = "exported for users of the first release")]
pub use watch::SharedEncoding;
pub use watch::{
    Event, EventPieces, Events, SharedEvents, WatchAnswer, WatchCreate, WatchQuota, WatchStream,
};
