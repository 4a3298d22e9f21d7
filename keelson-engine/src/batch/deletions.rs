//! A batch that only deletes keys, used as a sorted set of them.
//!
//! A range deletion can have millions of keys. They are encoded as they are found, and searched where they lie
//! in the batch, so they are in memory only once.

use std::ops::Range;
use std::sync::Arc;

use bytes::{BufMut, Bytes};

use super::{Decoder, Encoder, HEADER_LEN, Header, OpRef, TOMBSTONE};
use crate::encoding::fields::Fields;

/// Number of ops per recorded offset.
const STRIDE: usize = 8;
/// Maximum bytes of the varint that counts a transaction's ops.
const COUNT_BYTES_MAX: usize = 10;

/// A batch of one transaction that deletes ascending keys, all with the same `old_lease`. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Deletions {
    batch: Bytes,
    /// The offset in `batch` of every [`STRIDE`]th op.
    offsets: Arc<[u32]>,
    len: usize,
    old_lease: i64,
}

/// Encodes [`Deletions`] whose number is not known in advance.
#[derive(Debug)]
pub(crate) struct DeletionsEncoder {
    /// Room for the header and the count, followed by the ops.
    encoder: Encoder,
    len: usize,
    old_lease: i64,
}

impl Deletions {
    /// Indexes `batch`; `None` if it is of another kind, is malformed, or has fewer than `len_min` ops.
    pub(crate) fn parse(batch: &Bytes, len_min: usize) -> Option<Self> {
        let mut fields = Fields::new(batch, HEADER_LEN.min(batch.len()));
        let len = usize::try_from(fields.varint().ok()?).ok().filter(|len| *len >= len_min)?;
        Decoder::new(batch.clone()).ok().filter(|decoder| decoder.items_left() == 1)?;
        let (mut offsets, mut last) = (Vec::new(), None);
        for at in 0..len {
            if at % STRIDE == 0 {
                offsets.push(u32::try_from(batch.len() - fields.left()).ok()?);
            }
            let (key, old_lease) = deletion(&mut fields)?;
            if last.replace((key, old_lease)).is_some_and(|last| last.0 >= key || last.1 != old_lease) {
                return None;
            }
        }
        Some(Deletions { batch: batch.clone(), offsets: offsets.into(), len, old_lease: last?.1 })
    }

    pub(crate) fn batch(&self) -> &Bytes {
        &self.batch
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn old_lease(&self) -> i64 {
        self.old_lease
    }

    /// The key of op number `at`.
    pub(crate) fn key(&self, at: usize) -> &[u8] {
        self.keys(at..at + 1).next().expect("one was requested")
    }

    /// The keys of the ops in `positions`.
    pub(crate) fn keys(&self, positions: Range<usize>) -> impl Iterator<Item = &[u8]> {
        assert!(positions.end <= self.len, "ops {positions:?} of {}", self.len);
        let offset = self.offsets.get(positions.start / STRIDE).map_or(0, |offset| *offset as usize);
        let mut fields = Fields::new(&self.batch, offset);
        let keys = std::iter::repeat_with(move || deletion(&mut fields).expect("it was parsed").0);
        keys.skip(positions.start % STRIDE).take(positions.len())
    }

    /// The position of `key`, if it is deleted.
    pub(crate) fn find(&self, key: &[u8]) -> Option<usize> {
        Some(self.count_below(key)).filter(|at| *at < self.len && self.key(*at) == key)
    }

    /// The positions of the keys from `start` on, and below `end` if there is one.
    pub(crate) fn positions(&self, start: &[u8], end: Option<&[u8]>) -> Range<usize> {
        let first = self.count_below(start);
        first..end.map_or(self.len, |end| self.count_below(end).max(first))
    }

    fn count_below(&self, key: &[u8]) -> usize {
        let is_below = |offset: &u32| {
            deletion(&mut Fields::new(&self.batch, *offset as usize)).expect("it was parsed").0 < key
        };
        let from = self.offsets.partition_point(is_below).saturating_sub(1) * STRIDE;
        from + self.keys(from..self.len).take_while(|other| *other < key).count()
    }
}

impl DeletionsEncoder {
    pub(crate) fn new(old_lease: i64) -> Self {
        let mut encoder = Encoder::new(0);
        encoder.buffer.put_bytes(0, COUNT_BYTES_MAX);
        DeletionsEncoder { encoder, len: 0, old_lease }
    }

    /// Adds a key, which must be above all earlier ones. Returns an upper bound of the batch's bytes so far.
    pub(crate) fn add(&mut self, key: &[u8]) -> usize {
        self.encoder.op(&OpRef { key, old_lease: self.old_lease, put: None }, None);
        self.len += 1;
        self.encoder.len()
    }

    /// Ends the batch; `None` if it has no keys.
    pub(crate) fn finish(self, header: &Header) -> Option<Deletions> {
        if self.len == 0 {
            return None;
        }
        let mut head = Encoder::new(HEADER_LEN + COUNT_BYTES_MAX);
        head.begin_txn(self.len);
        let (head, mut batch) = (head.finish(header), Vec::from(self.encoder.buffer));
        let start = HEADER_LEN + COUNT_BYTES_MAX - head.len();
        batch[start..start + head.len()].copy_from_slice(&head);
        batch.shrink_to_fit();
        Some(Deletions::parse(&Bytes::from(batch).slice(start..), 1).expect("the keys ascend"))
    }
}

/// Reads the key and the `old_lease` of an op; `None` unless it is a deletion.
#[inline]
fn deletion<'a>(fields: &mut Fields<'a>) -> Option<(&'a [u8], i64)> {
    fields.take(1).ok().filter(|flags| flags[0] == TOMBSTONE)?;
    let len = usize::try_from(fields.varint().ok()?).ok()?;
    Some((fields.take(len).ok()?, fields.zigzag().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Change, Op};
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn it_is_an_ordinary_batch_and_a_sorted_set(
            keys in proptest::collection::btree_set(proptest::collection::vec(0u8..4, 0..6), 1..200),
            probes in proptest::collection::vec(proptest::collection::vec(0u8..4, 0..6), 20),
        ) {
            let (keys, mut encoder, mut ordinary) = (Vec::from_iter(keys), DeletionsEncoder::new(1), Encoder::new(0));
            keys.iter().for_each(|key| _ = encoder.add(key));
            let op = |key: &Vec<u8>| Op { key: key.clone().into(), old_lease: 1, change: Change::Delete };
            ordinary.txn(&Vec::from_iter(keys.iter().map(op)));
            let deletions = encoder.finish(&Header::default()).unwrap();
            prop_assert_eq!(deletions.batch(), &ordinary.finish(&Header::default()));
            for probe in probes {
                prop_assert_eq!(deletions.find(&probe), keys.binary_search(&probe).ok());
                let from = deletions.keys(deletions.positions(&probe, None));
                prop_assert!(from.eq(keys.iter().filter(|key| **key >= probe)));
            }
        }
    }
}
