//! What members ask each other beside raft's own messages, and how it is encoded: postcard.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

/// Kinds of request. Those of raft itself are below.
pub(crate) const FIRST_KIND: u8 = 16;
/// Evaluate this: an `Ask`. The answer is a `Result` of the answer and the index of the log where it holds.
pub(crate) const ASK: u8 = FIRST_KIND;
/// Do you lead? I am in this term. The answer is a `Result` of the term and the index of the log that is the newest.
pub(crate) const CONFIRM: u8 = 17;
/// How long does a lease have? `(id, with keys)`. The answer is a `Result` of its status.
pub(crate) const TIME_TO_LIVE: u8 = 18;
/// A piece of what this member has, for one that joins: a `Want`. The answer is a `Result` of the piece.
pub(crate) const IMAGE: u8 = 19;
/// As [`ASK`], of the leader of another group than home: `(group, ask)`.
pub(crate) const ASK_GROUP: u8 = 20;
/// Whom do you hear, and how much of the home group's log have you applied? The answer is a `Reach`.
pub(crate) const REACH: u8 = 21;
/// Does your disk have free space? The response is a `DiskReport`; only for peers that know version 3.
pub(crate) const DISK: u8 = 22;
/// Mark your directory with this format version. The response is a `Result<()>`; only for peers that have announced the version.
pub(crate) const PREPARE_VERSION: u8 = 23;

/// Transactions within transactions, at most; what clients send is held to fewer.
const DEPTH_MAX: u32 = 200;

pub(crate) fn encode(message: &impl Serialize) -> bytes::Bytes {
    postcard::to_allocvec(message).expect("plain data").into()
}

/// What [`encode`] wrote; `None` for anything else.
pub(crate) fn decode<T: DeserializeOwned>(message: &[u8]) -> Option<T> {
    postcard::from_bytes(message).ok()
}

/// Reads what may contain itself, to a depth that the stack can bear.
///
/// # Errors
/// The deserializer's, or that it is too deep.
pub(crate) fn nested<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    thread_local!(static DEPTH: std::cell::Cell<u32> = const { std::cell::Cell::new(0) });
    let depth = DEPTH.get();
    if depth >= DEPTH_MAX {
        return Err(serde::de::Error::custom("nested too deeply"));
    }
    DEPTH.set(depth + 1);
    let read = T::deserialize(from);
    DEPTH.set(depth);
    read
}
