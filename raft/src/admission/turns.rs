//! Schedules the long reads on a shard: lists, watches that catch up, and snapshots. A TURN is the permission
//! to run one step of such a read.
//!
//! The shard works in ROUNDS: it runs such steps for one time slice (0.5 ms), and then serves all its other
//! tasks and sockets. However many long reads there are, a short request therefore waits about one slice each
//! time it needs the shard. Steps that do not fit into the round wait in the fair queue. A queued step's cost
//! is estimated from the previous step of the same read, and corrected once it has run.
//!
//! When CPU is scarce ([`Pressure`]), one slice per round is too much if rounds are short, and too little if
//! they are long. The steps then get a SHARE of the elapsed time instead, set by the weight of their request
//! class relative to that of writes. This leaves the remaining time to other tasks and threads, and the reads
//! still finish. The share shrinks further as the delay of writes grows.
//!
//! A watch that is catching up must read changes faster than they are written. So watches have their own
//! queue, which always gets its full share. If that share were split evenly among many streams, none of them
//! would catch up. So half of it goes to the FAVORITE: the waiting stream that has the least left to read.
//!
//! A turn need not be released, so a reader that is not polled (its client has stopped reading) blocks no
//! other.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::fair_queue::{FairQueue, Flow};
use super::pressure::Pressure;
use super::stats::Stats;
use crate::types::policy::Class;

/// The time slice for long-read steps in one round, in microseconds.
const SLICE_US: i64 = 500;
const LONG_READS: Terms =
    Terms { share_factor: Pressure::share_factor, credit_us_max: 4_000, is_always_shared: false };
/// The scheduling parameters for watch catch-up. A watcher must outrun the writes even if it is polled only
/// every 40 ms.
const WATCHES: Terms = Terms { share_factor: |_| 1.0, credit_us_max: 20_000, is_always_shared: true };
/// Maximum overrun, in microseconds, that a lane carries over and repays in later rounds.
const DEBT_US_MAX: i64 = 4_000;
/// Pause between scheduling rounds while a lane has used up its CPU share.
const REST: Duration = Duration::from_millis(1);
/// The minimum charge for a step, and the estimate for a reader's first step, in microseconds.
const STEP_US_MIN: u64 = 50;
/// Maximum number of read steps of one class that may wait on a shard. At this limit, new lists are shed.
const WAITING_MAX: usize = 16_384;

/// One shard's schedulers for long reads and for watch catch-up.
#[derive(Default)]
pub(crate) struct Lanes {
    pub(super) long_reads: Arc<Turns>,
    pub(super) watches: Arc<Turns>,
    /// Whether a heartbeat has arrived since the last [`crate::Store::take_urgency`].
    has_heartbeat: AtomicBool,
    has_late_watcher: AtomicBool,
}

/// The urgency of the work that a shard has done. The variants are ordered from least to most urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// Only ordinary requests.
    None,
    /// A step of a watcher that is behind.
    LateWatcher,
    /// A write or renewal of class `system`.
    Heartbeat,
}

/// The scheduling parameters of a lane under CPU pressure.
#[derive(Clone, Copy)]
struct Terms {
    /// Returns the factor that scales the lane's CPU share.
    share_factor: fn(&Pressure) -> f64,
    /// The maximum credit of unused time that the lane's steps keep, in microseconds.
    credit_us_max: i64,
    /// Whether the lane gets its share of a long round even without pressure.
    is_always_shared: bool,
}

/// Schedules the steps of one lane (long reads or watch catch-up) in time-limited rounds.
#[derive(Default)]
pub(super) struct Turns {
    state: Mutex<State>,
    queued: Notify,
}

#[derive(Default)]
struct State {
    /// Microseconds of this round's slice that are spent or granted to steps. Negative if saved credit
    /// extends the slice.
    used_us: i64,
    /// The largest CPU share of any step queued since the queue was last empty.
    share: f64,
    queue: FairQueue<oneshot::Sender<()>>,
    /// The waiting reader that is closest to catching up, with its number of remaining revisions and the
    /// channel that grants its turn. It bypasses the queue, and becomes the next `favorite`.
    nearest: Option<(i64, Weak<Reader>, oneshot::Sender<()>)>,
    /// The reader that need not queue in this round.
    favorite: Weak<Reader>,
    /// Whether the shard has ended. Readers on other threads then continue without pacing.
    is_closed: bool,
}

/// Schedules the steps of one long read. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Pacer(Arc<Reader>);

struct Reader {
    turns: Arc<Turns>,
    stats: Arc<Stats>,
    flow: Flow,
    /// The fraction of the shard's time that the reader's lane gets under pressure, above 0 and up to 1.
    share: f64,
    estimate_us: AtomicU64,
}

/// A guard for one step of a read, whose time is charged on drop. Do not hold it across an await.
pub(crate) struct Turn {
    pacer: Pacer,
    started: Instant,
    /// The minimum charge, in microseconds.
    least_us: u64,
    /// The time charged in advance, if the step had to wait.
    prepaid_us: Option<u64>,
}

enum Round {
    /// The round has emptied the queue.
    Last,
    Full,
    /// The round granted no turns, because the lane has used up its CPU share.
    Skipped,
}

/// Marks the scheduler as closed when its task ends.
struct Closer(Arc<Turns>);

impl Lanes {
    pub(super) fn note_heartbeat(&self) {
        self.has_heartbeat.store(true, Ordering::Relaxed);
    }

    pub(crate) fn note_late_watcher(&self) {
        self.has_late_watcher.store(true, Ordering::Relaxed);
    }

    pub(crate) fn take_urgency(&self) -> Urgency {
        let take = |flag: &AtomicBool| flag.load(Ordering::Relaxed) && flag.swap(false, Ordering::Relaxed);
        match (take(&self.has_heartbeat), take(&self.has_late_watcher)) {
            (true, _) => Urgency::Heartbeat,
            (false, true) => Urgency::LateWatcher,
            (false, false) => Urgency::None,
        }
    }

    /// Returns the future that drives both lanes' rounds and the CPU pressure probe. The shard must run it.
    pub(crate) fn run(&self, pressure: Arc<Pressure>) -> impl Future<Output = ()> + Send + use<> {
        let reads = self.long_reads.rounds(Arc::clone(&pressure), LONG_READS);
        let watches = self.watches.rounds(Arc::clone(&pressure), WATCHES);
        let probe = async move { pressure.probe().await };
        // In this set, each is polled only when it is woken itself. Any other poll would end its yield early.
        FuturesUnordered::from_iter([watches.boxed(), reads.boxed(), probe.boxed()]).collect()
    }
}

impl Turns {
    /// The task that starts each round. It sleeps while no step waits.
    fn rounds(
        self: &Arc<Self>,
        pressure: Arc<Pressure>,
        terms: Terms,
    ) -> impl Future<Output = ()> + Send + use<> {
        let closer = Closer(Arc::clone(self));
        async move {
            let (closer, mut started) = (closer, Instant::now());
            loop {
                closer.0.queued.notified().await;
                loop {
                    // The runtime polls its sockets and runs all other ready tasks before this returns.
                    let yielded = Instant::now();
                    tokio::task::yield_now().await;
                    let previous = std::mem::replace(&mut started, Instant::now());
                    let passed = if pressure.is_high() {
                        (started - previous).mul_f64((terms.share_factor)(&pressure))
                    } else {
                        closer.0.state.lock().used_us = 0;
                        if terms.is_always_shared { started - yielded } else { Duration::ZERO }
                    };
                    match closer.0.start_round(passed, terms.credit_us_max) {
                        Round::Last => break,
                        Round::Full => {}
                        Round::Skipped => tokio::time::sleep(REST).await,
                    }
                }
            }
        }
    }

    /// Whether a class has so many steps waiting that it takes no new reader.
    pub(super) fn is_full(&self, class: Class) -> bool {
        self.state.lock().queue.load(class).0 >= WAITING_MAX
    }

    /// Starts a round: credits the lane with its CPU share of the elapsed time `passed`, and grants turns to
    /// waiting steps until the round's time slice is used up.
    fn start_round(&self, passed: Duration, credit_us_max: i64) -> Round {
        let mut state = self.state.lock();
        let earned_us = (passed.as_micros() as f64 * state.share).ceil() as i64;
        state.used_us = (state.used_us.min(DEBT_US_MAX) - earned_us).max(-credit_us_max);
        if state.used_us >= SLICE_US {
            return Round::Skipped;
        }
        let mut queue_until_us = SLICE_US;
        if let Some((_, reader, grant)) = state.nearest.take()
            && let Some(waiting) = reader.upgrade()
            && grant.send(()).is_ok()
        {
            state.used_us += waiting.estimate_us.load(Ordering::Relaxed).cast_signed();
            queue_until_us = state.used_us + ((SLICE_US - state.used_us) / 2).max(1);
            state.favorite = reader;
        }
        while state.used_us < queue_until_us
            && let Some((estimate_us, grant)) = state.queue.pop()
        {
            if grant.send(()).is_ok() {
                state.used_us += estimate_us.cast_signed();
            }
        }
        if state.queue.is_empty() { Round::Last } else { Round::Full }
    }
}

impl State {
    fn push(&mut self, reader: &Arc<Reader>, left: Option<i64>, grant: oneshot::Sender<()>) {
        let queued = match left.filter(|left| self.nearest.as_ref().is_none_or(|(least, ..)| left < least)) {
            Some(left) => {
                let displaced = self.nearest.replace((left, Arc::downgrade(reader), grant));
                displaced.and_then(|(_, reader, grant)| Some((reader.upgrade()?, grant)))
            }
            None => Some((Arc::clone(reader), grant)),
        };
        if let Some((reader, grant)) = queued {
            self.queue.push(&reader.flow, reader.estimate_us.load(Ordering::Relaxed), grant);
        }
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        *self.0.state.lock() = State { is_closed: true, ..State::default() };
    }
}

impl Pacer {
    pub(super) fn new(turns: Arc<Turns>, stats: Arc<Stats>, flow: Flow, share: f64) -> Pacer {
        Pacer(Arc::new(Reader { turns, stats, flow, share, estimate_us: AtomicU64::new(STEP_US_MIN) }))
    }

    /// A pacer that never waits.
    #[cfg(test)]
    pub(crate) fn unlimited() -> Pacer {
        let turns =
            Turns { state: Mutex::new(State { is_closed: true, ..State::default() }), ..Turns::default() };
        Pacer::new(
            Arc::new(turns),
            Arc::default(),
            Flow { class: Class::Bulk, weight: 1, source: 0, connection: 0 },
            1.0,
        )
    }

    /// Takes a turn for a step that runs on another thread, and charges its estimated CPU time.
    pub(crate) async fn charge(&self, cost_us: u64) {
        self.turn().await.least_us = cost_us;
    }

    /// Returns a turn without waiting, to charge work that follows from an earlier step.
    pub(crate) fn follow_up(&self) -> Turn {
        Turn { pacer: self.clone(), started: Instant::now(), least_us: 0, prepaid_us: None }
    }

    /// Waits until the next step may run. Cancel safe.
    pub(crate) async fn turn(&self) -> Turn {
        self.turn_with(None).await
    }

    /// Waits until the next step may run. `left` is the number of revisions that the reader still has to
    /// read, if known; the waiting reader with the fewest bypasses the queue, and becomes the next
    /// `favorite`. Cancel safe.
    pub(crate) async fn turn_with(&self, left: Option<i64>) -> Turn {
        let Reader { turns, stats, flow, share, estimate_us } = &*self.0;
        let estimate_us = estimate_us.load(Ordering::Relaxed);
        let granted = {
            let mut state = turns.state.lock();
            let is_first = state.queue.is_empty() || state.favorite.as_ptr() == Arc::as_ptr(&self.0);
            let must_wait = !state.is_closed && (state.used_us >= SLICE_US || !is_first);
            must_wait.then(|| {
                let (grant, granted) = oneshot::channel();
                state.share = if state.queue.is_empty() { *share } else { share.max(state.share) };
                state.push(&self.0, left, grant);
                granted
            })
        };
        let prepaid_us = granted.is_some().then_some(estimate_us);
        if let Some(granted) = granted {
            turns.queued.notify_one();
            let _wait = stats.of(flow.class).start_wait();
            // An error means that the shard has ended.
            let _ = granted.await;
        }
        Turn { pacer: self.clone(), started: Instant::now(), least_us: STEP_US_MIN, prepaid_us }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let reader = &*self.pacer.0;
        let took_us = u64::from(u32::try_from(self.started.elapsed().as_micros()).unwrap_or(u32::MAX))
            .max(self.least_us);
        reader.estimate_us.store(took_us.max(STEP_US_MIN), Ordering::Relaxed);
        let mut state = reader.turns.state.lock();
        state.used_us += took_us.cast_signed() - self.prepaid_us.unwrap_or(0).cast_signed();
        if let Some(prepaid_us) =
            self.prepaid_us.filter(|prepaid_us| *prepaid_us < took_us && !state.queue.is_empty())
        {
            state.queue.charge(&reader.flow, took_us - prepaid_us);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEPS_A_ROUND: u64 = SLICE_US.cast_unsigned() / STEP_US_MIN;

    fn pacer(turns: &Arc<Turns>, class: Class, weight: u32, connection: u64) -> Pacer {
        Pacer::new(Arc::clone(turns), Arc::default(), Flow { class, weight, source: 0, connection }, 0.2)
    }

    #[tokio::test(start_paused = true)]
    async fn many_readers_get_one_slice_a_round_and_share_it_by_weight() {
        let turns = Arc::new(Turns::default());
        tokio::spawn(turns.rounds(Arc::default(), LONG_READS));
        let steps = Arc::new([AtomicU64::new(0), AtomicU64::new(0)]);
        for connection in 0..100 {
            let (class, weight) = [(Class::Lists, 4), (Class::Bulk, 1)][connection as usize % 2];
            let (pacer, steps) = (pacer(&turns, class, weight, connection), Arc::clone(&steps));
            tokio::spawn(async move {
                loop {
                    let _turn = pacer.turn().await;
                    steps[connection as usize % 2].fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let observer = tokio::spawn(async move {
            let mut before = 0;
            for _ in 0..500 {
                tokio::task::yield_now().await;
                let all: u64 = steps.iter().map(|steps| steps.load(Ordering::Relaxed)).sum();
                assert!(
                    all - before <= 2 * STEPS_A_ROUND,
                    "{} steps between two turns of another task",
                    all - before
                );
                before = all;
            }
            steps.each_ref().map(|steps| steps.load(Ordering::Relaxed))
        });
        let [lists, bulk] = observer.await.expect("no panic");
        assert!(bulk > 100 && (35..=45).contains(&(lists * 10 / bulk)), "{lists} to {bulk}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_reader_blocks_no_other_and_none_outlives_its_shard() {
        let turns = Arc::new(Turns::default());
        let rounds = tokio::spawn(turns.rounds(Arc::default(), LONG_READS));
        let (stalled, other) = (pacer(&turns, Class::Lists, 1, 1), pacer(&turns, Class::Lists, 1, 2));
        while other.turn().now_or_never().is_some() {}
        let mut never_polled_again = Box::pin(stalled.turn());
        assert!((&mut never_polled_again).now_or_never().is_none());
        for _ in 0..10 * STEPS_A_ROUND {
            other.turn().await;
        }
        rounds.abort();
        for _ in 0..10 * STEPS_A_ROUND {
            other.turn().await;
        }
        assert!(turns.state.lock().is_closed);
    }

    #[tokio::test(start_paused = true)]
    async fn under_any_pressure_the_nearest_of_a_thousand_watchers_gains_and_writes_keep_half() {
        let (turns, pressure) = (Arc::new(Turns::default()), Arc::new(Pressure::default()));
        tokio::spawn(turns.rounds(Arc::clone(&pressure), WATCHES));
        let steps = Arc::new([const { AtomicU64::new(0) }; 1000]);
        for connection in 0..1000 {
            let flow = Flow { class: Class::Lists, weight: 4, source: 0, connection };
            let (pacer, steps) =
                (Pacer::new(Arc::clone(&turns), Arc::default(), flow, 0.5), Arc::clone(&steps));
            tokio::spawn(async move {
                loop {
                    let _turn = pacer.turn_with(Some(connection.cast_signed())).await;
                    steps[connection as usize].fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        for _ in 0..200 {
            pressure.note_late(Duration::MAX);
            pressure.note_delayed();
            tokio::time::advance(Duration::from_millis(5)).await;
        }
        let steps = steps.each_ref().map(|steps| steps.load(Ordering::Relaxed));
        let [nearest, all] = [steps[0], steps.iter().sum()].map(|steps| steps * STEP_US_MIN / 10_000);
        assert!(nearest >= 20 && all <= 52 && !steps.contains(&0), "{nearest} % and {all} % of a second");
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_on_another_thread_uses_up_the_slice() {
        let pacer = pacer(&Arc::default(), Class::Lists, 1, 1);
        pacer.charge(SLICE_US.cast_unsigned()).await;
        assert!(pacer.turn().now_or_never().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn under_pressure_lists_get_their_share_of_an_idle_or_a_busy_shard() {
        for (is_busy, late_ms, want) in
            [(false, 0, 18..=22), (true, 25, 18..=22), (true, 50, 4..=6), (false, 9_000, 1..=2)]
        {
            let (turns, pressure) = (Arc::new(Turns::default()), Arc::new(Pressure::default()));
            let (pacer, steps) = (pacer(&turns, Class::Lists, 4, 1), Arc::new(AtomicU64::new(0)));
            tokio::spawn(turns.rounds(Arc::clone(&pressure), LONG_READS));
            let counted = Arc::clone(&steps);
            let list = tokio::spawn(async move {
                while counted.fetch_add(1, Ordering::Relaxed) < 20_000 {
                    pacer.turn().await;
                }
            });
            for _ in 0..200 {
                pressure.note_late(Duration::from_millis(late_ms));
                pressure.note_delayed();
                if is_busy {
                    tokio::time::advance(Duration::from_millis(5)).await;
                } else {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            }
            let percent = steps.load(Ordering::Relaxed) * STEP_US_MIN / 10_000;
            assert!(want.contains(&percent), "{percent} % of a second; busy: {is_busy}, {late_ms} ms late");
            let rest = tokio::time::timeout(Duration::from_millis(200), list).await;
            rest.expect("full speed once the pressure ends").expect("no panic");
        }
    }
}
