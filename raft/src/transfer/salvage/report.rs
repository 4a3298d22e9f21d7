//! Defines the result of a salvage: how much it recovered, and every loss.

use std::ops::RangeInclusive;

use bytes::Bytes;
use engine::KeyRange;
use engine::log::GroupId;

use crate::types::sets::SetId;

/// The data that a salvage recovered, and its losses.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Salvaged {
    /// The revision of the new store, before a bump by its first leader.
    pub revision: i64,
    /// Number of keys in the new store.
    pub keys: u64,
    /// Number of leases in the new store.
    pub leases: usize,
    /// Number of users in the new store.
    pub users: usize,
    /// Number of roles in the new store.
    pub roles: usize,
    /// Whether authentication is enabled in the new store.
    pub is_auth_enabled: bool,
    /// Whether changes of users, roles and leases may be missing.
    pub is_state_incomplete: bool,
    /// Whether the flushed state of users, roles and leases is lost, so that all of them may be missing.
    pub is_state_lost: bool,
    /// Keys that are left out because their newest value is lost.
    pub lost_values: Vec<Bytes>,
    /// Keys in the new store of which a later change or deletion may be lost.
    pub possibly_stale: Vec<Bytes>,
    /// Key ranges in which keys may be missing, each with the name of its corrupt table. The name is `None`
    /// if the list of tables is lost.
    pub lost_index: Vec<(Option<String>, KeyRange)>,
    /// Raft indexes of lost entries that no table covers.
    pub lost_entries: Vec<(GroupId, RangeInclusive<u64>)>,
    /// Whether the log may have had further entries.
    pub is_log_end_unknown: bool,
    /// Leases that hold keys, but whose grant is lost. They get [`Salvaged::LOST_LEASE_SECONDS`].
    pub lost_leases: Vec<i64>,
    /// The member's replica set, if the cluster had several.
    pub set: Option<SetId>,
    /// The ranges of the other sets.
    pub other_sets: Vec<KeyRange>,
}

impl Salvaged {
    /// The time to live of a lease whose grant is lost.
    pub const LOST_LEASE_SECONDS: i64 = 3600;

    /// Whether the new store has the newest version of all the member's keys, and no other set had any.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        !self.is_state_incomplete
            && !self.is_log_end_unknown
            && self.lost_values.is_empty()
            && self.possibly_stale.is_empty()
            && self.lost_index.is_empty()
            && self.lost_entries.is_empty()
            && self.lost_leases.is_empty()
            && self.other_sets.is_empty()
    }
}
