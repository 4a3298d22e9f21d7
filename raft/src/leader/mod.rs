//! The leader's write path. An EVALUATOR task executes requests in sequence, and proposes their effects to
//! raft in batches.
//!
//! * `inbox`: an evaluator's queue. `terms`: the loop over the terms in which this member leads. `admission`:
//!   alarms, quota and back-pressure. `quotas`: hard limits by prefix. `pipeline`: how many batches are in
//!   flight. Both evaluators use these five.
//! * `home`: the home group's evaluator. `member_rules`: which changes of members it rejects.
//! * `group`: the evaluator of any other group.
//! * `messages`: one-way commands between the two kinds of evaluator.
//!
//! Routing a request to the leader is left to `cluster::router`.

mod admission;
mod group;
mod home;
mod inbox;
mod member_rules;
mod messages;
mod pipeline;
mod quotas;
mod terms;

pub(crate) use admission::Admission;
pub(crate) use group::{GroupInputs, run_group_evaluator};
pub(crate) use home::{HomeInputs, run_home_evaluator};
pub(crate) use inbox::{Inbox, Queue, Queued};
pub(crate) use member_rules::set_without_quorum;
pub(crate) use messages::{ToGroups, ToHome};
