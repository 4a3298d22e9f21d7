//! Decides whether a copy can continue with the keys that an interrupted one has written.
//!
//! Every member has the same keys as of one compaction revision. So the earlier copy is of use if its revision
//! is the new one's, whichever member it came from. A diverged member would break that rule, so each of its rows
//! is also compared with the new source's index.
//!
//! INVARIANT: a resumed copy ends with exactly the rows that its last base has listed.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::{Engine, KeyRange, Opened, Space};

use super::{IndexRow, Location, rows};
use crate::types::HOME;

/// The term of the log entries that only store the values of loaded keys.
pub(super) const VALUES_TERM: u64 = 1;

/// Whether `opened` has only keys as of the compaction revision `compacted`, and its dictionaries are the first
/// of `dictionaries`.
pub(super) fn is_resumable(opened: &Opened, compacted: i64, dictionaries: &[Bytes]) -> bool {
    let Opened { engine, state, applied } = opened;
    let (log, own) = (engine.log(), engine.dictionaries());
    let has_only_values = |bounds: engine::log::Bounds| {
        bounds.purged == (0, 0) && bounds.last.0 == VALUES_TERM && log.term_at(HOME, 1) == Some(VALUES_TERM)
    };
    // The last flush of the keys is followed by a compaction, and the last flush of all has a state.
    (applied.revision, engine.compacted()) == (compacted, 0)
        && state.as_ref().is_some_and(Bytes::is_empty)
        && log.groups() == [HOME]
        && log.bounds(HOME).is_some_and(has_only_values)
        && own.len() <= dictionaries.len()
        && own.iter().zip(dictionaries).all(|(own, listed)| own.encoded() == listed)
}

/// Removes the rows that `engine` already has from `listed`, which are all of the source's in `range`. `None`
/// if it has a row there that is not among them.
pub(super) fn without_copied(
    engine: &Engine,
    mut listed: Vec<IndexRow>,
    range: &KeyRange,
) -> engine::Result<Option<Vec<IndexRow>>> {
    let copied = engine.history(Space::Kv, range, 0, engine.revision())?;
    let mut copied: BTreeMap<_, _> =
        copied.into_iter().map(|meta| (meta.key.clone(), rows::split(meta))).collect();
    let content = |location: Location| (location.len, location.crc);
    listed.retain(|it| {
        let is_copied = copied.get(&it.row.key).is_some_and(|(row, compression, pointer)| {
            (row, *compression, pointer.as_ref().map(Location::of).map(content))
                == (&it.row, it.compression, it.location.map(content))
        });
        !(is_copied && copied.remove(&it.row.key).is_some())
    });
    Ok(copied.is_empty().then_some(listed))
}
