//! The lowest layer: the types that all other layers exchange. It imports nothing from them.
//!
//! * [`request`], [`auth`], `error`: the API's requests, responses and errors.
//! * `command`, `reply`: an evaluator's requests and its response channel. `lock`: a group's part in a
//!   transaction over several groups.
//! * [`policy`], `policy_check`: classes, rate limits and quotas.
//! * [`ranges`], `range_rules`: the policy for automatic splits, merges and moves.
//! * [`sets`]: replica sets.
//! * `version`: format versions. `codec`, `interval`: the encoding of peer messages.
//! * [`space`], `kubernetes`: space usage reports, and Kubernetes' key layout.
//! * [`activity`]: client load reports, and recent events.
//! * `budget`, `dialer`, `spawner`: memory, connections and shards, all provided by the owner of the store.
//!   `counters`, `superseded`: metrics.
//! * `dictionary`: requests to change the compression dictionaries.

pub mod activity;
pub mod auth;
mod budget;
pub(crate) mod codec;
mod command;
mod counters;
mod dialer;
pub(crate) mod dictionary;
mod error;
#[cfg(test)]
pub(crate) mod golden;
pub(crate) mod interval;
mod kubernetes;
mod lock;
pub mod policy;
mod policy_check;
mod range_rules;
pub mod ranges;
mod reply;
pub mod request;
pub mod sets;
pub mod space;
mod spawner;
mod superseded;
mod version;

pub use budget::{Budget, Held};
pub(crate) use command::{Command, Internal, Request, Response, Write};
pub(crate) use counters::Counters;
pub use dialer::{Connection, Dialer, Dialing};
pub use error::{Error, Result};
pub(crate) use kubernetes::Resource;
pub(crate) use lock::{Lock, TxnId};
pub(crate) use range_rules::path_of;
pub(crate) use reply::{Reply, Settled};
pub(crate) use spawner::Spawners;
pub use spawner::{Spawner, Task};
pub use version::{Build, FormatVersion, MemberVersion};

/// The group whose log defines the order of revisions.
pub(crate) const HOME: engine::log::GroupId = 0;

/// Stands for a group in the handshake of a connection that carries only parts of stores. It runs on the home shard.
pub(crate) const TRANSFERS: engine::log::GroupId = u32::MAX;
