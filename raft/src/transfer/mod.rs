//! Builds or repairs a store from another store's data. This layer serves no client requests.
//!
//! * `loader`: bulk loading of an engine, for all that follow.
//! * `import`: a store made from another store's history. `archive`: a backup, read for a restore.
//!   [`format1`]: the conversion of the first release's data directories.
//! * `install`: a member's store, rebuilt from its peers. `repair`: corrupt files, rewritten in place.
//!   `digest`: the hash by which members are compared.
//! * `salvage`: a new store from the intact parts of a corrupt one.

mod archive;
mod digest;
pub mod format1;
mod import;
mod install;
mod loader;
mod repair;
mod salvage;

pub use archive::{Archive, Clocks, Recovered, RevisionAt, Survivors, partial_set};
pub(crate) use digest::digest;
pub use import::{Asker, Import, ImportTail, ImportedChange, LoggedRequest, Unstarted};
pub(crate) use install::{ImageSource, Piece, Want, fetch, give_up};
pub use install::{
    Rebuild, RebuildPort, cancel_rebuild, diverged_store, join, join_with_urls, mark_corrupt, renew_damaged,
    unfinished,
};
pub(crate) use repair::Repairer;
pub use salvage::{Salvage, Salvaged};
