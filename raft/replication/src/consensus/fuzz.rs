//! Lets the fuzz target in `raft::fuzz` decode raft requests from peers in the same way as
//! [`super::Group`].

use bytes::Bytes;
use engine::batch::KIND_BATCH;
use openraft::impls::Entry;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use openraft::type_config::alias::LogIdOf;
use openraft::{EntryPayload, Membership, Vote};

use super::types::{BatchBody, TypeConfig, log_id};
use super::wire;

/// Valid requests, each with its kind.
pub fn requests() -> Vec<(u8, Bytes)> {
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Membership(Membership::new_with_defaults(vec![[1, 2].into()], [3])),
        EntryPayload::Normal(BatchBody { body: vec![KIND_BATCH; 2100].into(), at: None }),
    ];
    // Its varint has nine bytes, so that overwriting them reaches the largest indexes.
    let previous = 1 << 62;
    let entry = |(index, payload)| Entry { log_id: log_id(7, index), payload };
    let append = AppendEntriesRequest {
        vote: Vote::new_committed(7, 1),
        prev_log_id: Some(log_id(6, previous)),
        leader_commit: Some(log_id(5, 40)),
        entries: (previous + 1..).zip(payloads).map(entry).collect(),
    };
    let vote = wire::encode(&VoteRequest::<TypeConfig>::new(Vote::new(8, 1), Some(log_id(7, 44))));
    let in_group = |message: Bytes| Bytes::from([&[0; 4], &message[..]].concat());
    vec![
        (wire::APPEND, wire::encode_append(0, append).expect("it is encoded").concat().into()),
        (wire::VOTE, in_group(vote)),
        (wire::GONE, in_group(wire::encode(&Some(log_id(7, 44))))),
    ]
}

/// Whether a request decodes. One to append that does can be encoded again, and then reads the same.
pub fn decodes(kind: u8, mut message: Bytes) -> bool {
    let Ok(group) = wire::group_of(&mut message) else { return false };
    match kind {
        wire::APPEND => wire::decode_append(message).is_ok_and(|request| {
            let encode = |request| wire::encode_append(group, request).expect("it is encoded").concat();
            let bytes = Bytes::from(encode(request));
            assert_eq!(encode(wire::decode_append(bytes.slice(4..)).expect("it is decoded")), bytes);
            true
        }),
        wire::VOTE | wire::PRE_VOTE => wire::decode::<VoteRequest<TypeConfig>>(&message).is_ok(),
        wire::TRANSFER_LEADER => wire::decode::<TransferLeaderRequest<TypeConfig>>(&message).is_ok(),
        wire::GONE => wire::decode::<Option<LogIdOf<TypeConfig>>>(&message).is_ok(),
        _ => false,
    }
}
