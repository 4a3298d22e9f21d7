//! The lowest layer: the types that all other layers exchange. It imports nothing from them.
//!
//! `raft-base` defines those that replication needs too. This module selects the public ones, and adds the
//! reports that only the layers above replication build.
//!
//! * [`request`] and [`auth`] have the API's requests and responses.
//! * [`policy`], [`ranges`] and [`sets`] have the replicated settings, and the reports about them.
//! * [`space`] defines space usage reports, and [`activity`] those of client load and recent events.

pub mod activity;
pub mod policy;
pub mod ranges;
pub mod sets;
pub mod space;

pub(crate) use raft_base::types::{
    Boxed, Command, Counters, End, Frames, HOME, Internal, Lock, Reply, Request, Resource, Response, Settled,
    Spawners, TxnId, Write, boxed, codec, dictionary, interval, is_majority, path_of, resource_of_key, spawn,
};
pub use raft_base::types::{
    Budget, Build, Bump, Connection, Dialer, Dialing, Error, FormatVersion, HealthDetail, Held, MemberDates,
    Monitor, Past, Result, Spawner, Task, auth, is_standby, request,
};
