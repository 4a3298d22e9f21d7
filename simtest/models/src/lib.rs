//! A model of the protocol that gives many raft groups one dense revision order (`docs/internals/groups.md`).
//!
//! It shares no code with the server, which implements a special case of it. Raft itself is abstract here, a log whose
//! committed part stays. A seed decides what happens next; promises are judged at each step, and at the end, when faults
//! are over, everything must finish and all members hold the same.
//!
//! READING ORDER
//! 1. `entry`: what logs hold, and which entries count. `log`: a raft group. `ranges`: who owns which keys.
//! 2. `home`, `stage`: the pure folds, of the home log and of another group's.
//! 3. `member`: one member's tables, made in two stages. `owners`: how far they can be read. `image`: what laggards get.
//!    `membership`: members that leave and join.
//! 4. `request`, `lead`: from requests to effects. `across`: transactions over several groups. `read`: what doesn't write.
//!    `watch`: what clients are told of changes.
//! 5. `plain`: the judge. `world`: everything together. `client`, `run`: what happens next. `tally`: how often it did.
//! 6. `planted`: rules that a run can leave out, to show that the judge notices.
//! 7. `versions`: a small model of its own, of how the cluster version is raised.
//!
//! `founding` is a separate, exhaustive model: when `--auto-join` founds a cluster.

mod across;
mod client;
mod entry;
#[cfg(test)]
mod founding;
mod home;
mod image;
mod lead;
mod log;
mod member;
mod membership;
mod mix;
mod owners;
mod plain;
mod planted;
mod ranges;
mod read;
mod request;
mod run;
mod stage;
mod tally;
#[cfg(test)]
mod versions;
mod watch;
mod world;

pub use planted::Bug;
pub use run::{Outcome, Plan, run};
pub use tally::{Event, Tally};
