//! A model of replica sets (`docs/internals/sets.md`): three sets of three members under one revision
//! counter.
//!
//! It takes raft as given, which the model of groups checks: a log is one committed sequence, and members lag
//! behind it. Leaders change, and a home leader loses its batches in flight. Requests and the single store
//! with etcd's rules are those of that model.
//!
//! It leaves out large deletions, reads at a past revision inside a transaction, the purging of group logs by
//! size, and time.
//!
//! It allows any watcher to be cancelled once the next revision that it needs is compacted, so it does not
//! check that a watcher that keeps up survives a compaction.
//!
//! READING ORDER
//! 1. `entry`: what logs hold. `state`: what follows from the home log. `index`: a set's versions.
//! 2. `cluster`: what the other parts act on. `member`: applying, flushes and crashes. `transfer`: the log
//!    floor, state transfer, comparison and restore.
//! 3. `remote`: the holder's side of a request. `read`, `watch`: the gateway's side.
//! 4. `group`, `home`: the evaluators. `across`: transactions, revocations and moves.
//! 5. `checker`: what must hold. `clients`: what they send. `run`: what happens next.
//! 6. `planted`: rules that a run can leave out. `tally`: what a run covered.

mod across;
mod checker;
mod clients;
mod cluster;
mod entry;
mod group;
mod home;
mod index;
mod member;
mod planted;
mod read;
mod remote;
mod run;
mod state;
mod tally;
mod transfer;
mod watch;

pub use planted::Bug;
pub use run::{Outcome, Plan, run};
pub use tally::{Event, Tally};

type Probe = crate::probe::Probe<Bug, Tally>;
