//! Defines the wire and storage representations of openraft's types. They are defined here so that an
//! openraft upgrade cannot change a format.
//!
//! Peer messages encode them with postcard, where the order of fields and variants is the format. Votes in
//! the log, membership entries and the stored state encode them as JSON, where the names are. `crate::golden`
//! pins both.
//!
//! INVARIANT: a decoded term or index is at most [`NUMBER_MAX`], so incrementing it cannot overflow.

use std::collections::BTreeSet;
use std::io;

use openraft::raft as rpc;
use openraft::type_config::alias::{LogIdOf, VoteOf};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sorted::VecMap;

use super::types::{self};
use super::types::{CommittedLeaderId, TypeConfig};

/// The largest valid term or index; no real log reaches it.
const NUMBER_MAX: u64 = i64::MAX as u64;

/// An openraft type that is serialized through an equivalent type of this crate.
pub(super) trait Format: Sized {
    /// The equivalent type that is serialized instead.
    type Own: Serialize + DeserializeOwned;

    fn to_own(&self) -> Self::Own;

    /// Converts the decoded value to openraft's type.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] for a value that no member writes.
    fn from_own(own: Self::Own) -> io::Result<Self>;
}

pub(super) fn to_json(value: &impl Format) -> Vec<u8> {
    serde_json::to_vec(&value.to_own()).expect("plain data")
}

/// Decodes a value from JSON.
///
/// # Errors
/// If `bytes` are not valid output of [`to_json`].
pub(super) fn from_json<T: Format>(bytes: &[u8]) -> io::Result<T> {
    T::from_own(serde_json::from_slice(bytes)?)
}

/// Adapter functions for `#[serde(with)]`, which serialize a field through its [`Format`].
pub(super) mod field {
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    use super::Format;

    pub(in crate::consensus) fn serialize<T: Format, S: Serializer>(
        value: &T,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        value.to_own().serialize(to)
    }

    pub(in crate::consensus) fn deserialize<'de, T: Format, D: Deserializer<'de>>(
        from: D,
    ) -> Result<T, D::Error> {
        T::from_own(T::Own::deserialize(from)?).map_err(serde::de::Error::custom)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Vote {
    leader_id: LeaderId,
    committed: bool,
}

#[derive(Serialize, Deserialize)]
struct LeaderId {
    term: u64,
    /// The candidate's member ID. Always present.
    voted_for: Option<u64>,
}

impl Format for VoteOf<TypeConfig> {
    type Own = Vote;

    fn to_own(&self) -> Vote {
        let leader_id = LeaderId { term: self.leader_id.term, voted_for: Some(self.leader_id.voted_for) };
        Vote { leader_id, committed: self.committed }
    }

    fn from_own(Vote { leader_id, committed }: Vote) -> io::Result<Self> {
        let term = in_range("term", leader_id.term)?;
        let member = leader_id.voted_for.ok_or_else(|| invalid("vote names no member".to_owned()))?;
        Ok(if committed { Self::new_committed(term, member) } else { Self::new(term, member) })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct LogId {
    /// The entry's term, under openraft's field name.
    leader_id: u64,
    /// openraft's index, which counts from 0: one less than the raft index in our log.
    index: u64,
}

impl Format for LogIdOf<TypeConfig> {
    type Own = LogId;

    fn to_own(&self) -> LogId {
        LogId { leader_id: self.committed_leader_id().term, index: self.index() }
    }

    fn from_own(LogId { leader_id, index }: LogId) -> io::Result<Self> {
        Ok(Self::new(CommittedLeaderId::new(in_range("term", leader_id)?), in_range("index", index)?))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Membership {
    /// Sets of voters; a decision needs a majority of each.
    configs: Vec<BTreeSet<u64>>,
    /// Voters and learners.
    nodes: VecMap<u64, Node>,
}

#[derive(Serialize, Deserialize)]
struct Node {}

impl Format for openraft::Membership<u64, openraft::EmptyNode> {
    type Own = Membership;

    fn to_own(&self) -> Membership {
        let nodes = self.nodes().map(|(member, _)| (*member, Node {})).collect();
        Membership { configs: self.get_joint_config().clone(), nodes }
    }

    fn from_own(Membership { configs, nodes }: Membership) -> io::Result<Self> {
        Ok(Self::new_with_defaults(configs, nodes.into_keys()))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredMembership {
    log_id: Option<LogId>,
    membership: Membership,
}

impl Format for types::StoredMembership {
    type Own = StoredMembership;

    fn to_own(&self) -> StoredMembership {
        StoredMembership { log_id: self.log_id().to_own(), membership: self.membership().to_own() }
    }

    fn from_own(StoredMembership { log_id, membership }: StoredMembership) -> io::Result<Self> {
        Ok(Self::new(Format::from_own(log_id)?, Format::from_own(membership)?))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct VoteRequest {
    vote: Vote,
    last_log_id: Option<LogId>,
    leadership_transfer: bool,
}

impl Format for rpc::VoteRequest<TypeConfig> {
    type Own = VoteRequest;

    fn to_own(&self) -> VoteRequest {
        // No `..`: a field that openraft adds must not be dropped unnoticed.
        let Self { vote, last_log_id, leadership_transfer_from } = self;
        VoteRequest {
            vote: vote.to_own(),
            last_log_id: last_log_id.to_own(),
            leadership_transfer: leadership_transfer_from.is_some(),
        }
    }

    fn from_own(VoteRequest { vote, last_log_id, leadership_transfer }: VoteRequest) -> io::Result<Self> {
        let vote = Format::from_own(vote)?;
        Ok(Self {
            vote,
            last_log_id: Format::from_own(last_log_id)?,
            // The message does not name the leader that transfers. The receiver substitutes its own leader.
            leadership_transfer_from: leadership_transfer.then_some(vote),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct VoteResponse {
    vote: Vote,
    vote_granted: bool,
    last_log_id: Option<LogId>,
}

impl Format for rpc::VoteResponse<TypeConfig> {
    type Own = VoteResponse;

    fn to_own(&self) -> VoteResponse {
        let Self { vote, vote_granted, last_log_id } = self;
        VoteResponse { vote: vote.to_own(), vote_granted: *vote_granted, last_log_id: last_log_id.to_own() }
    }

    fn from_own(VoteResponse { vote, vote_granted, last_log_id }: VoteResponse) -> io::Result<Self> {
        Ok(Self { vote: Format::from_own(vote)?, vote_granted, last_log_id: Format::from_own(last_log_id)? })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum AppendError {
    Conflict(LogId),
    HigherVote(Vote),
}

impl Format for rpc::StreamAppendError<TypeConfig> {
    type Own = AppendError;

    fn to_own(&self) -> AppendError {
        match self {
            Self::Conflict(id) => AppendError::Conflict(id.to_own()),
            Self::HigherVote(vote) => AppendError::HigherVote(vote.to_own()),
        }
    }

    fn from_own(own: AppendError) -> io::Result<Self> {
        match own {
            AppendError::Conflict(id) => Format::from_own(id).map(Self::Conflict),
            AppendError::HigherVote(vote) => Format::from_own(vote).map(Self::HigherVote),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct TransferRequest {
    from_leader: Vote,
    to_node_id: u64,
    last_log_id: Option<LogId>,
}

impl Format for rpc::TransferLeaderRequest<TypeConfig> {
    type Own = TransferRequest;

    fn to_own(&self) -> TransferRequest {
        TransferRequest {
            from_leader: self.from_leader().to_own(),
            to_node_id: *self.to_node_id(),
            last_log_id: self.last_log_id().map(Format::to_own),
        }
    }

    fn from_own(
        TransferRequest { from_leader, to_node_id, last_log_id }: TransferRequest,
    ) -> io::Result<Self> {
        Ok(Self::new(Format::from_own(from_leader)?, to_node_id, Format::from_own(last_log_id)?))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum TransferError {
    VoteChanged { expected: Vote, actual: Vote },
    LogNotFlushed { expected: Option<LogId>, actual: Option<LogId> },
}

impl Format for rpc::TransferLeaderError<TypeConfig> {
    type Own = TransferError;

    fn to_own(&self) -> TransferError {
        match self {
            Self::VoteChanged { expected, actual } => {
                TransferError::VoteChanged { expected: expected.to_own(), actual: actual.to_own() }
            }
            Self::LogNotFlushed { expected, actual } => {
                TransferError::LogNotFlushed { expected: expected.to_own(), actual: actual.to_own() }
            }
        }
    }

    fn from_own(own: TransferError) -> io::Result<Self> {
        Ok(match own {
            TransferError::VoteChanged { expected, actual } => {
                Self::VoteChanged { expected: Format::from_own(expected)?, actual: Format::from_own(actual)? }
            }
            TransferError::LogNotFlushed { expected, actual } => Self::LogNotFlushed {
                expected: Format::from_own(expected)?,
                actual: Format::from_own(actual)?,
            },
        })
    }
}

impl Format for () {
    type Own = ();

    fn to_own(&self) {}

    fn from_own((): ()) -> io::Result<()> {
        Ok(())
    }
}

impl<T: Format> Format for Option<T> {
    type Own = Option<T::Own>;

    fn to_own(&self) -> Self::Own {
        self.as_ref().map(T::to_own)
    }

    fn from_own(own: Self::Own) -> io::Result<Self> {
        own.map(T::from_own).transpose()
    }
}

impl<T: Format, E: Format> Format for Result<T, E> {
    type Own = Result<T::Own, E::Own>;

    fn to_own(&self) -> Self::Own {
        self.as_ref().map(T::to_own).map_err(E::to_own)
    }

    fn from_own(own: Self::Own) -> io::Result<Self> {
        match own {
            Ok(value) => T::from_own(value).map(Ok),
            Err(error) => E::from_own(error).map(Err),
        }
    }
}

impl<T: Format> Format for VecMap<u32, T> {
    type Own = VecMap<u32, T::Own>;

    fn to_own(&self) -> Self::Own {
        self.iter().map(|(key, value)| (*key, value.to_own())).collect()
    }

    fn from_own(own: Self::Own) -> io::Result<Self> {
        own.into_iter().map(|(key, value)| Ok((key, T::from_own(value)?))).collect()
    }
}

fn in_range(what: &str, number: u64) -> io::Result<u64> {
    if number <= NUMBER_MAX {
        Ok(number)
    } else {
        Err(invalid(format!("raft {what} out of range: {number}")))
    }
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
