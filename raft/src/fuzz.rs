//! The body of the fuzz target `peer` in `fuzz/`: hellos, frames and the messages in them. Not part of the crate's API.
//!
//! INPUT: `| flags u8 | chunk size u8 | the bytes of a connection |`. Bit 0 of `flags` keeps the checksums, which are otherwise
//! recomputed; bit 1 sends the bytes to the dialling end.

use bytes::Bytes;
use engine::log::GroupId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::auth::Caller;
use crate::error::{Error, Result};
use crate::eval::Ask;
use crate::install::{Piece, Want};
use crate::request::LeaseGrant;
use crate::{group, peer, wire};

/// Valid inputs.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let ask = Ask::By(Caller::Nobody, Box::new(Ask::LeaseGrant(LeaseGrant { id: 5, ttl_seconds: 60 })));
    let others = [
        (wire::ASK, wire::encode(&ask)),
        (wire::ASK_GROUP, wire::encode(&(1u32, Ask::Compact(9)))),
        (wire::IMAGE, wire::encode(&Want::Keys { revision: 9, after: Some("a".into()), deleted: false })),
    ];
    let pieces = [Ok(Piece::Entries(vec![(7, "entry".into())])), Err(Error::NoLeader), Ok(Piece::Held)];
    vec![
        [vec![0, 255], peer::fuzz::requests(&group::fuzz::requests())].concat(),
        [vec![0, 7], peer::fuzz::requests(&others)].concat(),
        [vec![2, 20], peer::fuzz::responses(&pieces.map(|piece| (0, wire::encode(&piece))))].concat(),
    ]
}

/// Whether `input` delivers messages and all of them decode.
///
/// # Panics
/// If a property does not hold.
#[must_use]
pub fn check(input: &[u8]) -> bool {
    let [flags, chunk, bytes @ ..] = input else { return false };
    let (mut bytes, chunk_bytes) = (bytes.to_vec(), usize::from(*chunk).pow(2));
    if flags & 1 == 0 {
        peer::fuzz::seal(&mut bytes);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.expect("it needs nothing of the system");
    let decoded: Vec<bool> = if flags & 2 == 0 {
        let requests = runtime.block_on(peer::fuzz::accept(&bytes, chunk_bytes));
        requests.into_iter().map(|(kind, body)| request_decodes(kind, body)).collect()
    } else {
        let responses = runtime.block_on(peer::fuzz::dial(&bytes, chunk_bytes));
        responses.iter().map(|body| round_trips::<Result<Piece>>(body)).collect()
    };
    !decoded.is_empty() && !decoded.contains(&false)
}

fn request_decodes(kind: u8, body: Bytes) -> bool {
    match kind {
        ..wire::FIRST_KIND => group::fuzz::decodes(kind, body),
        wire::ASK => round_trips::<Ask>(&body),
        wire::ASK_GROUP => round_trips::<(GroupId, Ask)>(&body),
        wire::IMAGE => round_trips::<Want>(&body),
        _ => false,
    }
}

/// Whether a message decodes. One that does can be encoded again, and then reads the same.
fn round_trips<T: Serialize + DeserializeOwned>(body: &[u8]) -> bool {
    let Some(bytes) = wire::decode::<T>(body).as_ref().map(wire::encode) else { return false };
    assert_eq!(wire::decode::<T>(&bytes).as_ref().map(wire::encode), Some(bytes));
    true
}

#[cfg(test)]
#[path = "../../fuzz/mutate.rs"]
mod mutate;

#[test]
fn mutated_peer_streams_are_read_or_rejected() {
    mutate::run(3000, &seeds(), check);
}
