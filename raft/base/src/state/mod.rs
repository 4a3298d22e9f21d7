//! Defines the replicated state, a pure function of the log. This layer uses no I/O, clock or raft code.
//!
//! * `home` defines the complete state. Its parts are in `lease`, `auth`, `groups`, `sets`, `history`,
//!   `dictionaries`, `forks` and `successor`.
//! * `note` defines notes: logged changes of state other than keys, such as leases and users.
//! * `order` decides whether a committed batch is valid.
//! * `apply` applies a home log entry. It uses `apply_note` for notes, and `apply_cut` for other groups' writes.
//! * `numbering` assigns revisions to those writes, for every reader of the log.
//! * `effects` and `change` define the resulting engine writes and watch events.
//! * `attachments` defines the index from leases to their keys. `expiry` finds expired leases on the leader.
//! * `retire` defines the stages of removing a raft group.
//! * `cow_map` and `id_map` are copy-on-write maps, which make the state cheap to clone.

mod apply;
mod apply_cut;
mod apply_note;
mod attachments;
mod auth;
mod change;
mod cow_map;
mod dictionaries;
mod effects;
mod expiry;
mod forks;
mod groups;
mod history;
mod home;
mod id_map;
mod lease;
mod note;
mod numbering;
mod order;
mod retire;
mod sets;
mod successor;

pub use attachments::{attachment, attachment_key, attachments, holder};
pub use auth::Auth;
pub use change::{CHANGE_OVERHEAD, KeyChange, LargeChange, Previous, PutChange, StoredChanges};
pub(crate) use dictionaries::Dictionaries;
pub use dictionaries::DictionaryNote;
pub use effects::{BodyAt, Effects, PartsEffect};
pub use expiry::ExpiringLeases;
pub use forks::is_fork_id;
pub use groups::{BEFORE, Cut, Latches, OpenLeases, Place, Placed, Ranges, is_single, meet, number};
pub use history::{HistoryPoint, HistoryStart};
pub(crate) use home::GroupState;
pub use home::HomeState;
pub use lease::{Lease, Leases, TTL_SECONDS_MAX};
pub use note::Note;
pub use numbering::{CutCursor, GroupItem, Numbering, next_group_item};
pub use order::Order;
pub use sets::{Moved, Placement, SetNote, Sets, Slice, assign};
pub use successor::{Policies, Predecessor, Source};
