//! Requests that all clients send at once and without a pause, in place of their next operations.
//!
//! Some bugs show only if two leaders evaluate conflicting requests within a few milliseconds: writes of a
//! key while its range moves, or puts with a lease while it is revoked. Clients that pause between requests
//! and spread them over many keys hardly ever cause that. Nor do they leave the revision unchanged for
//! several moves between replica sets, so there is also a burst of reads, with the usual pauses.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::op::{Put, Range, Request};
use crate::workload::chance::value;
use crate::workload::knowledge::Knowledge;
use crate::workload::mixed::plain_key;

/// The most frequent key of the mixed profile, so ordinary requests contend for it too.
pub(crate) const HOT_KEY: Bytes = Bytes::from_static(b"a/00");

/// Number of puts with the lease before its revocation, and after it. The first ones open the lease.
const LEASE_PUTS: (usize, usize) = (18, 18);

/// The burst in progress. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Bursts(Arc<Mutex<Option<Burst>>>);

#[derive(Debug)]
enum Burst {
    HotKey {
        left: u32,
    },
    Reads {
        left: u32,
    },
    /// Uses the lease that is newest when the burst's first request is generated.
    Lease {
        id: Option<i64>,
        sent: usize,
    },
}

impl Bursts {
    /// Starts a burst of `puts` puts to [`HOT_KEY`]. They have no lease, so that the key's owner evaluates
    /// them.
    pub(crate) fn put_hot_key(&self, puts: u32) {
        *self.0.lock() = Some(Burst::HotKey { left: puts });
    }

    /// Starts puts of different keys with one lease, which is revoked in the middle of them.
    pub(crate) fn revoke_busy_lease(&self) {
        *self.0.lock() = Some(Burst::Lease { id: None, sent: 0 });
    }

    /// Starts a burst of `reads` requests that list or count all keys.
    pub(crate) fn only_read(&self, reads: u32) {
        *self.0.lock() = Some(Burst::Reads { left: reads });
    }

    /// Whether clients should skip their pauses between requests.
    pub(super) fn is_hurried(&self) -> bool {
        !matches!(*self.0.lock(), None | Some(Burst::Reads { .. }))
    }

    /// The next request, if a burst is in progress.
    pub(super) fn take(&self, known: &mut Knowledge) -> Option<Request> {
        let mut burst = self.0.lock();
        let request = burst.as_mut()?.next(known);
        if request.is_none() {
            *burst = None;
        }
        request
    }
}

impl Burst {
    fn next(&mut self, known: &mut Knowledge) -> Option<Request> {
        let (key, lease) = match self {
            Burst::HotKey { left } => {
                *left = left.checked_sub(1)?;
                (HOT_KEY, 0)
            }
            Burst::Reads { left } => {
                *left = left.checked_sub(1)?;
                let count_only = left.is_multiple_of(2);
                return Some(Request::Range(Range { count_only, keys_only: true, ..Range::everything() }));
            }
            Burst::Lease { id, sent } => {
                let (lease, number) = (*id.insert(id.or(known.leases.last().copied())?), *sent);
                *sent += 1;
                if number == LEASE_PUTS.0 {
                    return Some(Request::Revoke { id: lease });
                }
                (Some(plain_key(number)).filter(|_| number <= LEASE_PUTS.0 + LEASE_PUTS.1)?, lease)
            }
        };
        let value = value(known.number(), 0);
        Some(Request::Put(Put { key, value, lease, prev_kv: true, ..Put::default() }))
    }
}
