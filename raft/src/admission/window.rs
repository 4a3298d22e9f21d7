//! The write window: bounds the bytes of writes that a member has in flight. Further writes wait in the fair
//! queue, which is bounded too.
//!
//! A write is admitted while the window is not full, whatever its own size: so the window is exceeded by one
//! write at most, and a large write does not starve. Class `system` also has a window of its own, so that a
//! client's heartbeat need not wait for other writes to commit.
//!
//! A queued write waits for as long as the member commits others: its client's deadline ends the wait, by
//! dropping the permit.
//!
//! INVARIANT: while writes wait, at least one is in flight, whose completion admits the next.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::fair_queue::{FairQueue, Flow};
use super::pressure::Pressure;
use super::stats::ClassCounters;
use super::window_size::{LATE, WindowSize};
use crate::types::policy::Class;

/// Maximum number of queued writes per class, however small they are.
const WAITING_MAX: usize = 32_768;
/// The size of the common write window divided by this gives the size of the separate window for class
/// `system`.
const FIRST_CLASS_DIVISOR: u64 = 2;
/// The cost below which a write counts as small. Larger batches save CPU time for small writes; for large
/// writes they only delay heartbeats.
const SMALL_WRITE_BYTES: u64 = 32 << 10;
/// How long heartbeats count as late after a backlog. The throttle clears each backlog, but under overload
/// another soon follows.
const BACKLOG_MEMORY: Duration = Duration::from_secs(5);
/// Multiplies the weights of `system` and `default` while heartbeats are late. The queue shares out bytes,
/// but a small write, such as an event, takes nearly the CPU time of a large one.
const SHORTAGE_WEIGHT_FACTOR: u32 = 32;

/// The sizes of the write window and its queue, in bytes, from the policy.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sizes {
    pub(super) window: u64,
    pub(super) queue: u64,
}

/// Bounds the bytes of writes in flight, and queues further writes.
#[derive(Default)]
pub(super) struct Window {
    state: Mutex<State>,
    pub(super) pressure: Arc<Pressure>,
}

#[derive(Default)]
struct State {
    size: WindowSize,
    in_flight: u64,
    /// Bytes in flight in the separate window of class `system`.
    first_class_in_flight: u64,
    /// When a write of the common window last succeeded while others waited.
    advanced_at: Option<Instant>,
    heartbeats_late_at: Option<Instant>,
    /// The queued writes. Sending on a write's channel admits it; dropping the sender sheds it.
    queue: FairQueue<oneshot::Sender<()>>,
}

/// A write's place in the window, until it is dropped.
pub(crate) struct Permit<'a> {
    window: &'a Window,
    flow: Flow,
    cost: u64,
    admitted_at: Instant,
    /// How long the write was queued.
    waited: Duration,
    /// Once the write has succeeded, its cost beyond the estimate.
    extra_cost: Option<u64>,
    /// Whether the write succeeded and had to wait for a raft commit of its own.
    is_committed: bool,
    place: Place,
}

enum Place {
    Common,
    FirstClass,
    Queued(oneshot::Receiver<()>),
}

impl State {
    fn are_heartbeats_late(&self) -> bool {
        self.heartbeats_late_at.is_some_and(|at| at.elapsed() < BACKLOG_MEMORY)
    }

    fn admit(&mut self, cost: u64) {
        self.size.admit(self.in_flight, cost);
        self.in_flight += cost;
    }

    fn admit_queued(&mut self) {
        while self.size.has_room(self.in_flight)
            && let Some((cost, admit)) = self.queue.pop()
        {
            if admit.send(()).is_ok() {
                self.admit(cost);
            }
        }
    }
}

impl Window {
    /// Throttles other writes if a backlog of this `age` makes heartbeats late. See
    /// [`crate::Store::note_heartbeat_backlog`].
    pub(super) fn note_heartbeat_backlog(&self, age: Duration) {
        let mut state = self.state.lock();
        if age > LATE {
            state.size.throttle();
            state.heartbeats_late_at = Some(Instant::now());
            self.pressure.note_late(age);
        }
        state.size.note_slice();
        state.admit_queued();
    }

    pub(super) fn are_heartbeats_late(&self) -> bool {
        self.state.lock().are_heartbeats_late()
    }

    /// Admits a write at once, or queues it: see [`Permit::is_queued`].
    pub(super) fn enter(&self, mut flow: Flow, cost: u64, sizes: Sizes) -> Permit<'_> {
        let mut state = self.state.lock();
        state.size.configure(sizes.window, sizes.queue);
        let place = if flow.class == Class::System
            && state.first_class_in_flight < sizes.window / FIRST_CLASS_DIVISOR
        {
            state.first_class_in_flight += cost;
            Place::FirstClass
        } else if state.queue.is_empty() && state.size.has_room(state.in_flight) {
            state.admit(cost);
            Place::Common
        } else {
            if matches!(flow.class, Class::System | Class::Default) && state.are_heartbeats_late() {
                flow.weight *= SHORTAGE_WEIGHT_FACTOR;
            }
            let (admit, admitted) = oneshot::channel();
            state.queue.push(&flow, cost, admit);
            // One write may always wait, however large.
            while matches!(state.queue.load(flow.class), (len, bytes) if len > WAITING_MAX || len > 1 && bytes > sizes.queue)
            {
                state.queue.evict(flow.class);
            }
            Place::Queued(admitted)
        };
        Permit {
            window: self,
            flow,
            cost,
            admitted_at: Instant::now(),
            waited: Duration::ZERO,
            extra_cost: None,
            is_committed: false,
            place,
        }
    }
}

impl Permit<'_> {
    pub(super) fn is_queued(&self) -> bool {
        matches!(self.place, Place::Queued(_))
    }

    /// Waits until the write is admitted. Returns `false` if it is shed, or if `timeout` passes without any
    /// other write succeeding.
    pub(super) async fn wait(&mut self, timeout: Duration, counters: &ClassCounters) -> bool {
        let Place::Queued(admitted) = &mut self.place else { return true };
        let _wait = counters.start_wait();
        let mut since = Instant::now();
        let is_admitted = loop {
            if let Ok(admitted) = tokio::time::timeout_at(since + timeout, &mut *admitted).await {
                break admitted.is_ok();
            }
            match self.window.state.lock().advanced_at {
                Some(at) if at > since => since = at,
                _ => break false,
            }
        };
        if is_admitted {
            let now = Instant::now();
            (self.place, self.waited, self.admitted_at) = (Place::Common, now - self.admitted_at, now);
        }
        is_admitted
    }

    /// Marks the write as successful, and charges its client for work that the estimate did not cover.
    pub(crate) fn charge(&mut self, cost: u64, is_committed: bool) {
        (self.extra_cost, self.is_committed) = (Some(cost), is_committed);
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        if let Place::Queued(admitted) = &mut self.place {
            // It may have been admitted just now. If not, its entry in the queue is skipped.
            admitted.close();
            if admitted.try_recv().is_err() {
                return;
            }
        }
        // A rejection, or a write that changes nothing, is quicker than any commit, so it says nothing about
        // the window.
        let latency = self.is_committed.then(|| self.admitted_at.elapsed());
        let mut state = self.window.state.lock();
        match self.place {
            Place::FirstClass => state.first_class_in_flight -= self.cost,
            Place::Common | Place::Queued(_) => {
                state.in_flight -= self.cost;
                state.size.ease_throttle(self.cost);
            }
        }
        let is_congested = !state.queue.is_empty();
        if let Some(latency) = latency {
            let is_small = self.cost < SMALL_WRITE_BYTES;
            if is_congested || state.size.is_late(latency) {
                // A flood of large writes always queues, and must not take the lists' share.
                let lateness =
                    if is_small { state.size.lateness(self.waited + latency) } else { Duration::ZERO };
                self.window.pressure.note_late(lateness);
            }
            if is_congested && is_small && self.window.pressure.is_high() {
                state.size.restore(self.cost);
            } else {
                state.size.observe(self.cost, latency, is_congested);
            }
        }
        if !is_congested {
            return;
        }
        if self.extra_cost.is_some() && matches!(self.place, Place::Common) {
            state.advanced_at = Some(Instant::now());
        }
        if let Some(extra_cost @ 1..) = self.extra_cost {
            state.queue.charge(&self.flow, extra_cost);
        }
        state.admit_queued();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZES: Sizes = Sizes { window: 800, queue: 1000 };

    fn enter(window: &Window, class: Class, connection: u64, cost: u64) -> Permit<'_> {
        window.enter(Flow { class, weight: 1, source: 0, connection }, cost, SIZES)
    }

    async fn is_admitted(permit: &mut Permit<'_>) -> bool {
        permit.wait(Duration::from_secs(7), &ClassCounters::default()).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_window_queues_all_but_the_first_class_and_sheds_the_greedy() {
        let window = Window::default();
        let large = enter(&window, Class::Default, 1, 5000);
        assert!(!large.is_queued(), "any write fits into an empty window");
        let heartbeat = enter(&window, Class::System, 2, 400);
        assert!(!heartbeat.is_queued());
        assert!(enter(&window, Class::System, 2, 1).is_queued(), "the first class's own window is bounded");
        let [mut old, mut new] = [500, 500].map(|cost| enter(&window, Class::Default, 1, cost));
        let mut modest = enter(&window, Class::Default, 2, 100);
        drop(large);
        assert_eq!(
            [is_admitted(&mut old).await, is_admitted(&mut new).await, is_admitted(&mut modest).await],
            [true, false, true]
        );
        drop((heartbeat, old, new, modest));
        let state = window.state.lock();
        assert_eq!((state.in_flight, state.first_class_in_flight), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn late_heartbeats_throttle_other_writes_but_never_stop_them() {
        const SIZES: Sizes = Sizes { window: 2 << 20, queue: 1 << 30 };
        let window = Window::default();
        let enter = |class| window.enter(Flow { class, weight: 1, source: 0, connection: 0 }, 4096, SIZES);
        let commit = |class| {
            Vec::from_iter(std::iter::repeat_with(|| enter(class)).take_while(|permit| !permit.is_queued()))
                .len()
        };
        window.note_heartbeat_backlog(LATE);
        assert_eq!(commit(Class::Default), 512, "a short backlog is normal");
        // The throttle, and the allowance of two slices or one.
        for (class, want) in [(Class::System, 256 + 4 + 4), (Class::Default, 4 + 2)] {
            window.note_heartbeat_backlog(2 * LATE);
            assert_eq!(commit(class), want, "{class:?}");
        }
        let recovery = (0..100).position(|_| commit(Class::Default) == 512);
        assert!(matches!(recovery, Some(15..=25)), "{recovery:?} commits");
    }

    #[tokio::test(start_paused = true)]
    async fn throttled_writes_keep_their_share_of_the_slices_however_long_a_commit_takes() {
        const SIZES: Sizes = Sizes { window: 2 << 20, queue: 1 << 30 };
        for (cost, want) in [(4 << 10, 4 + 200), (400 << 10, 1 + 2)] {
            let window = Window::default();
            window.note_heartbeat_backlog(2 * LATE);
            let flow = Flow { class: Class::Default, weight: 1, source: 0, connection: 0 };
            let writes: Vec<_> = (0..1000).map(|_| window.enter(flow, cost, SIZES)).collect();
            (1..100).for_each(|_| window.note_heartbeat_backlog(2 * LATE));
            assert_eq!(window.state.lock().in_flight / cost, want, "{cost} bytes");
            drop(writes);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn events_yield_to_other_writes_while_heartbeats_are_late_but_never_starve() {
        const SIZES: Sizes = Sizes { window: 1, queue: 1 << 30 };
        for (since_backlog, want) in [(Duration::ZERO, 64), (BACKLOG_MEMORY, 2)] {
            let window = Window::default();
            window.note_heartbeat_backlog(2 * LATE);
            tokio::time::sleep(since_backlog).await;
            let enter =
                |class, weight| window.enter(Flow { class, weight, source: 0, connection: 0 }, 4096, SIZES);
            let in_flight = enter(Class::Default, 16);
            let mut event = enter(Class::Events, 8);
            let others: Vec<_> = (0..100).map(|_| enter(Class::Default, 16)).collect();
            drop(in_flight);
            let Place::Queued(admitted) = &mut event.place else { panic!("the window is full") };
            let ahead = others.into_iter().position(|_completed| !admitted.is_empty());
            assert_eq!(ahead, Some(want));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_that_gives_up_leaves_nothing_behind() {
        let window = Window::default();
        let first = enter(&window, Class::Default, 1, 800);
        let mut late = enter(&window, Class::Default, 1, 100);
        assert!(!is_admitted(&mut late).await, "it times out");
        drop(late);
        let [unaware, mut next] = [800, 100].map(|cost| enter(&window, Class::Default, 1, cost));
        drop(first);
        // Admitted, but dropped before it learns of that.
        drop(unaware);
        assert!(is_admitted(&mut next).await);
        assert_eq!(window.state.lock().in_flight, 100);
    }

    #[tokio::test(start_paused = true)]
    async fn only_small_writes_that_have_queued_reduce_the_share_of_lists() {
        const SIZES: Sizes = Sizes { window: 1, queue: 1 << 30 };
        for (cost, reduces) in [(4_000, true), (100_000, false)] {
            let window = Window::default();
            let flow = Flow { class: Class::Default, weight: 1, source: 0, connection: 0 };
            window.enter(flow, cost, SIZES).charge(0, true);
            let [first, mut second, _third] = [(); 3].map(|()| window.enter(flow, cost, SIZES));
            tokio::time::sleep(Duration::from_secs(1)).await;
            drop(first);
            assert!(is_admitted(&mut second).await);
            second.charge(0, true);
            drop(second);
            assert_eq!(window.pressure.share_factor() < 1.0, reduces, "{cost} bytes");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn small_writes_that_lack_cpu_keep_the_whole_window() {
        const SIZES: Sizes = Sizes { window: 2 << 20, queue: 1 << 30 };
        for (cost, lacks_cpu, shrinks) in [(4_000, true, false), (4_000, false, true), (100_000, true, true)]
        {
            let window = Window::default();
            let flow = Flow { class: Class::Default, weight: 1, source: 0, connection: 0 };
            window.enter(flow, cost, SIZES).charge(0, true);
            let (admitted, _queued): (Vec<_>, Vec<_>) =
                (0..2_000).map(|_| window.enter(flow, cost, SIZES)).partition(|permit| !permit.is_queued());
            tokio::time::sleep(Duration::from_millis(50)).await;
            if lacks_cpu {
                window.pressure.note_delayed();
            }
            admitted.into_iter().for_each(|mut permit| permit.charge(0, true));
            assert_eq!(window.state.lock().size.bytes() < SIZES.window, shrinks, "{cost} bytes, {lacks_cpu}");
            assert_eq!(window.pressure.is_high(), lacks_cpu, "lists yield to the queued writes");
        }
    }
}
