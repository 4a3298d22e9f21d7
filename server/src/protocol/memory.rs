//! The memory budget for requests that are being received or await their response. Only a member with a memory limit has one.
//!
//! A request that does not fit is rejected. It cannot wait unread: its frames would fill the HTTP/2 connection's window, and stall the
//! requests that were admitted.
//!
//! A request's class is unknown until it is decoded. So the last eighth of the budget is reserved for connections that hold little, and
//! one client's burst does not lock out the heartbeats and reads of others.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use tonic::Status;

use super::error::status;

/// A connection that holds no more than this may use the reserve.
const LIGHT_CONNECTION_BYTES: usize = 256 * 1024;

/// The budget of a member.
#[derive(Debug)]
pub(crate) struct RequestMemory {
    bytes_max: usize,
    /// The sum of all charges. Invariant: bytes <= bytes_max.
    bytes: AtomicUsize,
    rejected: AtomicUsize,
}

/// One connection's use of the budget.
#[derive(Debug)]
pub(crate) struct Account {
    budget: Arc<RequestMemory>,
    bytes: AtomicUsize,
}

/// One request's use of the budget, until it is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    account: Arc<Account>,
    bytes: AtomicUsize,
}

impl RequestMemory {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(RequestMemory { bytes_max, bytes: 0.into(), rejected: 0.into() })
    }

    pub(crate) fn account(self: &Arc<Self>) -> Arc<Account> {
        Arc::new(Account { budget: Arc::clone(self), bytes: 0.into() })
    }
}

impl Account {
    pub(crate) fn charge(self: &Arc<Self>) -> Charge {
        Charge { account: Arc::clone(self), bytes: 0.into() }
    }
}

impl Charge {
    /// Takes `bytes` more from the budget.
    ///
    /// # Errors
    /// That of [`raft::Error::TooManyRequests`] if they do not fit.
    pub(crate) fn add(&self, bytes: usize) -> Result<(), Status> {
        let Account { budget, bytes: held } = &*self.account;
        let is_light = held.load(Relaxed) + bytes <= LIGHT_CONNECTION_BYTES;
        let limit = if is_light { budget.bytes_max } else { budget.bytes_max / 8 * 7 };
        let take = |used: usize| Some(used + bytes).filter(|sum| *sum <= limit);
        if budget.bytes.fetch_update(Relaxed, Relaxed, take).is_err() {
            let rejected = budget.rejected.fetch_add(1, Relaxed) + 1;
            if rejected.is_power_of_two() {
                tracing::warn!(
                    rejected,
                    budget_bytes = budget.bytes_max,
                    "requests exceed their memory budget; raise the memory limit, or send fewer at once"
                );
            }
            return Err(status(&raft::Error::TooManyRequests));
        }
        held.fetch_add(bytes, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let bytes = *self.bytes.get_mut();
        self.account.bytes.fetch_sub(bytes, Relaxed);
        self.account.budget.bytes.fetch_sub(bytes, Relaxed);
    }
}

#[test]
fn a_burst_leaves_a_bounded_reserve_for_other_connections() {
    let budget = RequestMemory::new(8 << 20);
    let greedy = budget.account();
    let burst = greedy.charge();
    burst.add(7 << 20).unwrap();
    assert_eq!(greedy.charge().add(1).unwrap_err().message(), "etcdserver: too many requests");
    let others = [(); 5].map(|()| budget.account().charge());
    let admitted = others.each_ref().map(|charge| charge.add(LIGHT_CONNECTION_BYTES).is_ok());
    assert_eq!(admitted, [true, true, true, true, false]);
    drop((burst, others));
    assert_eq!((budget.bytes.load(Relaxed), greedy.bytes.load(Relaxed)), (0, 0));
}
