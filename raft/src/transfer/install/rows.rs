//! Reads one page of a raft snapshot's keys and values for a rebuild. It tolerates corruption in the index
//! and in the values.

use bytes::Bytes;
use engine::{Direction, KeyMeta, KeyRange, Pointer, Value};

use super::{Clue, Row, Rows, StoredRow};

/// Maximum number of keys in a page.
pub(super) const KEYS_MAX: usize = 4096;
/// Bytes of keys and values after which a page ends.
const BYTES_MAX: usize = 1024 * 1024;
/// Number of values read between yields.
pub(super) const STEP_VALUES: usize = 64;

pub(super) fn range_after(after: Option<&Bytes>) -> KeyRange {
    after.map_or_else(KeyRange::all, |after| KeyRange::all().after(after, Direction::Forward))
}

/// Reads a page of the live and deleted keys after `after`, and ends it early at a corrupt part of the index.
/// The arguments of `keys` are a range, whether to list deleted keys, and a limit.
pub(super) async fn page(
    after: Option<Bytes>,
    keys: impl Fn(&KeyRange, bool, usize) -> engine::Result<Vec<KeyMeta>>,
    value: impl Fn(&Pointer) -> Result<Bytes, Clue>,
) -> engine::Result<Rows> {
    let read = |limit: usize| {
        let mut range = range_after(after.as_ref());
        let mut found = keys(&range, false, limit)?;
        range.end = found.get(limit - 1).map(|last| range_after(Some(&last.key)).start);
        found.extend(keys(&range, true, limit)?);
        found.sort_by(|a, b| a.key.cmp(&b.key));
        found.truncate(limit);
        engine::Result::Ok(found)
    };
    let mut limit = KEYS_MAX;
    let found = loop {
        match read(limit) {
            Err(error) if error.is_corruption() && limit > 1 => limit /= 4,
            found => break found?,
        }
    };
    let count = found.len();
    let rows = with_values(found, value).await;
    Ok(Rows { is_last: count < limit && rows.len() == count, rows })
}

/// Reads the stored values of as many leading `keys` as fit into a page.
pub(super) async fn with_values(
    keys: Vec<KeyMeta>,
    read: impl Fn(&Pointer) -> Result<Bytes, Clue>,
) -> Vec<StoredRow> {
    let (mut rows, mut bytes) = (Vec::with_capacity(keys.len()), 0);
    for KeyMeta { key, modified, create, version, lease, value } in keys {
        let compression =
            value.as_ref().and_then(Value::compression).map(|it| (it.original_len(), it.dictionary()));
        let read = value.map(|value| match value {
            Value::Inline(bytes) => Ok(bytes),
            Value::Pointer(pointer) => read(&pointer),
        });
        let (stored, corrupt) =
            read.transpose().map_or_else(|clue| (None, Some(clue)), |stored| (stored, None));
        bytes += key.len()
            + stored.as_ref().map_or(0, Bytes::len)
            + corrupt.as_ref().map_or(0, |it| it.len as usize);
        let row = Row { key, revision: (modified.main, modified.sub), create, version, lease, value: stored };
        rows.push(StoredRow { row, compression, corrupt });
        if bytes >= BYTES_MAX {
            break;
        }
        if rows.len().is_multiple_of(STEP_VALUES) {
            tokio::task::yield_now().await;
        }
    }
    rows
}
