//! How the writes of several groups get their places in one order of revisions (docs/internals/groups.md).
//!
//! The home group's log is that order. Beside it a member may have other groups, each with a leader and a log of its own. What
//! they commit is durable, but has no revision until an entry of the home log, a CUT, names it: "of group 2, everything from
//! here to there". Transactions over several groups are run by the home leader, while the others keep still what it asks them
//! to lock.
//!
//! A member applies a cut as any other entry, with what its own copies of the other logs hold; what has not come yet is
//! waited for. So a member is always at one place in all groups at once, and reads, watches, counts and flushes know of
//! no groups.
//!
//! * `place`: how far a log goes and what of it counts; cuts.
//! * `ranges`: which group owns which keys. `automatic`: the range policy, and what the reconciler has chosen.
//! * `locks`: what stands still for whom.
//! * `openings`: which groups may attach keys to which leases.
//! * `answer`: answers that were made before their revision was known.
//!
//! All are plain data and pure functions of the logs.

mod answer;
mod automatic;
mod locks;
mod openings;
mod place;
mod ranges;

pub(crate) use answer::{BEFORE, number};
pub(crate) use automatic::Placed;
pub(crate) use locks::{Latches, Locks, meet};
pub(crate) use openings::OpenLeases;
pub(crate) use place::{Cut, Place};
pub(crate) use ranges::Ranges;
