//! Samples the requests that this member receives, in bounded memory, to report the load by key and by
//! client.
//!
//! * `recorder` decides which requests are sampled, and owns the collected data.
//! * `origins` maps each connection to its client.
//! * `trace` measures a sampled request while it runs.
//! * `window` keeps the samples of the last ten seconds, and the slowest requests.
//! * `resources` keeps write totals by Kubernetes resource.
//! * `prefix` maps a key to the prefix under which it is reported.
//! * `tables` sums samples into rows, and merges the rows of all members into one report.
//!
//! Samples are summed only when a report is requested, so each query can choose its own key prefix and
//! grouping depth, and a million distinct keys or clients cost no more than one. A request counts only on the
//! member that received it, whichever members apply it.
//!
//! This module depends on neither raft nor watches. `cluster::activity` adds the statistics of watchers and
//! events, and the data of the other members.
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
