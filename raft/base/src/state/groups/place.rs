//! Defines a position in the log of a group other than home, with the number of valid transactions up to it.
//! A cut assigns revisions to the transactions between two such positions.

use bytes::Bytes;
use engine::batch::{Decoder, KIND_BATCH, Malformed};
use engine::log::GroupId;
use serde::{Deserialize, Serialize};

use crate::state::order::Order;

/// A position in the log of a group other than home. It is a pure function of the log up to that entry.
///
/// A batch in such a log has transactions or notes, never both. The rows of a slice count as part of their
/// note.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Place {
    /// Raft index of the last entry.
    pub index: u64,
    /// Raft term of the last entry.
    pub term: u64,
    /// The fence and sequence number that the next batch must follow.
    pub order: Order,
    /// Number of valid transactions since the group was created.
    pub txns: u64,
    /// Bytes of batches since the group was created.
    pub bytes: u64,
}

impl Place {
    /// Advances past the next entry. Returns its batch, if it has a valid one.
    ///
    /// # Errors
    /// [`Malformed`] if it is a batch that does not decode.
    pub fn pass(&mut self, (term, index): (u64, u64), body: &Bytes) -> Result<Option<Decoder>, Malformed> {
        assert_eq!(index, self.index + 1, "an entry was left out");
        (self.term, self.index) = (term, index);
        if body.first() != Some(&KIND_BATCH) {
            return Ok(None);
        }
        self.bytes += body.len() as u64;
        let batch = Decoder::new(body.clone())?;
        if !self.order.admit(&batch.header(), term) {
            return Ok(None);
        }
        if !batch.is_at_note() {
            self.txns += u64::from(batch.items_left());
        }
        Ok(Some(batch))
    }
}

/// Assigns revisions, in log order, to a group's transactions between two positions. It is logged in the home
/// group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    pub group: GroupId,
    /// The end of the previous cut.
    pub from: Place,
    pub to: Place,
}

impl Cut {
    /// The number of revisions that the cut assigns.
    pub fn revisions(&self) -> i64 {
        i64::try_from(self.to.txns - self.from.txns).expect("fewer transactions than revisions")
    }
}

#[cfg(test)]
mod tests {
    use engine::batch::{Change, Encoder, Header, Op};

    use super::*;
    use crate::state::Note;

    fn batch(seq: u64, txns: usize) -> Bytes {
        let mut encoder = Encoder::new(64);
        let op = Op { key: Bytes::from_static(b"k"), old_lease: 0, change: Change::Delete };
        (0..txns).for_each(|_| encoder.txn(std::slice::from_ref(&op)));
        if txns == 0 {
            encoder.note(&Note::Fence.encode());
        }
        encoder.finish(&Header { fence_term: 3, seq, ..Header::default() })
    }

    #[test]
    fn only_what_follows_its_fence_is_counted() {
        let mut place = Place::default();
        for (body, counts, txns, why) in [
            (Bytes::from_static(&[0]), false, 0, "a new leader's blank entry"),
            (batch(1, 2), false, 0, "before any fence"),
            (batch(0, 0), true, 0, "the fence"),
            (batch(1, 2), true, 2, "the first after it"),
            (batch(3, 1), false, 2, "what was evaluated on one that never came"),
            (batch(2, 1), true, 3, "the second"),
        ] {
            let passed = place.pass((3, place.index + 1), &body).expect("well-formed");
            assert_eq!((passed.is_some(), place.txns), (counts, txns), "{why}");
        }
        assert_eq!((place.index, place.term), (6, 3));
    }
}
