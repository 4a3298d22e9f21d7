//! Read-ahead for a range read (list) that has missed the page cache. It runs on the disk reader threads.
//!
//! Values are stored in write order, so a list in key order would take one request to the disk for each
//! value. Instead, a read-ahead task (a LOAD) looks thousands of keys ahead, and reads their values in file
//! order. It keeps the values in its own memory, because the page cache may be too small to also hold the
//! data between them.
//!
//! A coalesced read (extent) is far longer than a value, so each value is first tried in the page cache. A
//! miss costs a disk request, so a load stops trying once misses are frequent.
//!
//! A load stays within `--answer-memory-bytes`, and each of its reads counts against the list's share of CPU
//! time. A list that covers a large part of the store also reads the data around each value, for its later
//! pages. A range that ends where a prefix ends counts as a page of that prefix's list.
//!
//! INVARIANT: a load is a task of its own, so it releases its files even if the list is never polled again.

use std::pin::pin;
use std::sync::Arc;

use engine::compression::StoredValue;
use engine::{Extent, Space, Value};
use futures_util::{StreamExt as _, stream};
use tokio::task::JoinSet;

use super::cursor::Cursor;
use crate::admission::Pacer;
use crate::eval::{EngineView, Row, RowValue};
use crate::types::{Error, Result};

/// Maximum number of queued or running disk reads for one read-ahead.
const READS_MAX: usize = 4;
/// The CPU time charged to a list for each read, in microseconds: the kernel allocates, fills and copies
/// about 64 KiB of pages.
const READ_COST_US: u64 = 150;
/// Number of page cache misses after which a read-ahead stops trying the cache. Every `HITS_PER_MISS` hits
/// allow one more miss.
const MISSES_MAX: usize = 2;
const HITS_PER_MISS: usize = 4;

/// Limits on one read-ahead.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) keys: usize,
    /// Memory limit. The last row may exceed it.
    pub(super) bytes: usize,
    pub(super) keys_only: bool,
    /// Number of keys in the list's range, including those of later pages.
    pub(super) range_keys: u64,
}

/// The result of [`load`].
pub(super) struct Loaded {
    pub(super) rows: Vec<Row>,
    /// The value of each loaded row.
    pub(super) values: Vec<StoredValue>,
    /// A cursor positioned after the loaded rows.
    pub(super) cursor: Cursor,
    /// Bytes of memory that the rows and values use.
    pub(super) bytes: usize,
}

/// Loads the rows at `cursor`. Dropping the future cancels the reads that have not started.
///
/// # Errors
/// [`Error::Compacted`], [`Error::Storage`], [`Error::Stopped`].
pub(super) async fn load(cursor: Cursor, limits: Limits, pacer: Pacer) -> Result<Loaded> {
    let mut task = JoinSet::from_iter([read(cursor, limits, pacer)]);
    task.join_next().await.expect("it has a task").unwrap_or(Err(Error::Stopped))
}

/// The value of a row that [`Cursor::step`] returned.
pub(super) fn value_of(row: &Row) -> &Value {
    match &row.value {
        RowValue::Stored(value) => value,
        RowValue::Memory(_) | RowValue::Elsewhere { .. } => unreachable!("it is a row of the index"),
    }
}

async fn read(cursor: Cursor, limits: Limits, pacer: Pacer) -> Result<Loaded> {
    let (engine, disk) = (Arc::clone(&cursor.remote.engine), cursor.remote.disk.clone());
    let pin = Arc::new(engine.pin());
    let (mut loaded, extents) = disk.run(move || plan(cursor, limits)).await?;
    let start = move |extent: Extent| {
        let (engine, pin) = (Arc::clone(&engine), Arc::clone(&pin));
        disk.start(move || {
            // A read may outlast a canceled load.
            let _pin = pin;
            engine.read_extent(&extent)
        })
    };
    let paced = stream::iter(extents).then(move |extent| in_turn(pacer.clone(), extent));
    let mut reads = pin!(paced.map(start).buffer_unordered(READS_MAX));
    while let Some(values) = reads.next().await {
        for (number, value) in values.map_err(|_| Error::Stopped)?? {
            loaded.values[number] = value;
        }
    }
    Ok(loaded)
}

async fn in_turn(pacer: Pacer, extent: Extent) -> Extent {
    pacer.charge(READ_COST_US).await;
    extent
}

/// Scans the rows at `cursor`, and reads the values that are in the page cache. Other values are left empty;
/// the returned extents are the disk reads that they need.
fn plan(mut cursor: Cursor, limits: Limits) -> Result<(Loaded, Vec<Extent>)> {
    let engine = Arc::clone(&cursor.remote.engine);
    let (mut rows, mut values, mut pointers, mut bytes) = (Vec::new(), Vec::new(), Vec::new(), 0);
    // The pages of one list must all count as parts of it, or the last ones would read value by value.
    let list_keys = match cursor.enclosing_prefix() {
        Some(prefix) => engine.count(Space::Kv, &prefix, engine.revision())?,
        None => 0,
    };
    cursor.step(&EngineView::latest(&engine), limits.keys, &mut rows)?;
    let mut hits = 0;
    for (number, row) in rows.iter().enumerate() {
        let (value, len) = match value_of(row) {
            _ if limits.keys_only => (StoredValue::default(), 0),
            Value::Inline(value) => (StoredValue::plain(value.clone()), value.len()),
            value @ Value::Pointer(pointer) => {
                let tries = pointers.len() < MISSES_MAX + hits / HITS_PER_MISS;
                let cached =
                    tries.then(|| engine::cached_only(|| engine.stored_values(std::iter::once(value))));
                let cached = cached.flatten().transpose()?.and_then(|mut values| values.pop());
                match cached {
                    Some(_) => hits += 1,
                    None => pointers.push((number, *pointer)),
                }
                (cached.unwrap_or_default(), pointer.len as usize)
            }
        };
        values.push(value);
        bytes += size_of::<(Row, StoredValue)>() + row.key.len() + len;
        if bytes >= limits.bytes {
            cursor.go_behind(&row.key);
            break;
        }
    }
    rows.truncate(values.len());
    rows.shrink_to_fit();
    Ok((
        Loaded { rows, values, cursor, bytes },
        engine.plan_extents(pointers, limits.range_keys.max(list_keys)),
    ))
}
