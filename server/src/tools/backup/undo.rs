//! Restores selected keys into a running cluster, from its own history or from backups, and compares two points of either.
//!
//! A restore has two phases. [`Plan::read`] reads the whole selection and writes nothing; [`Plan::apply`] needs no history, so a compaction
//! cannot interrupt it. Values come back as new revisions, without their past.
//!
//! READING ORDER
//! 1. `view`: the keys at one revision of a source; `selection`: which keys.
//! 2. `history`: deletions and times in a running cluster; `source`: the revision of a point.
//! 3. `changes`: buffered changes; `order`: the order of writes; `checks`: what Kubernetes rules out or has lost.
//! 4. `write`: transactions and leases; `plan`: the two phases.

mod changes;
mod checks;
mod history;
mod order;
mod plan;
mod selection;
mod source;
mod view;
mod write;

pub use plan::Plan;
pub use selection::Selection;
pub use source::{Point, Source};
pub use write::{ExpiredKeys, Outcome};
