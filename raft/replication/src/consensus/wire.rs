//! Defines the wire format of raft messages.
//!
//! Each message begins with its group ID, a little-endian u32. Votes and other small messages use postcard.
//! An append request is a header followed by the entry bodies exactly as the log stores them, so an entry is
//! encoded only once:
//! ```text
//! | group u32 | head len u32 | head | body | body | ...
//! ```
//! A follower that is idle (see `notices`) ends its response with one more byte, 1.

use std::io;

use bytes::{Buf, Bytes};
use engine::log::GroupId;
use openraft::impls::Entry;
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use openraft::type_config::alias::LogIdOf;

use super::formats::Format;
use super::formats::{self};
use super::types::{TypeConfig, log_id, payload_of, position, record_of};
use crate::types::codec;

/// The message kind of an append request. Only requests carry a kind; responses do not.
pub(super) const APPEND: u8 = 1;
pub(super) const VOTE: u8 = 2;
pub(super) const PRE_VOTE: u8 = 3;
pub(super) const TRANSFER_LEADER: u8 = 4;
/// Notifies a follower that the log is purged up to the given committed entry. A follower that has the entry
/// responds with its vote; any other responds without one, and installs a snapshot.
pub(super) const GONE: u8 = 5;

/// An append request, without the bodies of its entries.
#[derive(serde::Serialize, serde::Deserialize)]
struct AppendHead {
    vote: formats::Vote,
    previous: Option<formats::LogId>,
    committed: Option<formats::LogId>,
    /// Term and length of each entry; the first follows `previous`.
    entries: Vec<(u64, u32)>,
}

/// Index in our log of the entry after `previous`.
fn index_after(previous: Option<&LogIdOf<TypeConfig>>) -> u64 {
    previous.map_or(0, |id| position(id).1) + 1
}

/// Removes the group ID from the front of `message`, and returns it.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if the message is too short.
pub(crate) fn group_of(message: &mut Bytes) -> io::Result<GroupId> {
    message.try_get_u32_le().map_err(|_| invalid("message has no group id"))
}

pub(super) fn encode_append(
    group: GroupId,
    request: AppendEntriesRequest<TypeConfig>,
) -> io::Result<Vec<Bytes>> {
    let AppendEntriesRequest { vote, prev_log_id: previous, leader_commit: committed, entries } = request;
    let records = entries.into_iter().map(|entry| record_of(group, entry)).collect::<io::Result<Vec<_>>>()?;
    let first = index_after(previous.as_ref());
    let follow = records.iter().zip(first..).all(|(record, index)| record.index == index);
    assert!(follow, "entries to append do not follow entry {}", first - 1);
    let len = |record: &engine::log::Record| u32::try_from(record.body.len()).expect("a body fits a segment");
    let entries = records.iter().map(|record| (record.term, len(record))).collect();
    let (vote, previous, committed) = (vote.to_own(), previous.to_own(), committed.to_own());
    let head = codec::encode(&AppendHead { vote, previous, committed, entries });
    let head_len = u32::try_from(head.len()).expect("a head is small");
    let mut pieces = Vec::with_capacity(2 + records.len());
    pieces.push(Bytes::copy_from_slice(&[group.to_le_bytes(), head_len.to_le_bytes()].concat()));
    pieces.push(head);
    pieces.extend(records.into_iter().map(|record| record.body));
    Ok(pieces)
}

/// Decodes an append request, after its group ID.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if it is not valid output of [`encode_append`].
pub(super) fn decode_append(mut message: Bytes) -> io::Result<AppendEntriesRequest<TypeConfig>> {
    let ends_early = || invalid("truncated append request");
    let head_len = message.try_get_u32_le().map_err(|_| ends_early())? as usize;
    if head_len > message.len() {
        return Err(ends_early());
    }
    let head = codec::decode(&message.split_to(head_len)).ok_or_else(malformed)?;
    let AppendHead { vote, previous, committed, entries: places } = head;
    let previous: Option<LogIdOf<TypeConfig>> = Format::from_own(previous)?;
    let (vote, committed) = (Format::from_own(vote)?, Format::from_own(committed)?);
    // Each entry has at least one byte.
    if places.len() > message.len() {
        return Err(ends_early());
    }
    let mut entries = Vec::with_capacity(places.len());
    for ((term, len), index) in places.into_iter().zip(index_after(previous.as_ref())..) {
        if len as usize > message.len() {
            return Err(ends_early());
        }
        let payload = payload_of(message.split_to(len as usize), None, index)?;
        entries.push(Entry { log_id: log_id(term, index), payload });
    }
    if !message.is_empty() {
        return Err(invalid("trailing bytes after append request"));
    }
    Ok(AppendEntriesRequest { vote, prev_log_id: previous, leader_commit: committed, entries })
}

pub(super) fn encode_append_response(result: &StreamAppendResult<TypeConfig>, is_idle: bool) -> Bytes {
    if is_idle { codec::encode(&(result.to_own(), true)) } else { encode(result) }
}

/// Decodes an append response into its result and whether the follower is idle.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`].
pub(super) fn decode_append_response(message: &[u8]) -> io::Result<(StreamAppendResult<TypeConfig>, bool)> {
    match codec::decode(message) {
        Some((result, is_idle)) => Ok((Format::from_own(result)?, is_idle)),
        None => Ok((decode(message)?, false)),
    }
}

pub(super) fn encode(message: &impl Format) -> Bytes {
    codec::encode(&message.to_own())
}

/// Decodes a raft message.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`].
pub(super) fn decode<T: Format>(message: &[u8]) -> io::Result<T> {
    T::from_own(codec::decode(message).ok_or_else(malformed)?)
}

fn malformed() -> io::Error {
    invalid("malformed message")
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use openraft::raft::VoteRequest;
    use openraft::{EntryPayload, Membership, Vote};
    use proptest::prelude::*;

    use super::super::types::BatchBody;
    use super::*;

    fn request() -> AppendEntriesRequest<TypeConfig> {
        let membership = Membership::new_with_defaults(vec![[1, 2, 3].into()], []);
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Membership(membership),
            EntryPayload::Normal(BatchBody { body: Bytes::from(vec![2; 5_000]), at: None }),
        ];
        AppendEntriesRequest {
            vote: Vote::new_committed(7, 2),
            prev_log_id: Some(log_id(6, 41)),
            leader_commit: Some(log_id(5, 40)),
            entries: (42..)
                .zip(payloads)
                .map(|(index, payload)| Entry { log_id: log_id(7, index), payload })
                .collect(),
        }
    }

    #[test]
    fn a_request_to_append_reads_back_as_it_was_written() {
        let mut bytes = Bytes::from(encode_append(3, request()).expect("it is encoded").concat());
        assert_eq!(group_of(&mut bytes).ok(), Some(3));
        let read = decode_append(bytes.clone()).expect("it is decoded");
        assert_eq!(format!("{read:?}"), format!("{:?}", request()));
        for cut in 0..bytes.len() {
            assert!(decode_append(Bytes::copy_from_slice(&bytes[..cut])).is_err(), "cut at {cut}");
        }
        assert!(decode_append(Bytes::from([&bytes[..], b"x"].concat())).is_err(), "a byte too many");
    }

    #[test]
    fn an_index_that_would_overflow_is_rejected() {
        for index in [u64::MAX - 2, u64::MAX - 1, u64::MAX] {
            let id = Some(LogIdOf::<TypeConfig>::new(*log_id(6, 1).committed_leader_id(), index));
            for (previous, committed) in [(id, None), (None, id)] {
                let head = codec::encode(&AppendHead {
                    vote: request().vote.to_own(),
                    previous: previous.to_own(),
                    committed: committed.to_own(),
                    entries: vec![(7, 1); 2],
                });
                let len = u32::try_from(head.len()).expect("a head is small").to_le_bytes();
                let error =
                    decode_append([&len[..], &head, &[0, 0]].concat().into()).expect_err("out of range");
                assert!(error.to_string().contains("index out of range"), "{index}: {error}");
            }
        }
    }

    #[test]
    fn other_messages_with_a_number_that_would_overflow_are_rejected() {
        let id = Some(LogIdOf::<TypeConfig>::new(*log_id(6, 1).committed_leader_id(), u64::MAX));
        let vote = |term, last| {
            let request = VoteRequest::<TypeConfig>::new(Vote::new(term, 1), last);
            decode::<VoteRequest<TypeConfig>>(&encode(&request)).err()
        };
        let appended: StreamAppendResult<TypeConfig> = Ok(id);
        for (error, want, why) in [
            (decode::<Option<LogIdOf<TypeConfig>>>(&encode(&id)).err(), "index out of range", "GONE"),
            (vote(7, id), "index out of range", "a candidate's last entry"),
            (vote(u64::MAX, None), "term out of range", "a candidate's term"),
            (
                decode::<StreamAppendResult<TypeConfig>>(&encode(&appended)).err(),
                "index out of range",
                "a response",
            ),
        ] {
            assert!(error.expect(why).to_string().contains(want), "{why}");
        }
    }

    #[test]
    fn answers_read_back() {
        let higher = Err(openraft::raft::StreamAppendError::HigherVote(Vote::new(9, 3)));
        for answer in [Ok(None), Ok(Some(log_id(7, 44))), higher] {
            let read: StreamAppendResult<TypeConfig> = decode(&encode(&answer)).expect("an answer");
            assert_eq!(read, answer);
            for is_idle in [false, true] {
                let bytes = encode_append_response(&answer, is_idle);
                assert_eq!(decode_append_response(&bytes).expect("a response"), (answer.clone(), is_idle));
            }
        }
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn any_bytes_are_refused_or_read_without_panic(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            let _ = decode_append(Bytes::from(bytes));
        }
    }
}
