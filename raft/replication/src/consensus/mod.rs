//! Raft groups on the engine's log. Only this floor names openraft. It evaluates no request.
//!
//! * `types`: openraft's type parameters, and how entries look in the log. `formats`: our own types for what is sent or stored of openraft's.
//! * `runtime`: starts openraft's tasks on their group's shard. `clock`: their time, which slows on slow links and disks.
//!   `response_times`: which peers are slow.
//! * `log_store`: openraft's log on [`engine::log::Log`], with group commit ([`Committer`]) and disk reads outside the home shard
//!   ([`LogReads`]).
//! * `machine`: openraft's state machines. `snapshots`: the positions that stand for raft snapshots. `memberships`: raft's
//!   membership of each group, as applied. `deletion_start`: the state that peers copy during a large deletion.
//! * `wire`, `network`: the encoding and the sending of openraft's messages. `notices`: when commit notices are sent.
//!   `reversions`: followers that lost entries. `leading`: which heartbeats are repeated.
//! * `group`: one running group. `group_set`: all groups of a member. `confirm`: read index, one round for all waiting reads.
//! * `replay`: what a member applies before raft starts. `startup`: the order in which groups are opened. `births`: groups that are
//!   created later.
//! * `majority`: how far a majority has applied all groups. `log_costs`: the disk space that a lagging member costs.
//!   `discarded`: what a forced new cluster loses.

mod births;
mod clock;
mod confirm;
mod deletion_start;
mod discarded;
mod formats;
pub mod fuzz;
#[cfg(test)]
pub(crate) mod golden;
mod group;
mod group_set;
mod leading;
mod log_costs;
mod log_store;
mod machine;
mod majority;
mod memberships;
mod network;
mod notices;
mod records;
mod replay;
mod response_times;
mod reversions;
mod runtime;
mod snapshots;
mod startup;
mod types;
mod watch;
mod wire;

pub use confirm::{Confirmation, Confirmer};
pub use deletion_start::DeletionStart;
pub use group::{
    Configuration, Group, Progress, Proposed, RaftService, Retention, Standing, Starter, lacks,
    unless_deposed, with_seed,
};
pub use group_set::GroupSet;
pub use log_costs::LogCost;
pub use log_costs::LogCosts;
pub use log_store::{Committer, LogRead, LogReads};
pub use machine::{Outputs, Publisher};
pub use majority::Majority;
pub use memberships::Memberships;
pub use notices::Awaited;
pub use records::{EntryKind, Voters, abstention, vote_record, vote_term};
pub use startup::{Startup, start_groups};
pub use types::{StoredState, founding};
