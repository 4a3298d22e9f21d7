//! Encodes and decodes peer messages, and some logged state changes (notes), with the `postcard` crate.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

/// Transactions within transactions, at most; what clients send is held to fewer.
const DEPTH_MAX: u32 = 200;

pub(crate) fn encode(message: &impl Serialize) -> bytes::Bytes {
    // Sized first: a buffer that grows copies every value again.
    let bytes =
        postcard::serialize_with_flavor(message, postcard::ser_flavors::Size::default()).expect("plain data");
    postcard::to_extend(message, Vec::with_capacity(bytes)).expect("plain data").into()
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
