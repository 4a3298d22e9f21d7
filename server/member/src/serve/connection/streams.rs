//! Runs all streams of an HTTP/2 connection in one task, a time slice at a time.
//!
//! The runtime is fair to tasks. With a task for each stream, a connection with 10,000 busy streams would get
//! 10,000 times the share of any other, and of raft. Here it gets one slice, and then every other task and
//! socket has its turn.
//!
//! Equal slices would act before the classes of requests do: all heartbeats of a kube-apiserver share one
//! connection. So a connection with [urgent work](raft::Store::take_urgency) gets several slices in a round.
//! On a busy shard each of them would still wait for all other connections. So while an urgent connection
//! fills its slices, the others go to the back of the run queue several times before they run.
//!
//! The age of a backlog on a connection with heartbeats is reported to admission control, which then admits
//! fewer other writes. That can only give it the time of other tasks, so a backlog counts only while they
//! take more of the shard than the connection's own slices.
//!
//! `intake` limits how many streams are accepted.
//!
//! INVARIANTS
//! * Streams are polled in the order in which they became ready.
//! * A panic ends only the stream that it occurs in.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use raft::Urgency;
use tokio::sync::mpsc;
use tokio::task::{coop, yield_now};
use tokio::time::Instant;

use super::intake::Intake;
use crate::runtime::executor::Executor;

/// The length of a time slice. Once it has elapsed, a connection's task yields instead of polling another
/// stream.
pub(super) const SLICE: Duration = Duration::from_millis(1);

/// The number of time slices per scheduling round for a connection with urgent work. The connection keeps
/// this share until the end of the next round.
pub(super) const URGENT_SLICES: usize = 8;

/// Number of polls that a non-urgent connection skips before each time slice while an urgent connection is
/// backlogged. Skipping adds no delay if the thread has no other work.
const SKIPPED_TURNS: usize = 16;
/// How long an urgent connection counts as backlogged after it has used up a slice.
const SHORTAGE: Duration = Duration::from_millis(100);

/// The link between a shard's connections and admission control. A clone has the same state.
#[derive(Clone)]
pub(super) struct Priorities {
    /// Returns the shard's most urgent work since the last call; see [`raft::Store::take_urgency`].
    take_urgency: Arc<dyn Fn() -> Urgency + Send + Sync>,
    /// Reports how long heartbeats have waited; see [`raft::Store::note_heartbeat_backlog`].
    note_backlog: Arc<dyn Fn(Duration) + Send + Sync>,
    short_until: Arc<Mutex<Option<Instant>>>,
}

impl Priorities {
    pub(super) fn new(
        take_urgency: impl Fn() -> Urgency + Send + Sync + 'static,
        note_backlog: impl Fn(Duration) + Send + Sync + 'static,
    ) -> Self {
        Priorities {
            take_urgency: Arc::new(take_urgency),
            note_backlog: Arc::new(note_backlog),
            short_until: Arc::default(),
        }
    }

    fn is_short_of_time(&self) -> bool {
        let mut until = self.short_until.lock();
        until.take_if(|until| *until <= Instant::now());
        until.is_some()
    }
}

type Stream = BoxFuture<'static, ()>;

/// hyper's executor for one connection. The queue is bounded by `intake`.
#[derive(Debug, Clone)]
pub(super) struct Streams(mpsc::UnboundedSender<Stream>);

impl Streams {
    /// Starts the task. It ends once all clones of the result are dropped and all streams have ended.
    pub(super) fn spawn(executor: &Executor, priorities: Priorities, intake: Intake) -> Streams {
        let (sender, accepted) = mpsc::unbounded_channel();
        executor.spawn(Box::pin(run(accepted, priorities, intake)));
        Streams(sender)
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Streams {
    fn execute(&self, stream: F) {
        // The task is gone only if its shard has ended; dropping the stream resets it.
        let _ = self.0.send(Box::pin(stream));
    }
}

async fn run(mut accepted: mpsc::UnboundedReceiver<Stream>, priorities: Priorities, intake: Intake) {
    let slice = Slice(Mutex::new(Instant::now()));
    let mut running = FuturesUnordered::new();
    let mut batch = Vec::new();
    // The most urgent work of this round and of the last one, and the slices that this one has used up.
    let (mut current, mut previous, mut slices) = (Urgency::None, Urgency::None, 0);
    let mut backlog: Option<Backlog> = None;
    loop {
        let mut run_slice = |context: &mut Context<'_>| {
            slice.begin();
            let is_closed = loop {
                match accepted.poll_recv_many(context, &mut batch, usize::MAX) {
                    Poll::Ready(0) => break true,
                    Poll::Ready(_) => running.extend(batch.drain(..).map(|stream| slice.runs(stream))),
                    Poll::Pending => break false,
                }
            };
            while let Some(interrupted) = ready!(running.poll_next_unpin(context)) {
                running.extend(interrupted.map(|stream| slice.runs(stream)));
                if slice.is_over() {
                    return Poll::Ready(false);
                }
            }
            if is_closed { Poll::Ready(true) } else { Poll::Pending }
        };
        let mut skipped = 0;
        let is_done = poll_fn(|context| {
            if current.max(previous) == Urgency::None
                && skipped < SKIPPED_TURNS
                && priorities.is_short_of_time()
            {
                skipped += 1;
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            skipped = 0;
            // Work from before this poll was another task's.
            (priorities.take_urgency)();
            let polled = run_slice(context);
            let latest = (priorities.take_urgency)();
            if latest > current {
                current = latest;
                intake.set_slices(URGENT_SLICES);
            }
            let (urgency, earlier) = (current.max(previous), backlog.take());
            let is_done = ready!(polled);
            slices += 1;
            if urgency == Urgency::Heartbeat {
                let backlog = backlog.insert(earlier.unwrap_or_else(|| Backlog::new(slice.start())));
                (priorities.note_backlog)(backlog.add_slice(slice.start()));
            }
            if !is_done && current > Urgency::None {
                *priorities.short_until.lock() = Some(Instant::now() + SHORTAGE);
            }
            if !is_done && urgency > Urgency::None && slices < URGENT_SLICES {
                // The tasks that are ready run in between, but not those that have used up their slices.
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            Poll::Ready(is_done)
        });
        if is_done.await {
            return;
        }
        if previous > Urgency::None && current == Urgency::None {
            intake.set_slices(1);
        }
        (current, previous, slices) = (Urgency::None, current, 0);
        // A separate set polls the yield only when the runtime wakes it: a stream that becomes ready must not
        // end the pause.
        FuturesUnordered::from_iter([yield_now()]).next().await;
    }
}

/// A period during which each time slice of a connection has ended with streams still waiting to run.
struct Backlog {
    since: Instant,
    /// The start of the backlog's recent window. `served` is the connection's total run time in that window.
    recent: Instant,
    served: Duration,
}

impl Backlog {
    fn new(since: Instant) -> Self {
        Backlog { since, recent: since, served: Duration::ZERO }
    }

    /// Records a slice that has just ended. Returns the backlog's age, or zero if this connection itself has
    /// used at least half of the recent window.
    fn add_slice(&mut self, start: Instant) -> Duration {
        let now = Instant::now();
        self.served += now - start;
        if now - self.recent > 2 * SHORTAGE {
            (self.recent, self.served) = (now - (now - self.recent) / 2, self.served / 2);
        }
        if now - self.recent > 2 * self.served { now - self.since } else { Duration::ZERO }
    }
}

/// When the current slice ends.
struct Slice(Mutex<Instant>);

impl Slice {
    fn begin(&self) {
        *self.0.lock() = Instant::now() + SLICE;
    }

    fn start(&self) -> Instant {
        *self.0.lock() - SLICE
    }

    /// Whether the time slice has ended, or tokio's budget for the task is used up: no further stream could
    /// make progress.
    fn is_over(&self) -> bool {
        !coop::has_budget_remaining() || Instant::now() >= *self.0.lock()
    }

    fn runs(&self, stream: Stream) -> Running<'_> {
        Running { stream: Some(stream), slice: self }
    }
}

/// A future that runs one stream. It resolves to `None` when the stream ends, or returns the unfinished
/// stream when the time slice is used up. Resolving is the only way to stop a [`FuturesUnordered`] from
/// polling the next stream.
struct Running<'a> {
    stream: Option<Stream>,
    slice: &'a Slice,
}

impl Future for Running<'_> {
    type Output = Option<Stream>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Stream>> {
        let stream = self.stream.as_mut().expect("not polled after it has resolved");
        // The panic hook has reported a panic, as it does for a task.
        match catch_unwind(AssertUnwindSafe(|| stream.as_mut().poll(context))) {
            Ok(Poll::Ready(())) | Err(_) => Poll::Ready(None),
            Ok(Poll::Pending) if self.slice.is_over() => Poll::Ready(self.stream.take()),
            Ok(Poll::Pending) => Poll::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use hyper::rt::Executor as _;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn among_many_busy_connections_an_urgent_one_keeps_its_weight_and_none_starves() {
        use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
        let is_urgent = Arc::new(AtomicBool::new(false));
        let noted = Arc::clone(&is_urgent);
        let urgency = Priorities::new(
            move || if noted.swap(false, Relaxed) { Urgency::Heartbeat } else { Urgency::None },
            drop,
        );
        let steps: Arc<[AtomicUsize]> = (0..100).map(|_| AtomicUsize::new(0)).collect();
        for number in 0..steps.len() {
            let (steps, is_urgent) = (Arc::clone(&steps), Arc::clone(&is_urgent));
            Streams::spawn(&Executor::default(), urgency.clone(), Intake::default()).execute(async move {
                loop {
                    is_urgent.store(number == 0, Relaxed);
                    steps[number].fetch_add(1, Relaxed);
                    coop::consume_budget().await;
                }
            });
        }
        while steps[0].load(Relaxed) < 20_000 {
            yield_now().await;
        }
        for other in &steps[1..] {
            let weight = steps[0].load(Relaxed) / other.load(Relaxed).max(1);
            assert!((URGENT_SLICES..=2 * SKIPPED_TURNS).contains(&weight), "{weight}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_uninterrupted_backlog_of_heartbeats_is_reported() {
        for (urgency, others, want, why) in [
            (Urgency::Heartbeat, 2, Some(true), "other tasks take most of the time"),
            (Urgency::Heartbeat, 0, Some(false), "its own requests take the time"),
            (Urgency::LateWatcher, 2, None, "no heartbeats"),
        ] {
            let oldest = Arc::new(Mutex::new(None));
            let noted = Arc::clone(&oldest);
            let priorities = Priorities::new(
                move || urgency,
                move |age| {
                    let mut oldest = noted.lock();
                    *oldest = oldest.max(Some(age));
                },
            );
            let streams = Streams::spawn(&Executor::default(), priorities, Intake::default());
            for _ in 0..2 {
                let start = Instant::now();
                let work = |time| async move {
                    while start.elapsed() < 100 * SLICE {
                        tokio::time::advance(time).await;
                    }
                };
                streams.execute(work(SLICE));
                (0..others).for_each(|_| drop(tokio::spawn(work(10 * SLICE))));
                tokio::time::sleep(Duration::from_secs(1)).await;
                let age = oldest.lock().take();
                assert_eq!(age.map(|age| age > 20 * SLICE), want, "{why}: {age:?}");
                assert!(age < Some(200 * SLICE), "{why}: {age:?} includes the previous backlog");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_backlog_counts_as_soon_as_other_tasks_take_the_shard() {
        let mut backlog = Backlog::new(Instant::now());
        for (others, slices, want) in [(0, 10_000, false), (9, 20, true), (0, 300, false)] {
            let mut age = Duration::ZERO;
            for _ in 0..slices {
                tokio::time::advance((1 + others) * SLICE).await;
                age = backlog.add_slice(Instant::now() - SLICE);
            }
            assert_eq!(age > Duration::ZERO, want, "{others} slices of other tasks");
        }
    }

    #[tokio::test]
    async fn a_stream_outlives_its_connection_and_the_panic_of_another() {
        let streams =
            Streams::spawn(&Executor::default(), Priorities::new(|| Urgency::None, drop), Intake::default());
        let ((resume, resumed), (finish, finished)) = (oneshot::channel(), oneshot::channel());
        streams.execute(async { finish.send(resumed.await).expect("the test waits") });
        streams.execute(async { panic!("intended") });
        streams.execute(async { resume.send(7).expect("the first stream waits") });
        drop(streams);
        assert_eq!(finished.await, Ok(Ok(7)));
    }
}
