//! Implements the fuzz target `peer` in `simtest/fuzz/`, which decodes arbitrary bytes as a peer connection: its
//! handshake, its frames and the messages in them. This module is not part of the crate's API.
//!
//! INPUT: `| flags u8 | chunk size u8 | the bytes of a connection |`. Bit 0 of `flags` keeps the checksums,
//! which are otherwise recomputed; bit 1 sends the bytes to the dialling end.

use bytes::Bytes;
use engine::log::GroupId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::transfer::{Piece, Want};
use crate::transport::kinds;
use crate::types::auth::Caller;
use crate::types::request::LeaseGrant;
use crate::types::{Command, Error, Result, codec};
use crate::{consensus, transport};

/// Valid inputs.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let ask =
        Command::By(Caller::Nobody, Box::new(Command::LeaseGrant(LeaseGrant { id: 5, ttl_seconds: 60 })));
    let others = [
        (kinds::ASK, codec::encode(&ask)),
        (kinds::ASK_GROUP, codec::encode(&(1u32, Command::Compact(9)))),
        (kinds::IMAGE, codec::encode(&Want::Index { revision: 9, after: Some("a".into()) })),
    ];
    let pieces = [Ok(Piece::Entries(vec![(7, "entry".into())])), Err(Error::NoLeader), Ok(Piece::Held)];
    vec![
        [vec![0, 255], transport::fuzz::requests(&consensus::fuzz::requests())].concat(),
        [vec![0, 7], transport::fuzz::requests(&others)].concat(),
        [vec![2, 20], transport::fuzz::responses(&pieces.map(|piece| (0, codec::encode(&piece))))].concat(),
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
        transport::fuzz::seal(&mut bytes);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.expect("it needs nothing of the system");
    let decoded: Vec<bool> = if flags & 2 == 0 {
        let requests = runtime.block_on(transport::fuzz::accept(&bytes, chunk_bytes));
        requests.into_iter().map(|(kind, body)| request_decodes(kind, body)).collect()
    } else {
        let responses = runtime.block_on(transport::fuzz::dial(&bytes, chunk_bytes));
        responses.iter().map(|body| round_trips::<Result<Piece>>(body)).collect()
    };
    !decoded.is_empty() && !decoded.contains(&false)
}

fn request_decodes(kind: u8, body: Bytes) -> bool {
    match kind {
        ..kinds::FIRST_KIND => consensus::fuzz::decodes(kind, body),
        kinds::ASK => round_trips::<Command>(&body),
        kinds::ASK_GROUP => round_trips::<(GroupId, Command)>(&body),
        kinds::IMAGE => round_trips::<Want>(&body),
        _ => false,
    }
}

/// Whether a message decodes. One that does can be encoded again, and then reads the same.
fn round_trips<T: Serialize + DeserializeOwned>(body: &[u8]) -> bool {
    let Some(bytes) = codec::decode::<T>(body).as_ref().map(codec::encode) else { return false };
    assert_eq!(codec::decode::<T>(&bytes).as_ref().map(codec::encode), Some(bytes));
    true
}

#[cfg(test)]
#[path = "../../simtest/fuzz/mutate.rs"]
mod mutate;

#[test]
fn mutated_peer_streams_are_read_or_rejected() {
    mutate::run(3000, &seeds(), check);
}
