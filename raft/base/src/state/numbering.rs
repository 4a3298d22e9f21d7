//! Assigns revisions to the transactions that a cut covers.
//!
//! A running member, a state transfer, a restore and a watch of the past must all arrive at the same revisions. Each
//! reads the entries in its own way, and passes them through a [`CutCursor`]. A salvage must also cross gaps and
//! entries without a cut, so it uses only the cursor's step, [`next_group_item`].

use engine::batch::{Decoder, Item, Malformed, StoredOp};

use super::groups::{Cut, Place};
use super::note::Note;
use super::sets::SetNote;
use crate::types::{Lock, TxnId};

/// The cuts of a batch, which assign revisions to other groups' transactions.
#[derive(Debug)]
pub struct Numbering {
    /// The last revision before the cuts.
    pub after: i64,
    pub cuts: Vec<Cut>,
}

/// A reader's position within one cut.
#[derive(Debug)]
pub struct CutCursor {
    pub cut: Cut,
    /// The position after the last entry that was passed.
    pub place: Place,
    /// The last revision that was assigned.
    pub revision: i64,
    /// The last revision of the cut.
    pub end: i64,
}

/// An item of a batch of a group other than home.
#[derive(Debug)]
pub enum GroupItem {
    Txn,
    /// The rows of a slice, with the revisions at which they were last modified.
    Rows {
        txn: TxnId,
        modified: Vec<(i64, u32)>,
    },
    Lock(Lock),
    LeaseLock {
        txn: TxnId,
        id: i64,
    },
}

impl Numbering {
    /// A cursor at the start of each cut. They are independent, so a reader can skip the cuts that it does not need.
    pub fn cursors(self) -> impl Iterator<Item = CutCursor> {
        let mut end = self.after;
        self.cuts.into_iter().map(move |cut| {
            let revision = end;
            end += cut.revisions();
            CutCursor { cut, place: cut.from, revision, end }
        })
    }
}

impl CutCursor {
    /// The raft index of the group's entry to pass next; `None` at the end of the cut.
    ///
    /// # Errors
    /// [`Malformed`] at the end, if the entries were not those that the cut has counted.
    pub fn next_index(&self) -> Result<Option<u64>, Malformed> {
        if self.place.index < self.cut.to.index {
            Ok(Some(self.place.index + 1))
        } else if (self.place, self.revision) == (self.cut.to, self.end) {
            Ok(None)
        } else {
            Err(Malformed("cut does not match its group's log"))
        }
    }
}

/// Reads the next item of a valid batch of a group other than home; `None` at its end. A transaction advances
/// `revision` to its own. Its changes, or the rows of a slice, replace the contents of `ops`.
///
/// # Errors
/// [`Malformed`] if the item does not decode, or is invalid in such a group's log.
#[inline]
pub fn next_group_item(
    batch: &mut Decoder,
    revision: &mut i64,
    ops: &mut Vec<StoredOp>,
) -> Result<Option<GroupItem>, Malformed> {
    while let Some(item) = batch.next_stored(ops)? {
        let Item::Note(bytes) = item else {
            *revision += 1;
            return Ok(Some(GroupItem::Txn));
        };
        return Ok(Some(match Note::decode(&bytes)? {
            Note::Fence | Note::Mark => continue,
            Note::Lock(lock) => GroupItem::Lock(lock),
            Note::LeaseLock { txn, id } => GroupItem::LeaseLock { txn, id },
            Note::Set(SetNote::Rows { txn, modified }) => {
                // The rows are encoded like a transaction, but take no revision.
                batch.next_stored(ops)?;
                GroupItem::Rows { txn, modified }
            }
            _ => return Err(Malformed("note is valid only in the home group")),
        }));
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use engine::batch::{Change, Encoder, Header, Op};

    use super::*;

    /// The bodies of a log whose batches are separated by spaces. Each has its sequence number, and then its items:
    /// `t` is a transaction, `f` a fence, `r` the note of a slice's rows, and `c` a compaction.
    fn bodies(log: &str) -> Vec<Bytes> {
        let op = Op { key: Bytes::from_static(b"k"), old_lease: 0, change: Change::Delete };
        let rows = Note::Set(SetNote::Rows { txn: TxnId::default(), modified: vec![(2, 0)] });
        let encode = |batch: &str| {
            let mut encoder = Encoder::new(64);
            for item in batch[1..].chars() {
                match item {
                    't' => encoder.txn(std::slice::from_ref(&op)),
                    'f' => encoder.note(&Note::Fence.encode()),
                    'r' => encoder.note(&rows.encode()),
                    _ => encoder.note(&Note::Compact(1).encode()),
                }
            }
            let seq = batch[..1].parse().expect("a digit");
            encoder.finish(&Header { fence_term: 3, seq, ..Header::default() })
        };
        log.split(' ').map(encode).collect()
    }

    /// The revisions that a reader of `read` assigns, under a cut of `committed` that follows revision 10 and a
    /// skipped cut of two transactions.
    fn revisions(committed: &str, read: &str) -> Result<Vec<i64>, Malformed> {
        let (from, mut to) = (Place::default(), Place::default());
        for body in bodies(committed) {
            to.pass((3, to.index + 1), &body)?;
        }
        let cuts = vec![Cut { group: 1, from, to: Place { txns: 2, ..from } }, Cut { group: 2, from, to }];
        let mut cursor = Numbering { after: 10, cuts }.cursors().nth(1).expect("two cuts");
        let (read, mut ops, mut revisions) = (bodies(read), Vec::new(), Vec::new());
        while let Some(index) = cursor.next_index()? {
            let Some(mut batch) = cursor.place.pass((3, index), &read[index as usize - 1])? else { continue };
            while let Some(item) = next_group_item(&mut batch, &mut cursor.revision, &mut ops)? {
                revisions.extend(matches!(item, GroupItem::Txn).then_some(cursor.revision));
            }
        }
        Ok(revisions)
    }

    #[test]
    fn a_cut_gives_its_revisions_to_the_transactions_that_it_counted() {
        let mismatch = || Err(Malformed("cut does not match its group's log"));
        for (committed, read, want, why) in [
            ("0f 1tt 2t", "0f 1tt 2t", Ok(vec![13, 14, 15]), "in log order, after the skipped cut"),
            ("0f 1t", "0f 1t 2t", Ok(vec![13]), "an entry beyond the cut is not read"),
            ("0f 2t 1t", "0f 2t 1t", Ok(vec![13]), "a void batch takes no revision"),
            ("0f 1rt 2t", "0f 1rt 2t", Ok(vec![13]), "nor do the rows of a slice"),
            ("0f 1t", "0f 1tt", mismatch(), "another entry is in the place of the committed one"),
            ("0f 1ft", "0f 1ft", mismatch(), "the cut has not counted a transaction after a note"),
            ("0f 1tf", "0f 1tf", mismatch(), "the cut has counted a note after a transaction"),
            ("0f 1c", "0f 1c", Err(Malformed("note is valid only in the home group")), "a compaction"),
        ] {
            assert_eq!(revisions(committed, read), want, "{why}");
        }
    }
}
