//! Provides the binary encodings that several file formats share: varints, fields, headers and trailers. It
//! knows nothing of disks or keys.

pub(crate) mod envelope;
pub(crate) mod fields;
pub(crate) mod varint;
