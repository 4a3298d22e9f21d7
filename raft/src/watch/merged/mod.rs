//! Watches in a cluster with several replica sets (docs/internals/sets.md).
//!
//! The event of revision R is with the set that held the key at R − 1: its SOURCE. The watchers of a shard
//! that have the same sources form a COHORT, which has one position. It advances in ROUNDS: one request to
//! each source, merged by revision and sub revision, up to the lowest position among the responses. So an
//! event crosses the network once for a shard, and a set that is down stalls only its cohorts.
//!
//! A live cohort's round is a long poll. The lagging watchers of a stream form cohorts of their own, which
//! start a round only when the stream has room. Their rounds share scans. From the stream's queue on,
//! everything is as with one set.
//!
//! MEMORY. The size of a round is limited, and a stream's queue holds two full rounds, so that it can send
//! one while the next is fetched. The streams of a shard share one copy of a round's events, which one slow
//! client could keep in memory. So a stream must release it once a fixed amount of newer data has arrived.
//!
//! LOAD ON THE SOURCE. A scan shares the source's time with the source's own lagging watchers. If it has to
//! wait too long, the source responds with what it has read so far. Otherwise the gateway would time out, and
//! repeat the work at another member.
//!
//! COMPACTION. One that falls between two rounds should not cancel a watcher that keeps up. So a source
//! serves the changes that it has in memory even below the compaction revision. The gateway must know which
//! set to ask for those, so it remembers the last moves below that revision.
//!
//! PROGRESS REQUESTS. The response names one revision for all watchers of a stream, but their cohorts advance
//! independently. So the stream holds back newer events, for up to one election timeout, until the slower
//! cohorts have reached the same revision.
//!
//! * `wants`: the keys of a request. `wire`: requests and responses.
//! * `source`: serves them from the tail or the log. `parked`: the long polls that wait there.
//! * `gateway`: sends a shard's requests. `scans`: combines those of lagging cohorts.
//! * `round`: one round. `feeds`: the changes from each source, and their merge.
//! * `cohorts`: which watcher is in which cohort. `advance`: starts rounds, and queues their events.
//! * `progress`: progress notifications. `pages`: a revision that is too large for a round.
//!
//! INVARIANTS
//! * A cohort's position is at or below this member's revision, and the position of each of its sources.
//! * It does not pass a move or the first assignment of its keys to a set that it has not asked. Its watchers
//!   are regrouped there.
//! * A stream's progress notification is at or below the position of each of its watchers, and at or above
//!   every event before it.

mod advance;
mod cohorts;
mod feeds;
mod gateway;
mod pages;
mod parked;
mod progress;
mod round;
mod scans;
mod source;
mod wants;
mod wire;

pub(super) use cohorts::{Cohorts, MergedStream};
pub(super) use gateway::Gateway;
pub(super) use pages::Pages;
pub(super) use scans::Scanner;
pub(crate) use source::{Requester, SourceState};
#[cfg(test)]
pub(crate) use wire::{WatchRequest, WatchResponse};
