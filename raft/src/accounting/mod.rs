//! Accounts for the requests that this member receives, by key and by client, in bounded memory.
//!
//! * `recorder`: decides which requests are sampled, and owns everything that is kept.
//! * `origins`: the client of each connection. `trace`: a sampled request while it runs.
//! * `window`: the samples of the last seconds, and the slowest requests. `resources`: totals by Kubernetes
//!   resource.
//! * `prefix`: the prefix that a key is shown under. `tables`: sums samples into rows, and the rows of
//!   members into one report.
//!
//! Samples are summed only on request, so a query can choose its own prefix and depth, and a million distinct
//! keys or clients cost no more than one. A request counts only on the member that received it, whichever
//! members apply it.
//!
//! It knows neither raft nor watches; `cluster::activity` adds watchers, events and the other members.
//!
//! INVARIANT: a sample's weight is the inverse of the probability that it was kept, so every sum of weights
//! is an unbiased estimate.

mod origins;
mod prefix;
mod recorder;
mod resources;
mod tables;
#[cfg(test)]
mod tests;
mod trace;
mod window;

pub use origins::Registration;
pub(crate) use recorder::{Dice, Recorder, TICK};
pub(crate) use tables::{Part, merge};
pub(crate) use trace::Phase;
pub use trace::Trace;
