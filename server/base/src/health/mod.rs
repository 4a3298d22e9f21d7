//! Diagnoses a cluster from what its members report. `keelson doctor` and the status page both use it.
//!
//! READING ORDER
//! 1. `metrics` reads Prometheus' text format. A member's metrics are most of its facts, so the rules also
//!    cover a member that cannot log a client in.
//! 2. `facts` has what is known about a cluster, and merges the views of several members.
//! 3. `thresholds` has every limit, and `rules` turns facts into findings.
//! 4. `stop` decides whether a member can be stopped.
//!
//! INVARIANTS
//! * Nothing here does I/O or reads a clock.
//! * A finding has no control character.
//! * Key names get into findings only through the facts that [`Cluster::without_key_names`] removes.

mod facts;
mod metrics;
mod rules;
mod stop;
#[cfg(test)]
mod tests;
pub mod thresholds;

pub use facts::{Cluster, Contact, Details, Gap, GapKind, Member, Readiness, Report, Role, Space};
pub use metrics::Metrics;
pub use rules::{Finding, Severity, findings, needs_space};
pub use stop::obstacles_to_stopping;
