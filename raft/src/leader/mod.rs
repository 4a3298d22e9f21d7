//! The leader's write path. An EVALUATOR task executes requests in sequence, and proposes their effects to
//! raft in batches.
//!
//! * `home` is the home group's evaluator. `member_rules` validates membership changes for it.
//! * `group` is the evaluator of any other group.
//! * `messages` sends one-way commands between the two kinds of evaluator.
//!
//! Both kinds use these modules:
//! * `precompression` compresses values on other shards, and `inbox` then queues the requests.
//! * `terms` runs the evaluator in each term in which this member leads.
//! * `admission` checks alarms, the database quota and back-pressure. `quotas` enforces hard limits by key
//!   prefix.
//! * `cold` parks the requests whose reads need the disk.
//! * `pipeline` decides when a batch may be proposed while others are in flight.
//!
//! Routing a request to the leader is left to `cluster::router`.

mod admission;
mod cold;
mod group;
mod home;
mod inbox;
mod member_rules;
mod messages;
mod pipeline;
mod precompression;
mod quotas;
mod terms;

pub(crate) use admission::Admission;
pub(crate) use group::{GroupInputs, run_group_evaluator};
pub(crate) use home::{HomeInputs, run_home_evaluator};
pub(crate) use inbox::{Inbox, Queue, Queued};
pub(crate) use member_rules::set_without_quorum;
pub(crate) use messages::{ToGroups, ToHome};
pub(crate) use precompression::Precompression;
