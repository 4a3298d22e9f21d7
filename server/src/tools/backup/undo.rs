//! Restores selected keys into a running cluster, from its own history or from backups. It also compares the
//! keys at two points in time from either source.
//!
//! A restore has two phases. [`Plan::read`] reads the whole selection and writes nothing; [`Plan::apply`]
//! needs no history, so a compaction cannot interrupt it. Restored values are written as new revisions; their
//! earlier history is not restored.
//!
//! READING ORDER
//! 1. `view` reads the keys at one revision of a cluster or a backup. `selection` defines the keys to
//!    restore.
//! 2. `history` finds deletions and the times of revisions in a running cluster. `source` resolves a restore
//!    point, such as a time, to a revision.
//! 3. `changes` buffers the planned writes, and `order` sorts them. `checks` rejects Kubernetes namespaces
//!    that cannot be restored, and finds losses that the restore cannot undo.
//! 4. `write` sends the transactions and handles leases. `plan` runs the two phases.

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
