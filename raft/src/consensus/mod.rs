//! Raft groups on the engine's log. Only this folder names openraft.
//!
//! * `types`: openraft's type parameters, and how entries look in the log. `formats`: our own types for what is sent or stored of openraft's.
//! * `log_store`: openraft's log on [`engine::log::Log`]; one sync for all that waits ([`Committer`]), reads of
//!   the disk apart from the home shard ([`LogReads`]).
//! * `machine`: openraft's state machine. `home`: that of the home group applies batches to home state and engine, and answers
//!   who waits; `other_log` is what it reads of the others. `committed`: that of another group. `snapshots`: what openraft takes
//!   for such.
//! * `replay`: what a member applies before raft starts. `startup`: the order in which all groups are opened.
//! * `wire`, `network`: how openraft's messages look between members, and reach them. `reversions`: followers that lost entries.
//! * `handle`: proposing, confirming leadership, status. `births`: groups that begin later than their member.

mod births;
mod committed;
mod formats;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;
#[cfg(test)]
pub(crate) mod golden;
mod handle;
mod home;
mod log_store;
mod machine;
mod network;
mod other_log;
mod replay;
mod reversions;
mod snapshots;
mod startup;
mod types;
mod wire;

pub use log_store::{Committer, LogRead, LogReads};

pub(crate) use handle::{Configuration, Group, Progress, Proposed, Standing};
pub(crate) use log_store::vote_record;
pub(crate) use startup::Groups;
pub(crate) use types::{HOME, StoredMembership, StoredState, founding};
pub(crate) use wire::group_of;
