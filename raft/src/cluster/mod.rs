//! Request routing, and the background tasks that manage the cluster.
//!
//! * `activity`: gathers client request statistics from all members. `events`: recent elections, alarms and
//!   other changes. `set_events`: those of replica sets and moves.
//! * `peers`: peer addresses and identities, for the transport. `router`: takes a request to the leader that
//!   evaluates it. `peer_service`: serves the connections of other members.
//! * `members`: keeps raft's membership in step with the members. `version`: raises the cluster version.
//! * `space`: the NOSPACE alarm. `reclaim`: flushing and freeing space on request. `disk_guard`: full disks.
//! * `leaders`: places the leaders of all groups.
//! * `compare`: checks that all members have the same data. `ranges`: splits, merges and moves ranges by the
//!   range policy.
//! * `retirement`: stops a retired group. `dictionaries`: proposes compression dictionaries.
//! * `catch_up`: brings this member up to date before a snapshot or a backup. `lag`: detects that it has
//!   fallen behind the majority.
//! * `outages`: finds the replica sets that do not respond.
//!
//! It knows nothing of the API: the store checks requests before they get here.

mod activity;
mod catch_up;
mod compare;
mod dictionaries;
mod disk_guard;
mod events;
mod lag;
mod leaders;
mod members;
mod outages;
mod peer_service;
mod peers;
mod ranges;
mod reclaim;
mod retirement;
mod router;
mod set_events;
mod space;
mod version;

pub use crate::remote::{MemberState, MemberStateError};
pub(crate) use activity::Activity;
pub(crate) use catch_up::CatchUp;
pub(crate) use compare::Comparer;
pub(crate) use dictionaries::DictionaryKeeper;
pub(crate) use disk_guard::DiskGuard;
#[cfg(test)]
pub(crate) use disk_guard::DiskReport;
pub(crate) use events::EventLog;
pub(crate) use lag::LagMonitor;
#[cfg(test)]
pub(crate) use leaders::Reachability;
pub(crate) use leaders::{Leaders, ReachabilityProbe};
pub(crate) use members::{Reconciler, until_left, until_voting};
pub(crate) use outages::OutageMonitor;
pub(crate) use peer_service::PeerService;
pub(crate) use peers::Peers;
#[cfg(test)]
pub(crate) use ranges::SetSummary;
pub(crate) use ranges::{RangeInputs, RangeManager};
pub(crate) use reclaim::Reclaimer;
pub(crate) use retirement::{GroupRetirer, end_retired_groups};
pub(crate) use router::{Router, RouterInputs};
pub(crate) use space::SpaceMonitor;
pub(crate) use version::VersionRaiser;
