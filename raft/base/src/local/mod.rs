//! A member's local, unreplicated state: its configuration, and the metadata files that it keeps beside the
//! engine's.
//!
//! * `config` defines the store's settings. `identity` holds the member's and the cluster's IDs.
//! * `founding` computes the replica sets of a new cluster.
//! * `versions` tracks the format versions of this member, its cluster and its peers.
//! * `met` records the store ID (the ID of the data directory) that each peer had on first contact.
//! * `keeping` records the members that rely on this member's store.
//! * `lineage` records the cluster that this member left after a lost quorum.
//! * `commit_file` records the last known commit position.
//! * `serials` records the checkpoints that backups have copied.
//! * `member_files` verifies and repairs the metadata files. Most of them have the checksummed format of
//!   [`sealed_json`].
//! * `files` recognizes the store's files by name.

mod commit_file;
mod config;
mod files;
mod founding;
pub mod identity;
mod keeping;
mod lineage;
mod member_files;
mod met;
pub mod sealed_json;
mod serials;
mod versions;

pub use commit_file::{CommitFile, FILE as COMMIT_FILE};
pub use config::{MemberRules, StoreConfig};
pub use files::{COPY_SUFFIX, DIVERGED_SUFFIX, STAGED_SUFFIX, is_store_file};
pub use founding::set_disagreement;
pub use identity::{Division, Identity, Origin, has_same_flags};
pub use keeping::Keeping;
pub use lineage::{Lineage, record_force_flag, was_recovered_from};
pub use member_files::{MemberFiles, check_member_files};
pub use met::Met;
pub use versions::{Announcement, Versions};
