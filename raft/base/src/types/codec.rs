//! Encodes and decodes peer messages, and some logged state changes (notes), with the `postcard` crate.

use bytes::Buf as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

/// Maximum nesting depth of transactions. Client requests have a lower limit.
const DEPTH_MAX: u32 = 200;
/// Padding before a message of at least [`PADDED_BYTES_MIN`], whose buffer may be page-aligned. rustls copies
/// the message to a few bytes past another page boundary, and on some AMD processors glibc's `memcpy` is 25
/// times slower at such offsets.
const PADDING_BYTES: usize = 256;
const PADDED_BYTES_MIN: usize = 8 * 1024;

pub fn encode(message: &impl Serialize) -> bytes::Bytes {
    // Sized first: a buffer that grows copies every value again.
    let bytes =
        postcard::serialize_with_flavor(message, postcard::ser_flavors::Size::default()).expect("plain data");
    let padding = if bytes < PADDED_BYTES_MIN { 0 } else { PADDING_BYTES };
    let mut buffer = Vec::with_capacity(padding + bytes);
    buffer.resize(padding, 0);
    let mut encoded = bytes::Bytes::from(postcard::to_extend(message, buffer).expect("plain data"));
    encoded.advance(padding);
    encoded
}

/// Decodes the output of [`encode`]; `None` for invalid input.
pub fn decode<T: DeserializeOwned>(message: &[u8]) -> Option<T> {
    postcard::from_bytes(message).ok()
}

/// Deserializes a recursive type, with a depth limit that prevents a stack overflow.
///
/// # Errors
/// The deserializer's error, or one for excessive nesting.
pub fn nested<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<T, D::Error> {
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
