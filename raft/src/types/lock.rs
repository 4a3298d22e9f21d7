//! The lock that a group holds on keys for a transaction over several groups.

use engine::KeyRange;
use serde::{Deserialize, Serialize};

/// Names a transaction: the fence of the home leader that runs it, and a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TxnId {
    pub(crate) term: u64,
    pub(crate) generation: u32,
    pub(crate) number: u64,
}

/// What a group keeps still for a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lock {
    pub(crate) txn: TxnId,
    #[serde(with = "intervals")]
    pub(crate) keys: Vec<KeyRange>,
}

/// How intervals are written down.
mod intervals {
    use bytes::Bytes;
    use engine::KeyRange;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(keys: &[KeyRange], to: S) -> Result<S::Ok, S::Error> {
        let pairs: Vec<_> = keys.iter().map(|keys| (&keys.start, &keys.end)).collect();
        pairs.serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<KeyRange>, D::Error> {
        let pairs = Vec::<(Bytes, Option<Bytes>)>::deserialize(from)?;
        Ok(pairs.into_iter().map(|(start, end)| KeyRange { start, end }).collect())
    }
}
