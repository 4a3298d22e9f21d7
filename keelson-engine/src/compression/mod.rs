//! Compression of values with zstd, once, before they enter the log.
//!
//! A compressed value is one zstd frame. The log, runs and checksums know only those stored bytes. The batch
//! and the index record the original length and the dictionary ([`Compression`]), so sizes need no read, and
//! [`crate::Engine::value`] returns the original.
//!
//! READING ORDER
//! 1. `options`, `prefix`: which keys are compressed, and which of them share a dictionary.
//! 2. `dictionary`, `codec`: a dictionary, and the wrappers around zstd.
//! 3. `training`: samples of recent values, and a dictionary made from them.
//! 4. `compressor`: the write side. `registry`: the dictionaries that a store keeps for reading.
//! 5. `stored`: a value between its read and its decompression.
//!
//! DICTIONARY LIFECYCLE. The owner of the engine decides each step but the last.
//! | stage | new values use it | starts with |
//! | --- | --- | --- |
//! | current | yes | [`crate::Engine::add_dictionary`], then [`Compressor::set_dictionaries`] |
//! | superseded | only those in flight | [`Compressor::set_dictionaries`] without it |
//! | retired | no | [`crate::Engine::retire_dictionary`] |
//! | dropped | | maintenance, once a flush has recorded the retirement and no table refers to it |
//!
//! It knows nothing of raft, files or threads.

mod codec;
mod compressor;
mod dictionary;
#[cfg(test)]
pub(crate) mod examples;
mod options;
mod prefix;
mod registry;
mod stored;
mod training;

pub use crate::types::Compression;
pub use compressor::{Compressor, CompressorStats, DICTIONARIES_MAX};
pub use dictionary::{Dictionary, DictionaryId};
pub use options::CompressionOptions;
pub(crate) use registry::{DictionaryHold, Registry};
pub use stored::StoredValue;
pub use training::Trained;
