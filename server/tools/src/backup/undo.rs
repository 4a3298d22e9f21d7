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
//! 2. `past` combines views into the keys to restore. `history` reads deletions and the times of revisions
//!    from a running cluster. `deletions` finds what an undo takes back, and `source` resolves any restore
//!    point to a past.
//! 3. `changes` buffers the planned writes, `comparison` decides on them according to `options`, and `order`
//!    sorts them.
//! 4. `checks` rejects Kubernetes namespaces that cannot be restored. With `outside`, it finds losses that
//!    the restore cannot undo. `encryption` finds retired encryption keys.
//! 5. `write` sends the transactions and handles leases. `controllers` restarts kube-controller-manager
//!    around them, and `verify` checks the result. `plan` runs the two phases.

mod changes;
mod checks;
mod comparison;
mod controllers;
mod deletions;
mod encryption;
mod history;
mod options;
mod order;
mod outside;
mod past;
mod plan;
mod selection;
mod source;
mod verify;
mod view;
mod write;

pub use options::{Controllers, Options};
pub(crate) use plan::Phase;
pub use plan::{ApplyError, Plan};
pub use selection::Selection;
pub use source::{Point, Source};
pub use write::{ExpiredKeys, Outcome};
