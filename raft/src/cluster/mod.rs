//! Request routing, and the background tasks that manage the cluster.
//!
//! * `router` sends a request to the leader that evaluates it.
//! * `peers` gives the transport the peers' addresses and identities. `peer_service` serves their
//!   connections.
//! * `members` reconciles raft's membership with the member list. `version` raises the cluster version.
//! * `leaders` decides which member leads each raft group. `retirement` stops a group that was removed.
//! * `ranges` splits, merges and moves key ranges according to the range policy.
//! * `space` raises and clears the NOSPACE alarm. `reclaim` flushes and defragments on request. `disk_guard`
//!   handles a full disk.
//! * `compare` checks that all members have the same data. `dictionaries` proposes compression dictionaries.
//! * `catch_up` brings this member up to date before a snapshot or a backup. `barrier` waits for other members
//!   to apply an entry.
//! * `lag` detects that this member has fallen behind the majority. `outages` finds unresponsive replica
//!   sets. `standby_lag` measures how far the standbys are behind.
//! * `rivals` finds a second cluster that was recovered from the same one.
//! * `activity` gathers client request statistics from all members, and `health` their reports about
//!   themselves.
//! * `events` records recent elections, alarms and other changes. `set_events` adds the changes of replica
//!   sets and the range moves between them.
//!
//! This layer does not depend on the public API: `store` validates requests before they get here.

mod activity;
mod barrier;
mod catch_up;
mod compare;
mod dictionaries;
mod disk_guard;
mod events;
mod health;
mod lag;
mod leaders;
mod members;
mod outages;
mod peer_service;
mod peers;
mod ranges;
mod reclaim;
mod retirement;
mod rivals;
mod router;
mod set_events;
mod space;
mod standby_lag;
mod version;

pub use crate::remote::{MemberState, MemberStateError};
pub(crate) use activity::Activity;
pub(crate) use barrier::until_applied_by;
pub(crate) use catch_up::CatchUp;
pub(crate) use compare::Comparer;
pub(crate) use dictionaries::DictionaryKeeper;
pub(crate) use disk_guard::DiskGuard;
#[cfg(test)]
pub(crate) use disk_guard::DiskReport;
pub(crate) use events::EventLog;
pub use health::MemberHealth;
#[cfg(test)]
pub(crate) use health::{HealthRequest, HealthResponse};
pub(crate) use lag::LagMonitor;
#[cfg(test)]
pub(crate) use leaders::Reachability;
pub(crate) use leaders::{DiskProbe, Leaders, ReachabilityProbe, Tiebreakers};
pub(crate) use members::{Reconciler, have_all_started, until_left, until_voting};
pub(crate) use outages::OutageMonitor;
pub(crate) use peer_service::PeerService;
pub(crate) use peers::Peers;
#[cfg(test)]
pub(crate) use ranges::SetSummary;
pub(crate) use ranges::{RangeInputs, RangeManager};
pub(crate) use reclaim::Reclaimer;
pub(crate) use retirement::{GroupRetirer, end_retired_groups};
pub(crate) use rivals::RivalMonitor;
pub(crate) use router::{Router, RouterInputs};
pub(crate) use space::SpaceMonitor;
pub(crate) use standby_lag::StandbyLags;
pub(crate) use version::VersionRaiser;
