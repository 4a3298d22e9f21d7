//! Raft's messages and records for [`crate::golden`]. Each passes through openraft's type, as it does in a
//! running member.

use bytes::Bytes;
use openraft::impls::Entry;
use openraft::raft::{
    AppendEntriesRequest, StreamAppendError, StreamAppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{LogIdOf, VoteOf};
use serde::{Deserialize, Serialize};

use super::formats::{Format, LogId, Vote, from_json, to_json};
use super::types::{TypeConfig, log_id, payload_of, position, record_of};
use super::wire;
use crate::golden::Codec;

/// The codecs of raft's messages and records. Requests other than APPEND are listed without the group number
/// that precedes them.
pub(crate) fn codecs() -> Vec<Codec> {
    vec![
        Codec::new::<Append>("APPEND", encode_append, decode_append),
        message::<StreamAppendResult<TypeConfig>>("APPEND.response"),
        Codec::new::<<StreamAppendResult<TypeConfig> as Format>::Own>(
            "APPEND.response.idle",
            |own| wire::encode_append_response(&valid(own), true).into(),
            |bytes| {
                let (result, is_idle) = wire::decode_append_response(bytes).ok()?;
                is_idle.then(|| result.to_own())
            },
        ),
        message::<StreamAppendError<TypeConfig>>("AppendError"),
        message::<VoteRequest<TypeConfig>>("VOTE"),
        message::<VoteResponse<TypeConfig>>("VOTE.response"),
        message::<VoteRequest<TypeConfig>>("PRE_VOTE"),
        message::<VoteResponse<TypeConfig>>("PRE_VOTE.response"),
        message::<TransferLeaderRequest<TypeConfig>>("TRANSFER_LEADER"),
        message::<TransferLeaderResponse<TypeConfig>>("TRANSFER_LEADER.response"),
        message::<TransferLeaderError<TypeConfig>>("TransferError"),
        message::<Option<LogIdOf<TypeConfig>>>("GONE"),
        message::<Option<VoteOf<TypeConfig>>>("GONE.response"),
        Codec::new::<Vote>(
            "VoteRecord",
            |vote| to_json(&valid::<VoteOf<TypeConfig>>(vote)),
            |bytes| from_json::<VoteOf<TypeConfig>>(bytes).ok().map(|vote| vote.to_own()),
        ),
    ]
}

fn message<T: Format<Own: 'static>>(name: &'static str) -> Codec {
    Codec::new::<T::Own>(
        name,
        |own| wire::encode(&valid::<T>(own)).into(),
        |bytes| wire::decode::<T>(bytes).ok().map(|message| message.to_own()),
    )
}

fn valid<T: Format>(own: T::Own) -> T {
    T::from_own(own).expect("a valid value")
}

#[derive(Serialize, Deserialize)]
struct Append {
    group: u32,
    vote: Vote,
    previous: Option<LogId>,
    committed: Option<LogId>,
    /// The term and body of each entry.
    entries: Vec<(u64, Bytes)>,
}

fn encode_append(Append { group, vote, previous, committed, entries }: Append) -> Vec<u8> {
    let prev_log_id: Option<LogIdOf<TypeConfig>> = valid(previous);
    let first = prev_log_id.map_or(0, |id| position(&id).1) + 1;
    let entry = |((term, body), index)| Entry {
        log_id: log_id(term, index),
        payload: payload_of(body, None, index).expect("a valid entry"),
    };
    let entries = entries.into_iter().zip(first..).map(entry).collect();
    let request =
        AppendEntriesRequest { vote: valid(vote), prev_log_id, leader_commit: valid(committed), entries };
    wire::encode_append(group, request).expect("it is encoded").concat()
}

fn decode_append(bytes: &[u8]) -> Option<Append> {
    let mut message = Bytes::copy_from_slice(bytes);
    let group = wire::group_of(&mut message).ok()?;
    let request = wire::decode_append(message).ok()?;
    let entry = |entry| record_of(group, entry).ok().map(|record| (record.term, record.body));
    Some(Append {
        group,
        vote: request.vote.to_own(),
        previous: request.prev_log_id.to_own(),
        committed: request.leader_commit.to_own(),
        entries: request.entries.into_iter().map(entry).collect::<Option<_>>()?,
    })
}
