//! Key reservations: a FIFO queue of threads that need exclusive write access to some keys, so that retried
//! transactions and range deletions do not starve.
//!
//! A reservation is granted once no earlier one of another thread overlaps it. From then on, later threads
//! cannot commit to its keys. A blocked writer joins the queue, so it waits only for those that are already
//! in it.
//!
//! Reservations only ensure progress. Every commit is still checked for conflicts.
//!
//! INVARIANTS, which rule out deadlocks
//! * A thread's reservations are adjacent in the queue, and it waits only for those before them.
//! * While its holder runs a user's code, a reservation has a deadline. After that, the first thread that
//!   waits for it revokes it.

use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::key_set::KeySet;
use super::threads::now;

/// The queue of key reservations. A granted reservation makes other threads wait before they write its keys.
#[derive(Debug, Default)]
pub(super) struct Reservations {
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    entries: Vec<Entry>,
    next_id: u64,
}

#[derive(Debug)]
struct Entry {
    id: u64,
    thread: ThreadId,
    keys: Arc<KeySet>,
    is_granted: bool,
    deadline: Option<Instant>,
    /// Notified when this reservation ends or gets a deadline.
    changed: Arc<Condvar>,
}

/// A granted reservation; it ends when dropped.
#[derive(Debug)]
pub(super) struct Reservation<'a> {
    reservations: &'a Reservations,
    id: u64,
}

impl Reservations {
    /// Joins the queue, and waits until `keys` are granted.
    pub(super) fn reserve(&self, keys: &Arc<KeySet>) -> Reservation<'_> {
        let mut queue = self.queue.lock();
        let (id, thread, at) = (queue.next_id, thread::current().id(), queue.earlier().count());
        queue.next_id += 1;
        queue.entries.insert(
            at,
            Entry {
                id,
                thread,
                keys: Arc::clone(keys),
                is_granted: false,
                deadline: None,
                changed: Arc::default(),
            },
        );
        loop {
            // Each waits for the nearest, so that the end of one does not wake the whole queue.
            let earlier = &queue.entries[..queue.earlier().count()];
            let Some(blocker) = earlier.iter().rfind(|entry| entry.keys.overlaps(keys)) else { break };
            let (blocker_id, changed) = (blocker.id, Arc::clone(&blocker.changed));
            match blocker.deadline {
                None => changed.wait(&mut queue),
                Some(deadline) if now() < deadline => _ = changed.wait_until(&mut queue, deadline),
                Some(_) => queue.remove(blocker_id),
            }
        }
        queue.entry(id).expect("it has no deadline").is_granted = true;
        Reservation { reservations: self, id }
    }

    /// Whether this thread must wait before it commits, because `is_written` holds for the keys of another
    /// thread's granted reservation. Reservations queued after this thread's first one do not count.
    pub(super) fn blocks(&self, is_written: impl Fn(&KeySet) -> bool) -> bool {
        let queue = self.queue.lock();
        let blocks = |entry: &Entry| entry.is_granted && is_written(&entry.keys);
        !queue.entries.is_empty() && queue.earlier().any(blocks)
    }

    /// Number of reservations that are not granted yet.
    #[cfg(test)]
    pub(super) fn waiting(&self) -> usize {
        self.queue.lock().entries.iter().filter(|entry| !entry.is_granted).count()
    }
}

impl Queue {
    /// The reservations queued ahead of this thread's first reservation, or the whole queue if this thread
    /// has none.
    fn earlier(&self) -> impl Iterator<Item = &Entry> {
        let thread = thread::current().id();
        self.entries.iter().take_while(move |entry| entry.thread != thread)
    }

    fn remove(&mut self, id: u64) {
        for entry in self.entries.extract_if(.., |entry| entry.id == id) {
            entry.changed.notify_all();
        }
    }

    fn entry(&mut self, id: u64) -> Option<&mut Entry> {
        self.entries.iter_mut().find(|entry| entry.id == id)
    }
}

impl Reservation<'_> {
    /// Lets other threads revoke this reservation once `time` has passed.
    pub(super) fn set_deadline(&self, time: Duration) {
        if let Some(entry) = self.reservations.queue.lock().entry(self.id) {
            entry.deadline = Some(now() + time);
            entry.changed.notify_all();
        }
    }

    /// Removes the deadline; `false` if the reservation was revoked.
    pub(super) fn clear_deadline(&self) -> bool {
        self.reservations.queue.lock().entry(self.id).and_then(|entry| entry.deadline.take()).is_some()
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.reservations.queue.lock().remove(self.id);
    }
}
