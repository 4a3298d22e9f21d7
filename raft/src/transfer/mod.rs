//! Stores that are built or repaired from another one. It serves no client request.
//!
//! * `loader`: bulk loading of an engine, for all that follow.
//! * `import`: a store made from another store's history. `archive`: a backup, read for a restore. [`format1`]: the conversion of the
//!   first release's data directories.
//! * `install`: a member's store, copied from a peer. `repair`: corrupt entries and values, fetched from peers. `digest`: the hash by
//!   which members are compared.

mod archive;
mod digest;
pub mod format1;
mod import;
mod install;
mod loader;
mod repair;

pub use archive::{Archive, Clocks, Recovered, RevisionAt, Survivors, partial_set};
pub(crate) use digest::digest;
pub use import::{Asker, Import, ImportTail, ImportedChange, LoggedRequest, Unstarted};
pub(crate) use install::{ImageSource, Piece, Want, fetch, give_up, give_up_keeping, renew};
pub use install::{join, join_with_urls, renew_damaged, unfinished};
pub(crate) use repair::Repairer;
