//! Implements put, delete, range deletion and compare-and-swap outside a transaction, for [`Db`] and
//! [`Keyspace`](super::Keyspace).

use std::sync::Arc;

use bytes::Bytes;

use super::effects::{Writes, encode_deletions};
use super::key_set::KeySet;
use super::scope::Scope;
use super::write_key::WriteKey;
use super::{Db, Iter, Mismatch, retry};
use crate::error::{Error, Result};
use crate::table::KeyRange;

/// Puts a key, or with `None` deletes it.
pub(super) fn one(db: &Db, scope: Scope<'_>, key: &[u8], value: Option<&[u8]>) -> Result<i64> {
    let mut writes = Writes::default();
    writes[scope.space()]
        .insert(WriteKey::new(scope.key(key).into_owned()), value.map(Bytes::copy_from_slice));
    let submitted = db.sequencer().submit(&writes, None, db.durability)?;
    drop(writes);
    db.sequencer().complete(submitted.ticket, db.durability)?;
    Ok(submitted.revision)
}

/// Deletes all keys in `range`. Reserves the range first, so only a thread with an earlier reservation can
/// cause a retry.
pub(super) fn delete_range(db: &Db, scope: Scope<'_>, range: KeyRange) -> Result<i64> {
    let (sequencer, mut keys) = (db.sequencer(), KeySet::default());
    sequencer.check_writable()?;
    keys[scope.space()].add(scope.range(range.clone()));
    let keys = Arc::new(keys);
    let reservation = sequencer.reserve(&keys, db.durability)?;
    let submitted = loop {
        let _tombstones = sequencer.engine.hold_tombstones();
        let (snapshot, space) = (db.snapshot(), scope.space());
        let basis = (&keys, snapshot.revision());
        let found = Iter::new(snapshot, scope, range.clone(), None, None).index_keys();
        let deletions = encode_deletions(space, found)?.map(|deletions| (space, deletions));
        match sequencer.submit_deletions(deletions, basis, db.durability) {
            Err(Error::Conflict) => {}
            submitted => break submitted?,
        }
    };
    drop(reservation);
    sequencer.complete(submitted.ticket, db.durability)?;
    sequencer.forget_applied();
    Ok(submitted.revision)
}

pub(super) fn compare_and_swap(
    db: &Db,
    scope: Scope<'_>,
    key: &[u8],
    expected: Option<&[u8]>,
    new: Option<&[u8]>,
) -> Result<std::result::Result<i64, Mismatch>> {
    let (mismatch, revision) = retry::transact(db, |transaction| {
        let current = transaction.scoped_get(scope, key)?;
        if current.as_deref() != expected {
            return Ok(Some(Mismatch { current }));
        }
        transaction.write(scope, key, new);
        Ok::<_, Error>(None)
    })?;
    Ok(mismatch.map_or(Ok(revision), Err))
}
