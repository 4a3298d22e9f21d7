//! Lists the keys that are attached to a lease.

use bytes::Bytes;
use engine::{Direction, Engine, KeyRange, Space};

use super::view::after;
use crate::state::{attachment_key, attachments};
use crate::types::Result;

/// Keys read from the index at a time.
const CHUNK_KEYS: usize = 1024;

/// The keys that the applied state attaches to a lease, in key order.
pub(crate) fn attached_keys(engine: &Engine, lease: i64) -> Result<Vec<Bytes>> {
    let mut remaining = attachments(lease);
    let revision = engine.revision();
    let (mut keys, mut chunk) = (Vec::new(), Vec::new());
    loop {
        engine.scan(Space::Lease, &remaining, revision, Direction::Forward, CHUNK_KEYS, &mut chunk)?;
        let Some(last) = chunk.last() else { return Ok(keys) };
        remaining.start = after(&last.key);
        let is_full = chunk.len() == CHUNK_KEYS;
        keys.extend(chunk.drain(..).map(|attached| attached.key.slice(8..)));
        if !is_full {
            return Ok(keys);
        }
    }
}

/// The first `limit` of `keys` that are attached to a lease at `revision`.
pub(crate) fn first_attached(
    engine: &Engine,
    lease: i64,
    keys: &KeyRange,
    revision: i64,
    limit: usize,
) -> Result<Vec<Bytes>> {
    let end = keys.end.as_ref().map(|end| attachment_key(lease, end)).or_else(|| attachments(lease).end);
    let (range, mut found) = (KeyRange { start: attachment_key(lease, &keys.start), end }, Vec::new());
    engine.scan(Space::Lease, &range, revision, Direction::Forward, limit, &mut found)?;
    Ok(found.into_iter().map(|attached| attached.key.slice(8..)).collect())
}
