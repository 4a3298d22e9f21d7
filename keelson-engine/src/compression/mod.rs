//! Compression of values with zstd, once, before they enter the log.
//!
//! A compressed value is one zstd frame. The log and the value files (runs) store these compressed bytes, and
//! checksums cover them. The log entry and the index record the original length and the dictionary
//! ([`Compression`]), so a value's size is known without reading it. [`crate::Engine::value`] returns the
//! original.
//!
//! READING ORDER
//! 1. `options` selects the values to compress, and `prefix` decides which keys share a dictionary.
//! 2. `dictionary` defines a dictionary and its encoding, and `codec` wraps zstd.
//! 3. `training` samples recent values, and trains a dictionary from the text that they have in `common`.
//!    `entropy` adds zstd's tables to that text. `sampler` keeps the samples of all prefixes within one limit.
//! 4. `compressor` compresses new values, also ahead of their writes (`prepared`), and `registry` holds the
//!    dictionaries that reads need.
//! 5. `stored` defines a value that has been read but not yet decompressed.
//! 6. `trimming` erases the text of deleted values from a dictionary that has some.
//!
//! DICTIONARY LIFECYCLE. The owner of the engine decides each step but the last.
//! | stage | new values use it | starts with |
//! | --- | --- | --- |
//! | current | yes | [`crate::Engine::add_dictionary`], then [`Compressor::set_dictionaries`] |
//! | superseded | only those in flight | [`Compressor::set_dictionaries`] without it |
//! | retired | no | [`crate::Engine::retire_dictionary`] |
//! | dropped | | maintenance, once a flush has recorded the retirement and no table refers to it |
//!
//! This module does not depend on raft, files or threads.

mod codec;
mod common;
mod compressor;
mod dictionary;
mod entropy;
#[cfg(test)]
pub(crate) mod examples;
mod options;
mod prefix;
mod prepared;
mod registry;
mod sampler;
mod stored;
mod tables;
mod training;
mod trimming;

pub use crate::types::Compression;
pub use compressor::{Compressor, CompressorStats, DICTIONARIES_MAX};
pub use dictionary::{Dictionary, DictionaryId};
pub use options::CompressionOptions;
pub use prepared::Prepared;
pub(crate) use registry::{DictionaryHold, Registry};
pub use stored::StoredValue;
pub use training::Trained;
pub(crate) use trimming::Usage;
