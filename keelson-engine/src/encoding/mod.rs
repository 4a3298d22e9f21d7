//! Encodings that several kinds of files share. It knows bytes, and nothing of disks or keys.

pub(crate) mod envelope;
pub(crate) mod fields;
pub(crate) mod varint;
