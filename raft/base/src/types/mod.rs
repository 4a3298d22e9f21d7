//! The lowest layer: the types that all other layers exchange. It imports nothing from them.
//!
//! * [`request`], [`auth`] and `error` define the API's requests, responses and errors.
//! * `command` defines the requests to a leader's evaluator, and `reply` the channel for its responses.
//! * `lock` defines the key locks of transactions that span several raft groups.
//! * [`policy`] defines request classes, rate limits and quotas, and `policy_check` validates them.
//! * [`ranges`] defines the policy for automatic splits, merges and moves of key ranges, and `range_rules`
//!   looks up and validates its rules.
//! * [`sets`] describes replica sets, and `standby` the mark of a standby.
//! * `version` defines the format versions. `codec` and `interval` encode peer messages.
//! * `bump` chooses the first revision of a restored or recovered cluster.
//! * `kubernetes` parses Kubernetes keys.
//! * `budget` accounts for response memory, `dialer` opens peer connections, and `spawner` starts tasks on
//!   shards. The owner of the store provides all three.
//! * `counters` and `superseded` keep counts for metrics, and `monitor` connects to those of the owner.
//! * `boxed` erases the types of large futures.
//! * `dictionary` defines the requests to change the compression dictionaries.

pub mod auth;
mod boxed;
mod budget;
mod bump;
pub mod codec;
mod command;
mod counters;
mod dialer;
pub mod dictionary;
mod error;
mod frames;
pub mod interval;
mod kubernetes;
mod lock;
mod monitor;
pub mod policy;
mod policy_check;
mod range_rules;
pub mod ranges;
mod reply;
pub mod request;
pub mod sets;
mod spawner;
mod standby;
mod superseded;
mod version;

pub use boxed::{Boxed, boxed};
pub use budget::{Budget, Held};
pub use bump::{Bump, Past};
pub use command::{Command, Internal, Request, Response, Write};
pub use counters::Counters;
pub use dialer::{Connection, Dialer, Dialing};
pub use error::{Error, Result};
pub use frames::Frames;
pub use kubernetes::{Resource, resource_of_key};
pub use lock::{Lock, TxnId};
pub use monitor::{HealthDetail, MemberDates, Monitor};
pub use range_rules::path_of;
pub use reply::{Reply, Settled};
pub use spawner::{End, Spawner, Spawners, Task, spawn};
pub use standby::is_standby;
pub use version::{Build, FormatVersion, check_readable};

/// The group whose log defines the order of revisions.
pub const HOME: engine::log::GroupId = 0;

/// A pseudo group ID, for the handshake of a connection that carries only store transfers. It runs on the
/// home shard.
pub const TRANSFERS: engine::log::GroupId = u32::MAX;

/// Added to a group's ID, it gives the pseudo group ID of the connection for that group's forwarded writes.
pub const WRITES: engine::log::GroupId = 1 << 31;

/// Whether `counts` holds for more than half of `voters`.
pub fn is_majority(voters: &std::collections::BTreeSet<u64>, counts: impl Fn(u64) -> bool) -> bool {
    2 * voters.iter().filter(|voter| counts(**voter)).count() > voters.len()
}
