//! The queue's state machine. It never blocks, and takes the time as an argument.
//!
//! An item is *dirty* from `add` until a worker gets it, and *processing* while a worker has it. If it is
//! both, the worker may have read stale state, so the item is queued again when the worker is done.
//!
//! Delayed items have no tasks or timers. Instead, the next operation on the queue adds the items that are
//! due, as if each had been added on time. A worker that must wait receives the time at which the next item
//! is due.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use crate::metrics::Metrics;

/// The delay that is used if the requested one overflows the clock. No process outlives it.
const FOR_EVER: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

#[derive(Debug)]
pub(crate) struct Items<T> {
    /// The items that wait for a worker, in FIFO order. Invariant: each is dirty, not processing, and listed
    /// once.
    queue: VecDeque<T>,
    /// Items that need work, with the time they were added. Invariant: each is in `queue` or processing.
    dirty: BTreeMap<T, Instant>,
    /// Items that workers are processing, with the time they started.
    processing: BTreeMap<T, Instant>,
    /// Delayed items, each with a single due time.
    delayed: BTreeMap<T, Instant>,
    /// The items of `delayed`, ordered by due time.
    timetable: BTreeSet<(Instant, T)>,
    is_shutting_down: bool,
    /// Accumulated metrics. `metrics` adds the queue depth and in-progress durations.
    counted: Metrics,
}

/// The result of a worker's request for an item.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next<T> {
    Item(T),
    /// No item is ready. Retry when the queue changes, or at the given time, when the next delayed item is
    /// due.
    Wait(Option<Instant>),
    End,
}

impl<T: Clone + Ord> Items<T> {
    pub(crate) fn new() -> Self {
        Self {
            queue: VecDeque::new(),
            dirty: BTreeMap::new(),
            processing: BTreeMap::new(),
            delayed: BTreeMap::new(),
            timetable: BTreeSet::new(),
            is_shutting_down: false,
            counted: Metrics::default(),
        }
    }

    pub(crate) fn add(&mut self, item: T, now: Instant) {
        self.add_due(now);
        self.mark(item, now);
    }

    pub(crate) fn add_after(&mut self, item: T, delay: Duration, now: Instant) {
        self.add_due(now);
        if self.is_shutting_down {
            return;
        }
        self.counted.retries += 1;
        if delay.is_zero() {
            self.mark(item, now);
            return;
        }
        let at = now.checked_add(delay).unwrap_or_else(|| now + FOR_EVER);
        if let Some(&sooner) = self.delayed.get(&item) {
            if sooner <= at {
                return;
            }
            self.timetable.remove(&(sooner, item.clone()));
        }
        self.delayed.insert(item.clone(), at);
        self.timetable.insert((at, item));
    }

    pub(crate) fn next(&mut self, now: Instant) -> Next<T> {
        self.add_due(now);
        let Some(item) = self.queue.pop_front() else {
            let due = self.timetable.first().map(|(at, _)| *at);
            return if self.is_shutting_down { Next::End } else { Next::Wait(due) };
        };
        let since = self.dirty.remove(&item).expect("what is queued is dirty");
        self.counted.queue_duration.observe(now - since);
        let before = self.processing.insert(item.clone(), now);
        assert!(before.is_none(), "an item went to a second worker");
        Next::Item(item)
    }

    pub(crate) fn done(&mut self, item: &T, now: Instant) {
        self.add_due(now);
        let Some(since) = self.processing.remove(item) else {
            return;
        };
        self.counted.work_duration.observe(now - since);
        if self.dirty.contains_key(item) {
            self.queue.push_back(item.clone());
        }
    }

    pub(crate) fn shut_down(&mut self, now: Instant) {
        self.add_due(now);
        self.is_shutting_down = true;
        self.delayed.clear();
        self.timetable.clear();
    }

    pub(crate) fn len(&mut self, now: Instant) -> usize {
        self.add_due(now);
        self.queue.len()
    }

    pub(crate) fn metrics(&mut self, now: Instant) -> Metrics {
        self.add_due(now);
        let ages = || self.processing.values().map(|since| now - *since);
        Metrics {
            depth: self.dirty.len(),
            unfinished_work: ages().sum(),
            longest_running_processor: ages().max().unwrap_or_default(),
            ..self.counted.clone()
        }
    }

    /// Adds the delayed items that are due, each as of its due time.
    fn add_due(&mut self, now: Instant) {
        while self.timetable.first().is_some_and(|(at, _)| *at <= now) {
            let (at, item) = self.timetable.pop_first().expect("it has a first one");
            self.delayed.remove(&item);
            self.mark(item, at);
        }
    }

    fn mark(&mut self, item: T, now: Instant) {
        if self.is_shutting_down || self.dirty.contains_key(&item) {
            return;
        }
        self.counted.adds += 1;
        self.dirty.insert(item.clone(), now);
        if !self.processing.contains_key(&item) {
            self.queue.push_back(item);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone)]
    enum Step {
        Add(u8),
        AddAfter(u8, u64),
        Next,
        Done(u8),
        Pass(u64),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (0..4u8).prop_map(Step::Add),
            (0..4u8, 1..20u64).prop_map(|(item, ms)| Step::AddAfter(item, ms)),
            Just(Step::Next),
            (0..4u8).prop_map(Step::Done),
            (0..15u64).prop_map(Step::Pass),
        ]
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        /// Whatever happens: no item is with two workers, and each addition is followed by work that began
        /// after it.
        #[test]
        fn nothing_is_lost_and_nothing_done_twice_at_once(steps in prop::collection::vec(step(), 0..60)) {
            let mut now = Instant::now();
            let mut items = Items::new();
            let mut working = BTreeSet::new();
            let mut owed = BTreeSet::new();
            let mut later: Vec<(Instant, u8)> = Vec::new();
            for step in steps {
                match step {
                    Step::Add(item) => {
                        items.add(item, now);
                        owed.insert(item);
                    }
                    Step::AddAfter(item, ms) => {
                        let delay = Duration::from_millis(ms);
                        items.add_after(item, delay, now);
                        later.push((now + delay, item));
                    }
                    Step::Next => match items.next(now) {
                        Next::Item(item) => {
                            prop_assert!(working.insert(item), "{item} is with two workers");
                            prop_assert!(owed.remove(&item), "{item} did not need work");
                        }
                        Next::Wait(_) => prop_assert!(owed.is_subset(&working), "{owed:?} should be handed out"),
                        Next::End => prop_assert!(false, "nobody shut it down"),
                    },
                    Step::Done(item) => {
                        items.done(&item, now);
                        working.remove(&item);
                    }
                    Step::Pass(ms) => now += Duration::from_millis(ms),
                }
                // Of several delays of one item the soonest holds, and takes the later ones with it.
                while let Some(&(at, item)) = later.iter().filter(|(at, _)| *at <= now).min() {
                    owed.insert(item);
                    later.retain(|(other, same)| *same != item || *other < at);
                }
            }
        }
    }
}
