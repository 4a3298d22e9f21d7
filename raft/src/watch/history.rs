//! Older changes, read from the log itself.
//!
//! The home state keeps a sparse list of points (revision, raft index, order). A read starts at the last
//! point before the revision wanted and walks the entries from there, counting revisions exactly as applying
//! them did. Of a large deletion it tells where its parts are. Whoever reads on keeps the point that the read ended at. The
//! changes of the compaction revision itself, if the log does not go back so far, are those that the index has of it.
//!
//! With several replica sets it reads only the changes that this member's set held. The other revisions are empty.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use engine::batch::{Decoder, Item, Malformed};
use engine::{KeyMeta, KeyRange, Space};

use super::sources::Sources;
use crate::replica::{Batch, EventHolders};
use crate::state::{Cut, HistoryPoint, KeyChange, LargeChange, Note, PutChange, SetNote};
use crate::types::{Error, HOME, Result};

/// Log of another group that is read in one go, bytes.
const CUT_BYTES: usize = 1024 * 1024;
/// Bytes of the pieces that a cache holds.
const CACHE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// What a piece counts for at least. One with only the revisions of other sets has no changes.
const CACHED_BYTES_MIN: usize = 1024;

/// A piece of history.
pub(super) struct Piece {
    /// The revision that it was read for.
    from: i64,
    /// Where the read began.
    pub(super) start: HistoryPoint,
    /// All changes of the revisions from the one asked for on, contiguous; empty if there are none yet.
    pub(super) batches: Vec<Arc<Batch>>,
    /// Where to read on.
    pub(super) resume: HistoryPoint,
    /// It ends where the applied log did, so a later read may return more.
    is_partial: bool,
    /// The keys of its changes, sorted; `None` if it has a large change.
    keys: OnceLock<Option<Vec<Bytes>>>,
}

/// What a watcher is told next of a piece.
pub(super) struct Part {
    /// Its changes, with large ones in their places.
    pub(super) told: Vec<Told>,
    /// Where it goes on.
    pub(super) next: i64,
}

/// Changes in order.
pub(super) enum Told {
    /// Copies, which hold nothing of the log.
    Changes(Batch),
    /// A deletion too large to be in memory.
    Large(LargeChange),
}

impl Piece {
    /// The last revision in it, if there is any.
    pub(super) fn last(&self) -> Option<i64> {
        self.batches.last().map(|batch| batch.last)
    }

    /// Whether it may have a change in `range`. The first call sorts its keys.
    pub(super) fn may_concern(&self, range: &KeyRange) -> bool {
        let keys = self.keys.get_or_init(|| {
            if self.batches.iter().any(|batch| batch.large.is_some()) {
                return None;
            }
            let changes = self.batches.iter().flat_map(|batch| &batch.changes);
            let mut keys: Vec<Bytes> = changes.map(|change| change.key.clone()).collect();
            keys.sort_unstable();
            Some(keys)
        });
        let Some(keys) = keys else { return true };
        keys.get(keys.partition_point(|key| *key < range.start)).is_some_and(|key| range.contains(key))
    }

    /// What a watcher wants that is at revision `next`: at least one revision, and whole ones up to `bytes` bytes.
    pub(super) fn part(&self, next: i64, bytes: usize, wants: impl Fn(&KeyChange) -> bool) -> Part {
        let (mut told, mut picked, mut size) = (Vec::new(), Vec::<&KeyChange>::new(), 0);
        let mut seen = next - 1;
        for batch in self.batches.iter().filter(|batch| batch.last >= next) {
            if let Some(change) = batch.large.as_ref().filter(|change| change.revision >= next) {
                told.extend(Told::copies_of(&picked, change.revision - 1));
                picked.clear();
                told.push(Told::Large(change.clone()));
            }
            let first = batch.changes.partition_point(|change| change.revision < next);
            for change in batch.changes[first..].iter().filter(|change| wants(change)) {
                let is_next = picked.last().is_none_or(|last| last.revision < change.revision);
                if is_next && size > 0 && size + change.size() > bytes {
                    told.extend(Told::copies_of(&picked, change.revision - 1));
                    return Part { told, next: change.revision };
                }
                size += change.size();
                picked.push(change);
            }
            seen = batch.last;
        }
        told.extend(Told::copies_of(&picked, seen));
        Part { told, next: seen + 1 }
    }
}

impl Told {
    /// `picked` are all that the watcher wants up to revision `last`.
    fn copies_of(picked: &[&KeyChange], last: i64) -> Option<Told> {
        (!picked.is_empty()).then(|| Told::Changes(Batch { last, ..Batch::of_copies(picked) }))
    }
}

/// The pieces used last. Streams take a piece bit by bit, and after a failure many of them stand at the same place.
#[derive(Default)]
pub(super) struct PieceCache {
    /// With their bytes; the one used last is the last.
    pieces: VecDeque<(usize, Arc<Piece>)>,
}

impl PieceCache {
    /// The piece that has revision `from` and reaches furthest. A partial one must also have `upto`, which is at least `from`.
    pub(super) fn find(&mut self, from: i64, upto: i64) -> Option<Arc<Piece>> {
        let has = |piece: &Piece| {
            let needed = if piece.is_partial { upto } else { from };
            piece.from <= from && piece.last().is_some_and(|last| needed <= last)
        };
        let usable = self.pieces.iter().enumerate().filter(|(_, (_, piece))| has(piece));
        let (at, _) = usable.max_by_key(|(_, (_, piece))| piece.last())?;
        let found = self.pieces.remove(at)?;
        self.pieces.push_back(found);
        self.pieces.back().map(|(_, piece)| Arc::clone(piece))
    }

    pub(super) fn keep(&mut self, piece: &Arc<Piece>) {
        let changes = piece.batches.iter().flat_map(|batch| &batch.changes);
        let bytes = changes.map(KeyChange::size).sum::<usize>().max(CACHED_BYTES_MIN);
        self.pieces.push_back((bytes, Arc::clone(piece)));
        let mut all: usize = self.pieces.iter().map(|(bytes, _)| bytes).sum();
        while all > CACHE_BYTES_MAX
            && let Some((bytes, _)) = self.pieces.pop_front()
        {
            all -= bytes;
        }
    }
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
            let batches = vec![Arc::new(at_compaction(sources, from)?)];
            Ok(Some(Piece {
                from,
                start: first,
                batches,
                resume: first,
                is_partial: false,
                keys: OnceLock::new(),
            }))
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
    let (mut batches, mut found_bytes) = (Vec::new(), 0);
    while batches.is_empty() && at.index <= applied {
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
            let mut batch = Batch { after: at.revision.max(from - 1), last: at.revision, ..Batch::default() };
            let mut ops = Vec::new();
            let malformed = |error: Malformed| Error::Storage(format!("entry {}: {error}", entry.index));
            while let Some(item) = decoder.next_stored(&mut ops).map_err(malformed)? {
                let mut end_of_parts = None;
                if let Item::Note(bytes) = item {
                    match Note::decode(&bytes).map_err(malformed)? {
                        Note::Part => break,
                        Note::PartsEnd { first, keys } => end_of_parts = Some((first, keys)),
                        Note::Cuts(cuts) => {
                            for cut in cuts {
                                add_cut(sources, &holders, &cut, from, &mut batch)?;
                            }
                            at.revision = batch.last;
                            break;
                        }
                        _ => continue,
                    }
                }
                at.revision += 1;
                batch.last = at.revision;
                if at.revision < from {
                    continue;
                }
                match end_of_parts {
                    None => {
                        for (sub, stored) in (0..).zip(&ops) {
                            if holders.is_own(&stored.op.key, at.revision) {
                                batch.changes.push(KeyChange::of_stored(
                                    at.revision,
                                    sub,
                                    stored,
                                    &sources.engine,
                                )?);
                            }
                        }
                    }
                    Some((first, keys)) => {
                        let fence = (header.fence_term, header.fence_gen);
                        let entries = first..entry.index;
                        batch.large = Some(LargeChange { revision: at.revision, entries, fence, keys });
                    }
                }
            }
            found_bytes += batch
                .changes
                .iter()
                .filter_map(|change| change.put.as_ref())
                .map(|put| put.value.len())
                .sum::<usize>();
            if !batch.changes.is_empty() || batch.large.is_some() {
                batches.push(Arc::new(batch));
            }
            // Decompressed values can be far longer than their entries.
            if found_bytes > bytes {
                break;
            }
        }
        let after = batches.last().map_or(from - 1, |batch| batch.last);
        if at.revision > after {
            batches.push(Arc::new(Batch { after, last: at.revision, ..Batch::default() }));
        }
    }
    Ok(Piece { from, start, batches, resume: at, is_partial: at.index > applied, keys: OnceLock::new() })
}

/// Adds what a cut has given revisions to, from revision `from` on.
fn add_cut(sources: &Sources, holders: &EventHolders, cut: &Cut, from: i64, batch: &mut Batch) -> Result<()> {
    if cut.revisions() == 0 || batch.last + cut.revisions() < from || !holders.has_group(cut.group) {
        batch.last += cut.revisions();
        return Ok(());
    }
    let mut place = cut.from;
    let mut ops = Vec::new();
    while place.index < cut.to.index {
        let entries =
            sources.engine.log().entries(cut.group, place.index + 1, cut.to.index + 1, CUT_BYTES)?;
        if entries.first().is_none_or(|entry| entry.index != place.index + 1) {
            return Err(missing(sources, from, place.index + 1));
        }
        for entry in entries {
            let malformed = |error: Malformed| {
                Error::Storage(format!("entry {} of group {}: {error}", entry.index, cut.group))
            };
            let passed = place.pass((entry.term, entry.index), &entry.body).map_err(malformed)?;
            let Some(mut decoder) = passed else { continue };
            while let Some(item) = decoder.next_stored(&mut ops).map_err(malformed)? {
                if let Item::Note(note) = item {
                    if let Note::Set(SetNote::Rows { .. }) = Note::decode(&note).map_err(malformed)? {
                        // The rows of a move take no revision.
                        decoder.next_stored(&mut ops).map_err(malformed)?;
                    }
                    continue;
                }
                batch.last += 1;
                if batch.last >= from {
                    for (sub, stored) in (0..).zip(&ops) {
                        batch.changes.push(KeyChange::of_stored(batch.last, sub, stored, &sources.engine)?);
                    }
                }
            }
        }
    }
    Ok(())
}

/// The changes of `revision`, at which the history was compacted, out of the index.
fn at_compaction(sources: &Sources, revision: i64) -> Result<Batch> {
    let _pin = sources.engine.pin();
    let found = sources.engine.history(Space::Kv, &KeyRange::all(), revision, revision)?;
    let change = |meta: KeyMeta| {
        let put = match &meta.value {
            None => None,
            Some(value) => Some(PutChange {
                create: meta.create,
                version: meta.version,
                lease: meta.lease,
                value: sources.engine.value(value)?,
            }),
        };
        Ok(KeyChange { revision, sub: meta.modified.sub, key: meta.key, put, previous: None })
    };
    let changes = found.into_iter().map(change).collect::<Result<_>>()?;
    if sources.engine.compacted() > revision {
        // Some of them may have gone meanwhile.
        return Err(Error::Compacted);
    }
    Ok(Batch { after: revision - 1, last: revision, changes, ..Batch::default() })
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
