//! Holds long-poll requests for watch events until one of their keys changes, or they time out.
//!
//! One task looks up each applied change in an index of the polls' keys, and wakes only the polls that match.
//! The task sleeps while no poll is waiting.
//!
//! INVARIANT: a poll that is still waiting needs no change up to `position`, the last revision that the task
//! has checked.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::wants::Cover;
use crate::replica::{Batch, Recent, Tail};
use crate::watch::hub::WatcherId;
use crate::watch::interest::Interest;

/// The long polls that wait for changes.
#[derive(Default)]
pub(super) struct ParkedPolls {
    inner: Mutex<Inner>,
    first_parked: Notify,
}

#[derive(Default)]
struct Inner {
    position: i64,
    /// The parked long polls, by member and cohort.
    polls: BTreeMap<WatcherId, Poll>,
    interest: Interest,
    /// Number of polls ever parked.
    count: u64,
}

struct Poll {
    number: u64,
    keys: Cover,
    /// The revision up to which the poll has seen the changes.
    after: i64,
    wake: oneshot::Sender<i64>,
}

/// A guard that unregisters a parked long poll if its future is dropped.
struct Parked<'a> {
    polls: &'a ParkedPolls,
    id: WatcherId,
    number: u64,
}

impl ParkedPolls {
    /// Waits until a change above `after` may affect `keys`, the poll is released, or `timeout` is ready.
    /// Returns a revision up to which `keys` are known to be unchanged since `after`.
    pub(super) async fn wait(
        &self,
        tail: &Tail,
        id: WatcherId,
        keys: &Cover,
        after: i64,
        timeout: impl Future<Output = ()>,
    ) -> i64 {
        let (wake, mut woken) = oneshot::channel();
        let parked = {
            let mut inner = self.inner.lock();
            inner.release(id);
            // The task may be past `after` already.
            match tail.read(after) {
                Recent::Batches(batches)
                    if !batches.iter().any(|batch| concerns(batch.outline(), keys, after)) =>
                {
                    if inner.polls.is_empty() {
                        inner.position = batches.last().map_or(after, |batch| batch.outline().last);
                        self.first_parked.notify_one();
                    }
                }
                _ => return after,
            }
            // A poll that read the log can be ahead of the tail, and so can the position that it set.
            inner.position = inner.position.min(tail.last());
            inner.count += 1;
            let number = inner.count;
            keys.intervals().iter().for_each(|keys| inner.interest.insert(keys, id));
            inner.polls.insert(id, Poll { number, keys: keys.clone(), after, wake });
            Parked { polls: self, id, number }
        };
        tokio::select! {
            biased;
            quiet = &mut woken => return quiet.unwrap_or(after),
            () = timeout => drop(parked),
        }
        woken.try_recv().unwrap_or(after)
    }

    /// Wakes the long poll with this ID, if it is parked.
    pub(super) fn release(&self, id: WatcherId) {
        self.inner.lock().release(id);
    }

    /// Wakes the parked polls that new changes in `tail` may concern. Never returns.
    pub(super) async fn run(&self, tail: &Tail) {
        loop {
            let position = self.inner.lock().advance(tail);
            match position {
                Some(position) => tail.until(position + 1).await,
                None => self.first_parked.notified().await,
            }
        }
    }
}

impl Inner {
    /// Wakes the polls that the tail's new changes may concern. Returns the revision reached, if any polls
    /// remain parked.
    fn advance(&mut self, tail: &Tail) -> Option<i64> {
        if self.polls.is_empty() {
            return None;
        }
        let Recent::Batches(batches) = tail.read(self.position) else {
            while let Some((id, _)) = self.polls.first_key_value() {
                self.release(*id);
            }
            return None;
        };
        for batch in batches.iter().map(|batch| batch.outline()) {
            let mut concerned = Vec::new();
            if batch.large.is_some() {
                let polls = self.polls.iter().filter(|(_, poll)| concerns(batch, &poll.keys, poll.after));
                concerned.extend(polls.map(|(id, _)| *id));
            }
            for change in &batch.changes {
                let is_news = |id: &&WatcherId| self.polls[*id].after < change.revision;
                self.interest.each(&change.key, |ids| concerned.extend(ids.iter().filter(is_news)));
                concerned.drain(..).for_each(|id| self.release(id));
            }
            concerned.into_iter().for_each(|id| self.release(id));
            self.position = batch.last;
        }
        (!self.polls.is_empty()).then_some(self.position)
    }

    fn release(&mut self, id: WatcherId) {
        let Some(poll) = self.polls.remove(&id) else { return };
        poll.keys.intervals().iter().for_each(|keys| self.interest.remove(keys, id));
        // The poll may have been dropped.
        let _ = poll.wake.send(self.position.max(poll.after));
    }
}

impl Drop for Parked<'_> {
    fn drop(&mut self) {
        let mut inner = self.polls.inner.lock();
        if inner.polls.get(&self.id).is_some_and(|poll| poll.number == self.number) {
            inner.release(self.id);
        }
    }
}

fn concerns(batch: &Batch, keys: &Cover, after: i64) -> bool {
    batch.large.as_ref().is_some_and(|large| large.revision > after && keys.touches(&large.keys))
        || batch.changes.iter().any(|change| change.revision > after && keys.contains(&change.key))
}
