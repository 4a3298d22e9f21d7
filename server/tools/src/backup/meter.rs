//! Reports the progress of a backup's transfer and limits its rate, summed over all members that it reads
//! from.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use tokio::time::Instant;

/// The progress of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// Bytes that were copied.
    pub copied: u64,
    /// Total bytes to copy.
    pub new: u64,
}

pub(super) struct Meter<'a> {
    copied: Cell<u64>,
    pub(super) total: u64,
    /// The rate limit in bytes per second, if any.
    rate: Option<u64>,
    begun: Instant,
    told: RefCell<&'a mut dyn FnMut(Progress)>,
}

impl<'a> Meter<'a> {
    /// Begins the transfer of files with these sizes.
    pub(super) fn new(
        sizes: impl Iterator<Item = u64>,
        rate: Option<u64>,
        told: &'a mut dyn FnMut(Progress),
    ) -> Self {
        Meter {
            copied: Cell::new(0),
            total: sizes.fold(0, u64::saturating_add),
            rate,
            begun: Instant::now(),
            told: RefCell::new(told),
        }
    }

    /// Adds `bytes` to the copied total, reports progress, and sleeps as long as the rate limit requires.
    pub(super) async fn add(&self, bytes: u64) {
        let copied = self.copied.get() + bytes;
        self.copied.set(copied);
        self.told.borrow_mut()(Progress { copied, new: self.total });
        if let Some(rate) = self.rate {
            tokio::time::sleep_until(self.begun + Duration::from_secs_f64(copied as f64 / rate as f64)).await;
        }
    }
}
