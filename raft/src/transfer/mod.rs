//! Builds or repairs a store from another store's data. This layer serves no client requests.
//!
//! * `loader` bulk loads an engine for the other modules.
//! * `import` builds a store from another store's history.
//! * `archive` reads a backup for a restore.
//! * `old_formats` reads the files of earlier releases, and converts the first one's data directories.
//! * `install` rebuilds a member's store from its peers.
//! * `repair` rewrites corrupt files in place.
//! * `digest` hashes the key history, so that members can be compared.
//! * `salvage` builds a new store from the intact parts of a corrupt one.

mod archive;
mod digest;
mod import;
mod install;
mod loader;
mod old_formats;
mod repair;
mod salvage;

pub(crate) use archive::stored_sets;
pub use archive::{
    Archive, Clocks, Deletion, LogLimit, RecoverOptions, Recovered, Recovery, RevisionAt, Survivors,
    partial_set,
};
pub(crate) use digest::digest;
pub use import::{Asker, FinishOptions, Import, ImportTail, ImportedChange, LoggedRequest, Unstarted};
pub(crate) use install::{ImageSource, Piece, Want, fetch, give_up, release_promises};
pub use install::{
    PeerSurvey, Rebuild, RebuildPort, StoppedMember, cancel_rebuild, diverged_store, has_complete_copy,
    mark_corrupt, unfinished,
};
pub use old_formats::format1;
pub(crate) use repair::Repairer;
pub use salvage::{Salvage, Salvaged};
