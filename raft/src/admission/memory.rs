//! Enforces the memory budget for requests that are being received or await their response. Only a member
//! with a memory limit has one.
//!
//! A request that does not fit is rejected. It cannot wait unread: its frames would fill the HTTP/2
//! connection's window, and stall the requests that were admitted.
//!
//! Class `system` may fill the whole budget. Other requests may fill 15/16 of it if their connection uses at
//! most 256 KiB, and otherwise 14/16.
//!
//! A request's class is unknown until it is decoded. Until then a small request is charged as `system`, and a
//! large one as `default`. It is then checked again with its actual class.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;

use super::stats::Stats;
use crate::types::policy::Class;
use crate::types::{Error, Result};

/// A connection that holds at most this many bytes may use part of the memory budget's reserve.
const LIGHT_CONNECTION_BYTES: usize = 256 * 1024;
/// A request up to this size is charged to class `system` while it is received, since it may be a heartbeat.
/// The size covers one HTTP/2 frame, which is decoded at once, and a request's overhead.
const SMALL_REQUEST_BYTES: usize = 24 * 1024;

/// Stands for the connection in a charge of the member itself.
const NO_CONNECTION: u64 = u64::MAX;

/// A member's memory budget for requests.
#[derive(Debug)]
pub(super) struct Memory {
    pub(super) bytes_max: usize,
    used: Mutex<Used>,
    stats: Arc<Stats>,
}

#[derive(Debug, Default)]
struct Used {
    /// Bytes in use. Invariant: the sum of `by_connection`, and at most `bytes_max`.
    bytes: usize,
    by_connection: BTreeMap<u64, usize>,
}

/// One request's use of the member's memory budget, until it is dropped. See
/// [`crate::Store::limit_request_memory`].
#[derive(Debug)]
pub struct MemoryCharge {
    memory: Arc<Memory>,
    connection: u64,
    bytes: AtomicUsize,
}

impl Memory {
    pub(super) fn new(bytes_max: usize, stats: Arc<Stats>) -> Arc<Self> {
        Arc::new(Memory { bytes_max, used: Mutex::default(), stats })
    }

    pub(super) fn charge(self: &Arc<Self>, connection: u64) -> MemoryCharge {
        MemoryCharge { memory: Arc::clone(self), connection, bytes: 0.into() }
    }

    /// Charges `bytes` for work that the member can do without, if they fit into the first half of the
    /// budget. The other half stays free for requests, which would be rejected.
    pub(super) fn charge_spare(self: &Arc<Self>, bytes: usize) -> Result<MemoryCharge> {
        let mut used = self.used.lock();
        if used.bytes.saturating_add(bytes) > self.bytes_max / 2 {
            return Err(Error::TooManyRequests);
        }
        used.bytes += bytes;
        *used.by_connection.entry(NO_CONNECTION).or_default() += bytes;
        Ok(MemoryCharge { memory: Arc::clone(self), connection: NO_CONNECTION, bytes: bytes.into() })
    }

    /// Reserves `bytes` more of the budget for a request of `class`. With 0, it only checks that the request
    /// may keep its memory.
    pub(super) fn take(&self, class: Class, connection: u64, bytes: usize) -> Result<()> {
        let mut used = self.used.lock();
        let held = used.by_connection.get(&connection).copied().unwrap_or(0).saturating_add(bytes);
        let reserved = match class {
            Class::System => 0,
            _ if held <= LIGHT_CONNECTION_BYTES => self.bytes_max / 16,
            _ => self.bytes_max / 8,
        };
        if used.bytes.saturating_add(bytes) <= self.bytes_max - reserved {
            if bytes > 0 {
                used.bytes += bytes;
                used.by_connection.insert(connection, held);
            }
            return Ok(());
        }
        drop(used);
        let rejected = self.stats.of(class).memory_limited.fetch_add(1, Relaxed) + 1;
        if rejected.is_power_of_two() {
            tracing::warn!(
                rejected,
                budget_bytes = self.bytes_max,
                "requests exceed their memory budget; raise the memory limit, or send fewer at once"
            );
        }
        Err(Error::TooManyRequests)
    }
}

impl MemoryCharge {
    /// Takes `bytes` more from the budget.
    ///
    /// # Errors
    /// [`Error::TooManyRequests`] if they do not fit.
    pub fn add(&self, bytes: usize) -> Result<()> {
        let is_small = self.bytes.load(Relaxed).saturating_add(bytes) <= SMALL_REQUEST_BYTES;
        self.memory.take(if is_small { Class::System } else { Class::Default }, self.connection, bytes)?;
        self.bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        let (bytes, mut used) = (*self.bytes.get_mut(), self.memory.used.lock());
        used.bytes -= bytes;
        if let Some(held) = used.by_connection.get_mut(&self.connection) {
            *held -= bytes;
            if *held == 0 {
                used.by_connection.remove(&self.connection);
            }
        }
    }
}

#[test]
fn a_burst_leaves_room_for_other_connections_and_for_its_own_heartbeats() {
    let memory = Memory::new(8 << 20, Arc::default());
    let burst = memory.charge(1);
    burst.add(7 << 20).unwrap();
    let others = [2, 3, 4].map(|connection| memory.charge(connection));
    assert_eq!(others.each_ref().map(|other| other.add(LIGHT_CONNECTION_BYTES).is_ok()), [true, true, false]);
    let small = memory.charge(1);
    small.add(SMALL_REQUEST_BYTES).expect("it may be a heartbeat");
    assert_eq!([Class::System, Class::Events].map(|class| memory.take(class, 1, 0).is_ok()), [true, false]);
    assert_eq!(Vec::from_iter(memory.stats.read().iter().map(|stats| stats.memory_limited)), [0, 1, 1, 0, 0]);
    drop((burst, others, small));
    let used = memory.used.lock();
    assert_eq!((used.bytes, used.by_connection.len()), (0, 0));
}
