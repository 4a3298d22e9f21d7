//! Serializes key ranges as pairs of start and end, for use as `#[serde(with = "interval")]`, or
//! `interval::list` for a list.

use bytes::Bytes;
use engine::KeyRange;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub fn serialize<S: Serializer>(keys: &KeyRange, to: S) -> Result<S::Ok, S::Error> {
    (&keys.start, &keys.end).serialize(to)
}

pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<KeyRange, D::Error> {
    <(Bytes, Option<Bytes>)>::deserialize(from).map(|(start, end)| KeyRange { start, end })
}

/// Serializes a `Vec` of key ranges as pairs of start and end.
pub mod list {
    use bytes::Bytes;
    use engine::KeyRange;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(keys: &[KeyRange], to: S) -> Result<S::Ok, S::Error> {
        let pairs: Vec<_> = keys.iter().map(|keys| (&keys.start, &keys.end)).collect();
        pairs.serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<KeyRange>, D::Error> {
        let pairs = Vec::<(Bytes, Option<Bytes>)>::deserialize(from)?;
        Ok(pairs.into_iter().map(|(start, end)| KeyRange { start, end }).collect())
    }
}
