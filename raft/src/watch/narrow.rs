//! Reads the older changes of narrow watches from the index, in time proportional to their events.
//!
//! A watch is NARROW if the index yields its changes within the limits of one step. If it has too many, the window of revisions is
//! shortened, as long as the watch wants few of the revisions in it. For any other watch the log is cheaper, and its reads are shared.
//!
//! Above the compaction revision, the index has the same changes as the log. At that revision it has only the last change of each key.

use std::collections::BTreeSet;

use bytes::Bytes;
use engine::{ChangeLimits, Engine, KeyMeta, KeyRange, Value};

use super::piece::{Origin, PIECE_BYTES, Piece, StoredChange, bounds};
use super::sources::Sources;
use crate::state::{CHANGE_OVERHEAD, KeyChange, PutChange};
use crate::types::Result;

/// The number of versions that one step examines at most, which takes about a millisecond.
const WORK_MAX: usize = 16 * 1024;
/// A window is shortened by this factor, and only while it keeps this many revisions for each change that it may have.
const SPARSENESS: usize = 8;
/// Maximum number of further ranges in a piece. Each of its watchers scans all its changes.
const OTHERS_MAX: usize = 64;

/// Whether the index has all changes from revision `from` on.
pub(super) fn is_indexed(sources: &Sources, from: i64) -> bool {
    from > sources.applied.compacted() && from <= sources.tail.last()
}

/// Reads a piece with the changes of `ranges` from revision `from` on, which must be [indexed](is_indexed). `None` if they are not narrow,
/// or were compacted meanwhile. It also gets as many of the `others` as fit, each from its own revision on. Those must ascend from `from`.
///
/// # Errors
/// [`crate::Error::Storage`].
pub(super) fn read(
    sources: &Sources,
    ranges: &[KeyRange],
    from: i64,
    others: &[(KeyRange, i64)],
) -> Result<Option<Piece>> {
    let (engine, newest) = (&sources.engine, sources.tail.last());
    let mut limits = ChangeLimits { changes: sources.config.narrow_changes_max, work: WORK_MAX };
    if limits.changes == 0 {
        return Ok(None);
    }
    let (_pin, mut last) = (engine.pin(), newest);
    let mut found = loop {
        if let Some(found) = engine.changes(ranges, (from, last), &mut limits)? {
            break found;
        }
        let revisions = (last - from) / SPARSENESS as i64;
        if limits.work == 0 || revisions < (SPARSENESS * limits.changes) as i64 {
            return Ok(None);
        }
        last = from + revisions;
    };
    found.sort_unstable_by_key(|meta| meta.modified);
    let mut bytes = 0;
    for changes in found.chunk_by(|one, other| one.modified.main == other.modified.main) {
        if bytes >= PIECE_BYTES {
            last = changes[0].modified.main - 1;
            break;
        }
        bytes += size(changes);
    }
    found.retain(|meta| meta.modified.main <= last);

    let mut covered = Vec::from_iter(ranges.iter().map(|range| (range.clone(), from)));
    let mut known = BTreeSet::from_iter(ranges.iter().map(bounds));
    let others = others.iter().filter(|(range, from)| *from <= last && known.insert(bounds(range)));
    for (range, from) in others.take(OTHERS_MAX) {
        limits.changes = sources.config.narrow_changes_max.saturating_sub(found.len());
        let Some(more) = engine.changes(std::slice::from_ref(range), (*from, last), &mut limits)? else {
            break;
        };
        bytes += size(&more);
        if bytes > PIECE_BYTES {
            break;
        }
        found.extend(more);
        covered.push((range.clone(), *from));
    }
    // Ranges may overlap.
    found.sort_unstable_by_key(|meta| meta.modified);
    found.dedup_by_key(|meta| meta.modified);
    covered.sort_unstable_by(|one, other| bounds(&one.0).cmp(&bounds(&other.0)));
    Ok(Some(Piece::new((from, last), last == newest, with_values(engine, found)?, Origin::Index(covered))))
}

/// Reads the stored values of `versions`. The caller must have held a pin since before it found them.
///
/// # Errors
/// [`crate::Error::Storage`].
pub(super) fn with_values(engine: &Engine, versions: Vec<KeyMeta>) -> Result<Vec<StoredChange>> {
    let mut values =
        engine.stored_values(versions.iter().filter_map(|meta| meta.value.as_ref()))?.into_iter();
    let change = |KeyMeta { key, create, modified, version, lease, value }| {
        let put = value.as_ref().map(|_| {
            // Copied, since each may be a slice of another entry of the log.
            let value = Bytes::copy_from_slice(values.next().expect("one for each put").stored());
            PutChange { create, version, lease, value }
        });
        let change = KeyChange { revision: modified.main, sub: modified.sub, key, put, previous: None };
        StoredChange::new(change, value.as_ref().and_then(Value::compression), engine)
    };
    versions.into_iter().map(change).collect()
}

/// As [`KeyChange::size`], for all of `versions`.
fn size(versions: &[KeyMeta]) -> usize {
    versions
        .iter()
        .map(|meta| meta.key.len() + meta.value.as_ref().map_or(0, Value::len) + CHANGE_OVERHEAD)
        .sum()
}
