//! Reads one page of a raft snapshot's keys for a rebuild, with their values or with the locations of those. It
//! tolerates corruption in the index and in the values. Every function blocks on the disk.

use bytes::Bytes;
use engine::{Direction, KeyMeta, KeyRange, Pointer, Value};

use super::{Clue, IndexPage, IndexRow, Location, Piece, Row, Rows, StoredRow, Want};
use crate::types::{Error, Result};

/// Maximum number of keys in a page with values, and in one read of the index.
pub(super) const KEYS_MAX: usize = 4096;
/// Bytes of keys and values after which a page with values ends.
const BYTES_MAX: usize = 1024 * 1024;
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

/// Responds to a request for a page of keys. A page with values has at most `limit` keys.
pub(super) fn page(
    want: Want,
    (keys, limit): (Keys<'_>, usize),
    value: impl Fn(&Pointer) -> std::result::Result<Bytes, Clue>,
    are_cold: impl Fn(&[Pointer]) -> bool,
) -> Result<Piece> {
    match want {
        Want::Index { after, .. } => Ok(Piece::Index(index_page(after, keys, are_cold)?)),
        Want::Rows { after, .. } => {
            let (found, is_last) = next_keys(after.as_ref(), limit, keys)?;
            let (count, rows) = (found.len(), with_values(found, value));
            Ok(Piece::Rows(Rows { is_last: is_last && rows.len() == count, rows }))
        }
        Want::Keys { after, deleted, .. } => {
            Piece::keys(with_values(keys(&range_after(after.as_ref()), deleted, limit)?, value))
        }
        _ => Err(Error::Malformed("not a request for keys".to_owned())),
    }
}

/// Reads a page of the live and deleted keys after `after`, with the locations of their values. `are_cold`
/// tests whether values miss the page cache.
fn index_page(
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

/// Reads the stored values of as many leading `keys` as fit into a page.
fn with_values(
    keys: Vec<KeyMeta>,
    read: impl Fn(&Pointer) -> std::result::Result<Bytes, Clue>,
) -> Vec<StoredRow> {
    let (mut rows, mut bytes) = (Vec::with_capacity(keys.len()), 0);
    for meta in keys {
        let ((mut row, compression, pointer), mut corrupt) = (split(meta), None);
        match pointer.as_ref().map(&read) {
            Some(Ok(stored)) => row.value = Some(stored),
            Some(Err(clue)) => corrupt = Some(clue),
            None => {}
        }
        bytes +=
            row.key.len() + pointer.map_or(row.value.as_ref().map_or(0, Bytes::len), |it| it.len as usize);
        rows.push(StoredRow { row, compression, corrupt });
        if bytes >= BYTES_MAX {
            break;
        }
    }
    rows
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
