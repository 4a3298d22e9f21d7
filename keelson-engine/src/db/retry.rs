//! Retrying a serializable transaction until it commits.
//!
//! The first attempts are optimistic. The next ones reserve the keys that earlier ones used. If they still conflict, the closure uses
//! other keys each time, and all keys are reserved. Then only the closure's own writes, or a revocation, can cause a conflict.

use std::sync::Arc;
use std::time::Duration;

use super::key_set::KeySet;
use super::threads::now;
use super::{Db, Transaction};
use crate::error::Error;

/// Attempts without a reservation. Short transactions get more: retrying costs them less than queueing.
const OPTIMISTIC_ATTEMPTS: u32 = 3;
const OPTIMISTIC_ATTEMPTS_IF_SHORT: u32 = 16;
/// The longest attempt of a short transaction, with its wait for the conflicting commit.
const SHORT: Duration = Duration::from_millis(20);
/// Conflicts in a row in spite of a reservation, after which all keys are reserved.
const MISSES_MAX: u32 = 2;
const ATTEMPTS_MAX: u32 = 32;
/// Each revocation at least doubles the next deadline.
const REVOCATIONS_MAX: u32 = 4;
/// A reservation's deadline is this plus twice the closure's longest run.
const GRACE: Duration = Duration::from_millis(100);

/// As [`Db::transact`]; also returns the revision.
pub(super) fn transact<T, E: From<Error>>(
    db: &Db,
    mut run: impl FnMut(&mut Transaction) -> Result<T, E>,
) -> Result<(T, i64), E> {
    let (mut attempts, mut misses, mut revocations) = (0, 0, 0);
    let (mut used, mut longest) = (None::<Arc<KeySet>>, Duration::ZERO);
    while attempts < ATTEMPTS_MAX && revocations < REVOCATIONS_MAX {
        let keys = if misses < MISSES_MAX { used.clone() } else { Some(Arc::new(KeySet::all())) };
        let reservation = keys.map(|keys| db.sequencer().reserve(&keys)).transpose()?;
        let (mut transaction, began) = (db.begin_serializable(), now());
        if let Some(reservation) = &reservation {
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
            return Ok((result, placed?.wait()?));
        }
        attempts += 1;
        let optimistic =
            if now() - began < SHORT { OPTIMISTIC_ATTEMPTS_IF_SHORT } else { OPTIMISTIC_ATTEMPTS };
        if attempts >= optimistic || used.is_some() {
            transaction.add_used_keys(Arc::make_mut(used.get_or_insert_default()));
        }
    }
    Err(E::from(Error::Refused(format!(
        "the transaction invalidates its own reads: in each of {attempts} attempts its closure changed a key that it uses through the Db, \
         or waited for a thread that did; write through the transaction instead"
    ))))
}
