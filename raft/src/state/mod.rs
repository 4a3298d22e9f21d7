//! The replicated state, a pure function of the log. It knows no I/O, no clock and no raft.
//!
//! * `note`: the changes in a batch that are not keys. `order`: which batches are valid.
//! * `lease`, `auth`, `groups`, `sets`, `history`, `dictionaries`, `forks`: the parts of the state. `home`:
//!   all of them together.
//! * `expiry`: the leader's copy of the leases, which finds the expired ones. `cow_map`, `id_map`:
//!   copy-on-write maps.
//! * `apply`, `apply_note`, `apply_cut`: applying a log entry. `retire`: removing a raft group.
//! * `effects`, `attachments`, `change`: the resulting engine writes and watch events.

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
mod order;
mod retire;
mod sets;

pub(crate) use attachments::{attachment, attachment_key, attachments, holder};
pub(crate) use auth::Auth;
pub(crate) use change::{CHANGE_OVERHEAD, KeyChange, LargeChange, Previous, PutChange};
pub(crate) use dictionaries::{Dictionaries, DictionaryNote};
pub(crate) use effects::{BodyAt, Effects, Numbering, PartsEffect};
pub(crate) use expiry::ExpiringLeases;
pub use forks::is_fork_id;
pub(crate) use groups::{BEFORE, Cut, Latches, OpenLeases, Place, Placed, Ranges, meet, number};
pub(crate) use history::HistoryPoint;
pub(crate) use home::{GroupState, HomeState};
pub(crate) use lease::{Lease, Leases, TTL_SECONDS_MAX};
pub(crate) use note::Note;
pub(crate) use order::Order;
pub(crate) use sets::{Moved, Placement, SetNote, Sets, Slice, assign};
