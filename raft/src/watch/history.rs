//! Older changes, read from the log itself.
//!
//! The home state keeps a sparse list of points (revision, raft index, order). A read starts at the last
//! point before the revision wanted and walks the entries from there, counting revisions exactly as applying
//! them did. Of a large deletion it tells where its parts are. Whoever reads on keeps the point that the read ended at. The
//! changes of the compaction revision itself, if the log does not go back so far, are those that the index has of it.
//!
//! With several replica sets it reads only the changes that this member's set held. The other revisions are empty.

use engine::batch::{Decoder, Item, Malformed, StoredOp};
use engine::{KeyRange, Space};

use super::narrow::with_values;
use super::piece::{Origin, Piece, StoredChange};
use super::sources::Sources;
use crate::replica::EventHolders;
use crate::state::{
    Cut, CutCursor, GroupItem, HistoryPoint, KeyChange, LargeChange, Note, Numbering, next_group_item,
};
use crate::types::{Error, HOME, Result};

/// Log of another group that is read in one go, bytes.
const CUT_BYTES: usize = 1024 * 1024;

/// The changes that a read has found so far.
struct Found<'a> {
    sources: &'a Sources,
    /// The first revision that is wanted.
    from: i64,
    changes: Vec<StoredChange>,
    /// The size of `changes`, once they are decompressed.
    bytes: usize,
}

/// Reads the changes from revision `from` on, up to about `bytes` of log; `resume` is where a read before it
/// ended, if there was one. Reads the disk unless the entries are recent.
///
/// # Errors
/// [`Error::Compacted`] if the history from there is gone, [`Error::Storage`].
pub(super) fn read(
    sources: &Sources,
    from: i64,
    resume: Option<HistoryPoint>,
    bytes: usize,
) -> Result<Piece> {
    // The state is ahead while a batch is applied: its changes are no news before the index has them.
    let applied = sources.applied.index();
    // Between the two: it has the moves up to `applied`, and the groups from the points on.
    let holders = sources.applied.event_holders();
    let (point, first) = sources.applied.history_points(from)?;
    // Revision 1 is the empty store; nothing changed there.
    let from = from.max(2);
    let of_index = || match first.filter(|first| first.revision == from) {
        Some(first) => {
            let origin = Origin::Log { start: first, resume: first, large: Vec::new() };
            Ok(Some(Piece::new((from, from), false, at_compaction(sources, from)?, origin)))
        }
        None => Ok::<_, Error>(None),
    };
    if resume.is_none()
        && point.is_none()
        && let Some(piece) = of_index()?
    {
        return Ok(piece);
    }
    let usable = resume.filter(|resume| resume.revision < from);
    let Some(mut at) = point.into_iter().chain(usable).max_by_key(|point| point.index) else {
        return Err(Error::Storage(format!("no history from revision {from}")));
    };
    let start = at;
    let (mut found, mut large) = (Found { sources, from, changes: Vec::new(), bytes: 0 }, Vec::new());
    let mut ops = Vec::new();
    while at.revision < from && at.index <= applied {
        let entries = sources.engine.log().entries(HOME, at.index, applied + 1, bytes)?;
        if entries.first().is_none_or(|entry| entry.index != at.index) {
            // Where the last read ended the log may be gone since.
            return of_index()?.ok_or_else(|| missing(sources, from, at.index));
        }
        for entry in entries {
            if entry.index != at.index {
                return Err(missing(sources, from, at.index));
            }
            at.index += 1;
            let Ok(mut decoder) = Decoder::new(entry.body) else { continue };
            let header = decoder.header();
            if !at.order.admit(&header, entry.term) {
                continue;
            }
            let malformed = |error: Malformed| Error::Storage(format!("entry {}: {error}", entry.index));
            while let Some(item) = decoder.next_stored(&mut ops).map_err(malformed)? {
                let mut end_of_parts = None;
                if let Item::Note(bytes) = item {
                    match Note::decode(&bytes).map_err(malformed)? {
                        Note::Part => break,
                        Note::PartsEnd { first, keys } => end_of_parts = Some((first, keys)),
                        Note::Cuts(cuts) => {
                            for cursor in (Numbering { after: at.revision, cuts }).cursors() {
                                at.revision = cursor.end;
                                found.add_cut(&holders, cursor)?;
                            }
                            break;
                        }
                        _ => continue,
                    }
                }
                at.revision += 1;
                match end_of_parts {
                    None => found.add(at.revision, &ops, |key| holders.is_own(key, at.revision))?,
                    Some((first, keys)) => {
                        let (entries, fence) = (first..entry.index, (header.fence_term, header.fence_gen));
                        large.push(LargeChange { revision: at.revision, entries, fence, keys });
                    }
                }
            }
            // Decompressed values can be far longer than their entries.
            if found.bytes > bytes {
                break;
            }
        }
    }
    let origin = Origin::Log { start, resume: at, large };
    Ok(Piece::new((from, at.revision), at.index > applied, found.changes, origin))
}

impl Found<'_> {
    /// Adds the changes of one transaction to the keys that `is_own` accepts, if its revision is wanted.
    fn add(&mut self, revision: i64, ops: &[StoredOp], is_own: impl Fn(&[u8]) -> bool) -> Result<()> {
        for (sub, stored) in
            (0..).zip(ops).filter(|(_, stored)| revision >= self.from && is_own(&stored.op.key))
        {
            let change = KeyChange::of(revision, sub, &stored.op);
            let change = StoredChange::new(change, stored.compression, &self.sources.engine)?;
            self.bytes += change.size();
            self.changes.push(change);
        }
        Ok(())
    }

    /// Adds what a cut has given revisions to.
    fn add_cut(&mut self, holders: &EventHolders, mut cursor: CutCursor) -> Result<()> {
        let Cut { group, to, .. } = cursor.cut;
        if cursor.cut.revisions() == 0 || cursor.end < self.from || !holders.has_group(group) {
            return Ok(());
        }
        let malformed = |index: u64| {
            move |error: Malformed| Error::Storage(format!("entry {index} of group {group}: {error}"))
        };
        let mut ops = Vec::new();
        while let Some(index) = cursor.next_index().map_err(malformed(to.index))? {
            let entries = self.sources.engine.log().entries(group, index, to.index + 1, CUT_BYTES)?;
            if entries.first().is_none_or(|entry| entry.index != index) {
                return Err(missing(self.sources, self.from, index));
            }
            for entry in entries {
                let failed = malformed(entry.index);
                let passed = cursor.place.pass((entry.term, entry.index), &entry.body).map_err(failed)?;
                let Some(mut batch) = passed else { continue };
                while let Some(item) =
                    next_group_item(&mut batch, &mut cursor.revision, &mut ops).map_err(failed)?
                {
                    if matches!(item, GroupItem::Txn) {
                        self.add(cursor.revision, &ops, |_| true)?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// The changes of `revision`, at which the history was compacted, out of the index.
fn at_compaction(sources: &Sources, revision: i64) -> Result<Vec<StoredChange>> {
    let _pin = sources.engine.pin();
    let found = sources.engine.history(Space::Kv, &KeyRange::all(), revision, revision)?;
    let changes = with_values(&sources.engine, found)?;
    if sources.engine.compacted() > revision {
        // Some of them may have gone meanwhile.
        return Err(Error::Compacted);
    }
    Ok(changes)
}

/// Why an entry of the history is not in the log.
pub(super) fn missing(sources: &Sources, from: i64, index: u64) -> Error {
    if from < sources.applied.compacted() {
        // A compaction since the read began.
        Error::Compacted
    } else {
        Error::Storage(format!("log entry {index} is missing; it is needed from revision {from}"))
    }
}
