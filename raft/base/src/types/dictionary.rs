//! Defines the request to add or remove a compression dictionary.

use bytes::Bytes;
use engine::compression::{DictionaryId, Trained};
use serde::{Deserialize, Serialize};

/// A request to add or remove a compression dictionary.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum DictionaryChange {
    /// Makes a trained dictionary current.
    Add(#[serde(with = "TrainedFields")] Trained),
    /// Stops compressing new values with this dictionary, without replacing it.
    Remove(DictionaryId),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Trained")]
struct TrainedFields {
    prefix: Bytes,
    supersedes: Option<DictionaryId>,
    exclusions: u32,
    content: Bytes,
}
