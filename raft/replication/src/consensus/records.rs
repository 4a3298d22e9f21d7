//! Interprets the votes, entry kinds and voter configurations in a log without a running raft instance, as
//! during a rebuild. It also encodes vote records.

use std::collections::BTreeSet;

use bytes::Bytes;
use engine::batch::KIND_BATCH;
use engine::log::{GroupId, Kind, Record};
use openraft::EntryPayload;
use openraft::type_config::alias::VoteOf;
use serde::{Deserialize, Serialize};
use sorted::VecMap;

use super::formats;
use super::types::{StoredMembership, StoredState, TypeConfig, payload_of, position};
use crate::types::{Error, HOME, Result};

/// A group's voter configuration. Values are ordered by log position, so a newer configuration compares
/// greater.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Voters {
    /// Term and raft index of the membership entry.
    pub at: (u64, u64),
    /// The voter sets. A decision needs a majority of each. There are two during a change.
    pub configs: Vec<BTreeSet<u64>>,
}

impl Voters {
    pub(super) fn of(stored: &StoredMembership) -> Voters {
        let at = stored.log_id().as_ref().map_or((0, 0), position);
        Voters { at, configs: stored.membership().get_joint_config().clone() }
    }
}

impl StoredState {
    /// The voters of each group, as applied.
    pub fn voters(&self) -> VecMap<GroupId, Voters> {
        self.others.iter().chain([(&HOME, &self.membership)]).map(|(id, it)| (*id, Voters::of(it))).collect()
    }
}

/// The kind of a log entry.
pub enum EntryKind {
    Blank,
    Membership(Voters),
    Batch,
}

impl EntryKind {
    /// Classifies the entry `body` at the term and raft index `at`. `None` if it is not a raft entry: a bulk
    /// load stores plain values as entries of term 1.
    pub fn of(at: (u64, u64), body: &[u8]) -> Option<EntryKind> {
        if body.first() == Some(&KIND_BATCH) {
            return (at.0 != 1 || is_batch(body)).then_some(EntryKind::Batch);
        }
        match payload_of(Bytes::copy_from_slice(body), None, at.1).ok()? {
            EntryPayload::Membership(it) => {
                Some(EntryKind::Membership(Voters { at, configs: it.get_joint_config().clone() }))
            }
            _ => (body.len() == 1).then_some(EntryKind::Blank),
        }
    }
}

fn is_batch(body: &[u8]) -> bool {
    let Ok(mut batch) = engine::batch::Decoder::new(Bytes::copy_from_slice(body)) else { return false };
    let mut ops = Vec::new();
    std::iter::from_fn(|| batch.next_stored(&mut ops).transpose()).all(|item| item.is_ok())
}

/// The term of a vote from [`engine::log::Log::vote`].
pub fn vote_term(body: &[u8]) -> Option<u64> {
    formats::from_json::<VoteOf<TypeConfig>>(body).ok().map(|vote| vote.leader_id.term)
}

/// A vote for no member: it rejects every candidate of `term`, and follows that term's leader.
pub fn abstention(term: u64) -> Bytes {
    formats::to_json(&VoteOf::<TypeConfig>::new(term, 0)).into()
}

/// The log record for an encoded vote.
///
/// # Errors
/// [`Error::Storage`] if `body` is not a valid vote.
pub fn vote_record(group: GroupId, body: Bytes) -> Result<Record> {
    let term = vote_term(&body).ok_or_else(|| Error::Storage("invalid vote in the log".to_owned()))?;
    Ok(Record { group, kind: Kind::Vote, term, index: 0, body })
}
