//! Reads one page of a raft snapshot's keys for a rebuild, with the locations of their values. It
//! tolerates corruption in the index. Every function blocks on the disk.

use bytes::Bytes;
use engine::{Direction, KeyMeta, KeyRange, Pointer, Value};

use super::{IndexPage, IndexRow, Location, Row};
use crate::types::{Error, Result};

/// Maximum number of keys in one read of the index.
const KEYS_MAX: usize = 4096;
/// Bytes after which a page of the index ends. Each page takes a round trip.
const INDEX_BYTES_MAX: usize = 4 * 1024 * 1024;
/// About the bytes that a row of the index takes in a message, besides its key and an inline value.
const ROW_BYTES: usize = 32;
/// Maximum bytes of values in a request by location, unless it has a single value.
const LOCATED_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Lists a snapshot's keys. The arguments are a range, whether to list deleted keys, and a limit.
pub(super) type Keys<'a> = &'a dyn Fn(&KeyRange, bool, usize) -> engine::Result<Vec<KeyMeta>>;

pub(super) fn range_after(after: Option<&Bytes>) -> KeyRange {
    after.map_or_else(KeyRange::all, |after| KeyRange::all().after(after, Direction::Forward))
}

/// Reads a page of the live and deleted keys after `after`, with the locations of their values. `are_cold`
/// tests whether values miss the page cache.
pub(super) fn index_page(
    mut after: Option<Bytes>,
    keys: Keys<'_>,
    are_cold: impl Fn(&[Pointer]) -> bool,
) -> engine::Result<IndexPage> {
    let (mut page, mut bytes) = (IndexPage { rows: Vec::new(), are_cold: false, is_last: false }, 0);
    while !page.is_last && bytes < INDEX_BYTES_MAX {
        let (found, is_last) = match next_keys(after.as_ref(), KEYS_MAX, keys) {
            Err(error) if error.is_corruption() && !page.rows.is_empty() => break,
            found => found?,
        };
        let mut found = found.into_iter();
        while bytes < INDEX_BYTES_MAX
            && let Some(meta) = found.next()
        {
            let (row, compression, pointer) = split(meta);
            bytes += ROW_BYTES + row.key.len() + row.value.as_ref().map_or(0, Bytes::len);
            page.rows.push(IndexRow { row, compression, location: pointer.as_ref().map(Location::of) });
        }
        page.is_last = is_last && found.len() == 0;
        after = page.rows.last().map(|last| last.row.key.clone());
    }
    page.are_cold = are_cold(&Vec::from_iter(page.rows.iter().filter_map(|it| Some(it.location?.pointer()))));
    Ok(page)
}

/// The pointers of a request for values by location.
///
/// # Errors
/// [`Error::Malformed`] if the response would be too large.
pub(super) fn pointers(locations: &[Location]) -> Result<Vec<Pointer>> {
    if locations.len() > 1 && locations.iter().map(|it| u64::from(it.len)).sum::<u64>() > LOCATED_BYTES_MAX {
        return Err(Error::Malformed("too many bytes of values in one request".to_owned()));
    }
    Ok(locations.iter().map(|it| it.pointer()).collect())
}

/// Splits a version into its row, which has an inline value, its value's compression, and its pointer.
pub(super) fn split(meta: KeyMeta) -> (Row, Option<(u32, u32)>, Option<Pointer>) {
    let KeyMeta { key, modified, create, version, lease, value } = meta;
    let compression =
        value.as_ref().and_then(Value::compression).map(|it| (it.original_len(), it.dictionary()));
    let (value, pointer) = match value {
        Some(Value::Inline(bytes)) => (Some(bytes), None),
        Some(Value::Pointer(pointer)) => (None, Some(pointer)),
        None => (None, None),
    };
    let row = Row { key, revision: (modified.main, modified.sub), create, version, lease, value };
    (row, compression, pointer)
}

/// At most `limit` live and deleted keys after `after`, and fewer before a corrupt part of the index. Also
/// returns whether they are the last.
fn next_keys(
    after: Option<&Bytes>,
    mut limit: usize,
    keys: Keys<'_>,
) -> engine::Result<(Vec<KeyMeta>, bool)> {
    let read = |limit: usize| {
        let mut range = range_after(after);
        let mut found = keys(&range, false, limit)?;
        range.end = found.get(limit - 1).map(|last| range_after(Some(&last.key)).start);
        found.extend(keys(&range, true, limit)?);
        found.sort_by(|a, b| a.key.cmp(&b.key));
        found.truncate(limit);
        let is_last = found.len() < limit;
        engine::Result::Ok((found, is_last))
    };
    loop {
        match read(limit) {
            Err(error) if error.is_corruption() && limit > 1 => limit = limit.div_ceil(4),
            found => return found,
        }
    }
}
