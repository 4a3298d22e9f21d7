//! openraft's type parameters, and how entries and the caller's state look on disk.
//!
//! LAYOUT of the body of a log record of kind entry, by its first byte:
//! ```text
//! | 0 |                a new leader's blank entry
//! | 1 | JSON |         a membership
//! | 2 | ... |          a batch (engine::batch)
//! ```
//! The state that the engine keeps at each flush is JSON: `{"home": ..., "membership": ...}`, and `"others"` if there are
//! other groups: their memberships.

use bytes::Bytes;
use engine::batch::KIND_BATCH;
use engine::log::{GroupId, Kind, Record};
use openraft::impls::Entry;
use openraft::type_config::alias::{CommittedLeaderIdOf, EntryOf, LogIdOf, PayloadOf, StoredMembershipOf};
use openraft::{EmptyNode, EntryPayload, Membership};
use openraft_rt::deterministic_rng::DeterministicRng;
use serde::{Deserialize, Serialize};
use sorted::VecMap;

use super::formats;
use super::runtime::ShardRuntime;
use crate::state::{BodyAt, HomeState};
use crate::types::{Error, HOME, Result, check_readable};

const KIND_BLANK: u8 = 0;
const KIND_MEMBERSHIP: u8 = 1;

pub(super) type CommittedLeaderId = CommittedLeaderIdOf<TypeConfig>;
pub(crate) type StoredMembership = StoredMembershipOf<TypeConfig>;

openraft::declare_raft_types!(
    /// openraft's type configuration, shared by all groups.
    pub TypeConfig:
        D = BatchBody,
        R = (),
        NodeId = u64,
        Node = EmptyNode,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = DeterministicRng<ShardRuntime>,
);

/// An encoded batch: the payload of a raft entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchBody {
    pub body: Bytes,
    /// The location of the body in this member's log, once it was read from there.
    #[serde(skip)]
    pub at: Option<BodyAt>,
}

impl std::fmt::Display for BatchBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "batch of {} bytes", self.body.len())
    }
}

/// openraft's log ID for the entry at `index` in our log. openraft counts from 0; we count from 1, as etcd does, so
/// that 0 means "none".
pub(super) fn log_id(term: u64, index: u64) -> LogIdOf<TypeConfig> {
    assert!(index > 0, "no entry has index 0");
    LogIdOf::<TypeConfig>::new(CommittedLeaderId::new(term), index - 1)
}

/// Term and index in our log of the entry with openraft's `id`.
pub(super) fn position(id: &LogIdOf<TypeConfig>) -> (u64, u64) {
    (id.committed_leader_id().term, id.index() + 1)
}

/// Encodes a membership entry with `voters` at the given term and index. Returns its body, and the membership for the
/// state machine.
///
/// # Errors
/// [`Error::Storage`] if it cannot be encoded.
pub fn founding(voters: &[u64], (term, index): (u64, u64)) -> Result<(Bytes, StoredMembership)> {
    let members = Membership::new_with_defaults(vec![voters.iter().copied().collect()], []);
    let entry = Entry { log_id: log_id(term, index), payload: EntryPayload::Membership(members.clone()) };
    let record = record_of(HOME, entry).map_err(|error| Error::Storage(error.to_string()))?;
    Ok((record.body, StoredMembership::new(Some(log_id(term, index)), members)))
}

/// Converts an openraft entry of `group` to a log record, to store or send it. Fails for a [`placeholder`].
pub(super) fn record_of(group: GroupId, entry: EntryOf<TypeConfig>) -> std::io::Result<Record> {
    let (term, index) = position(&entry.log_id);
    let body = match entry.payload {
        EntryPayload::Blank => Bytes::from_static(&[KIND_BLANK]),
        EntryPayload::Normal(command) if command.body.is_empty() => {
            return Err(std::io::Error::other(format!("entry {index} of group {group} could not be read")));
        }
        EntryPayload::Normal(command) => command.body,
        EntryPayload::Membership(membership) => {
            Bytes::from([vec![KIND_MEMBERSHIP], formats::to_json(&membership)].concat())
        }
    };
    Ok(Record { group, kind: Kind::Entry, term, index, body })
}

/// Converts a stored log entry to an openraft entry.
pub(super) fn entry_of(stored: engine::log::Entry) -> std::io::Result<EntryOf<TypeConfig>> {
    let at = BodyAt::of(&stored);
    let payload = payload_of(stored.body, Some(at), stored.index)?;
    Ok(Entry { log_id: log_id(stored.term, stored.index), payload })
}

/// Stands for the entry at raft index `index`. Its body is not valid, so it is never stored, sent or applied.
pub(super) fn placeholder(term: u64, index: u64) -> EntryOf<TypeConfig> {
    Entry {
        log_id: log_id(term, index),
        payload: EntryPayload::Normal(BatchBody { body: Bytes::new(), at: None }),
    }
}

/// Decodes the body of the entry at `index`; `at` is its location in this member's log.
pub(super) fn payload_of(
    body: Bytes,
    at: Option<BodyAt>,
    index: u64,
) -> std::io::Result<PayloadOf<TypeConfig>> {
    Ok(match body.first() {
        Some(&KIND_BLANK) => EntryPayload::Blank,
        Some(&KIND_MEMBERSHIP) => EntryPayload::Membership(formats::from_json(&body[1..])?),
        Some(&KIND_BATCH) => EntryPayload::Normal(BatchBody { body, at }),
        kind => {
            let reason = format!("entry {index} is of unknown kind {kind:?}");
            return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, reason));
        }
    })
}

/// The replicated state that the engine stores at each flush.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct StoredState {
    pub home: HomeState,
    #[serde(with = "formats::field")]
    pub membership: StoredMembership,
    /// The memberships of the other groups, as of their last entries with revisions.
    #[serde(default, skip_serializing_if = "VecMap::is_empty", with = "formats::field")]
    pub others: VecMap<GroupId, StoredMembership>,
}

impl StoredState {
    /// Decodes the output of [`StoredState::encode`]; `None` means a new store.
    // Inline, so that the large decoder is generated in the calling crate, and not optimized with this one.
    #[inline]
    pub fn open(state: Option<&[u8]>) -> Result<StoredState> {
        let Some(bytes) = state else { return Ok(StoredState::default()) };
        let state = serde_json::from_slice::<StoredState>(bytes);
        // The state of a later release may not decode as a whole.
        let version = match &state {
            Ok(state) => Some(state.home.cluster_version.number().into()),
            Err(_) => serde_json::from_slice::<serde_json::Value>(bytes)
                .ok()
                .and_then(|state| state.pointer("/home/cluster_version")?.as_u64()),
        };
        if let Some(version) = version {
            check_readable(version, "the stored state")?;
        }
        state.map_err(|error| Error::Storage(format!("the stored state: {error}")))
    }

    pub fn encode(&self) -> Bytes {
        Bytes::from(serde_json::to_vec(self).expect("plain data"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_of_a_later_release_is_rejected_for_its_version() {
        let mut whole = serde_json::to_value(StoredState::default()).unwrap();
        whole["home"]["cluster_version"] = 99.into();
        for state in [whole, serde_json::json!({"home": {"cluster_version": 99}})] {
            let error = StoredState::open(Some(state.to_string().as_bytes())).unwrap_err();
            assert!(error.to_string().starts_with("the stored state has format version 99"), "{error}");
        }
    }
}
