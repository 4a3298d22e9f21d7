//! Retries a serializable transaction until it commits.
//!
//! The first attempts are optimistic. Later attempts reserve the keys that earlier attempts used, which
//! blocks other writers of those keys (see `reservations`). If conflicts continue, the caller's closure must
//! be using different keys each time, so all keys are reserved. After that, only a revoked reservation, or a
//! write that the closure makes outside the transaction, can cause a conflict.

use std::sync::Arc;
use std::time::Duration;

use super::key_set::KeySet;
use super::threads::now;
use super::{Db, Transaction};
use crate::error::Error;

/// How long a transaction retries without a reservation. For a short transaction, retrying is cheaper than
/// queueing.
const OPTIMISTIC_TIME: Duration = Duration::from_millis(100);
const OPTIMISTIC_ATTEMPTS_MIN: u32 = 3;
const OPTIMISTIC_ATTEMPTS_MAX: u32 = 256;
/// Number of consecutive conflicts despite a reservation after which the transaction reserves all keys.
const MISSES_MAX: u32 = 2;
const RESERVED_ATTEMPTS_MAX: u32 = 32;
/// Number of revoked reservations after which the transaction fails. Each revocation at least doubles the
/// next deadline.
const REVOCATIONS_MAX: u32 = 4;
/// Base duration of a reservation. Other threads may revoke it after this time plus twice the closure's
/// longest run.
const GRACE: Duration = Duration::from_millis(100);

/// Implements [`Db::transact`]: retries `run` until it commits. Returns its result and the commit's revision.
pub(super) fn transact<T, E: From<Error>>(
    db: &Db,
    mut run: impl FnMut(&mut Transaction) -> Result<T, E>,
) -> Result<(T, i64), E> {
    let (mut attempts, mut reserved_attempts, mut misses, mut revocations) = (0, 0, 0, 0);
    let optimistic_until = now() + OPTIMISTIC_TIME;
    let (mut used, mut longest) = (None::<Arc<KeySet>>, Duration::ZERO);
    while reserved_attempts < RESERVED_ATTEMPTS_MAX && revocations < REVOCATIONS_MAX {
        let keys = if misses < MISSES_MAX { used.clone() } else { Some(Arc::new(KeySet::all())) };
        let reservation = keys.map(|keys| db.sequencer().reserve(&keys, db.durability)).transpose()?;
        let (mut transaction, began) = (db.begin_serializable(), now());
        if let Some(reservation) = &reservation {
            reserved_attempts += 1;
            reservation.set_deadline(GRACE + 2 * longest);
        }
        let result = run(&mut transaction)?;
        longest = longest.max(now() - began);
        match &reservation {
            Some(reservation) if reservation.clear_deadline() => misses += 1,
            Some(_) => (misses, revocations) = (0, revocations + 1),
            None => {}
        }
        let placed = transaction.place();
        drop(reservation);
        if !matches!(placed, Err(Error::Conflict)) {
            drop(transaction);
            return Ok((result, placed?.complete()?));
        }
        attempts += 1;
        if attempts >= OPTIMISTIC_ATTEMPTS_MAX
            || attempts >= OPTIMISTIC_ATTEMPTS_MIN && now() >= optimistic_until
        {
            transaction.add_used_keys(Arc::make_mut(used.get_or_insert_default()));
        }
    }
    Err(E::from(Error::refused(format!(
        "the transaction invalidates its own reads: in each of {attempts} attempts its closure changed a key that it uses through the Db, \
         or waited for a thread that did; write through the transaction instead"
    ))))
}
