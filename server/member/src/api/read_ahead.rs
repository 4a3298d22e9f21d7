//! Prepares the next chunks of a long response on idle cores.
//!
//! Each chunk is a job that decompresses and encodes bytes in memory, and has no side effects. Worker threads
//! have low priority and may be starved for a long time, so a response never waits for them. If its next
//! chunk is not ready, the response's own task runs the jobs that no worker has started. If none is left, it
//! runs the job for that chunk a second time.
//!
//! INVARIANTS
//! * Results are returned in the order of their jobs.
//! * A response has at most [`JOBS_MAX`] jobs, which count against the memory budget for responses. It has
//!   more than one job only while that budget is nearly unused.
//! * Without workers, as on one core, nothing is prepared ahead.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use raft::{Budget, Held};
use tokio::sync::mpsc;

/// Maximum number of read-ahead jobs for one response.
const JOBS_MAX: usize = 4;
/// Maximum number of read-ahead workers. Two decompress about as fast as one connection sends.
const WORKERS_MAX: usize = 3;
/// Maximum number of jobs queued for one worker. Further jobs are run by the response that needs them.
const QUEUE_MAX: usize = 64;

/// A handle to the member's read-ahead workers. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Workers {
    queues: Arc<[mpsc::Sender<Weak<dyn Run>>]>,
    offered: Arc<AtomicUsize>,
}

impl Workers {
    /// Returns the handle and one worker future per core, up to [`WORKERS_MAX`]. The workers exit when all
    /// handles are dropped.
    pub(crate) fn new(cores: usize) -> (Workers, Vec<impl Future<Output = ()> + Send + 'static>) {
        let (queues, jobs): (Vec<_>, Vec<_>) =
            (0..cores.min(WORKERS_MAX)).map(|_| mpsc::channel(QUEUE_MAX)).unzip();
        (Workers { queues: queues.into(), offered: Arc::default() }, jobs.into_iter().map(work).collect())
    }

    fn offer(&self, job: Weak<dyn Run>) {
        if let Some(at) = self.offered.fetch_add(1, Ordering::Relaxed).checked_rem(self.queues.len()) {
            // If the queue is full, the response runs the job.
            let _ = self.queues[at].try_send(job);
        }
    }
}

/// The read-ahead jobs of one response, in order. Dropping the queue cancels the jobs that have not started.
pub(super) struct ReadAhead<T> {
    workers: Workers,
    budget: Arc<Budget>,
    jobs: VecDeque<Arc<Job<T>>>,
}

impl<T: Send + 'static> ReadAhead<T> {
    pub(super) fn new(workers: &Workers, budget: &Arc<Budget>) -> Self {
        ReadAhead { workers: workers.clone(), budget: Arc::clone(budget), jobs: VecDeque::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.jobs.clear();
    }

    /// Whether another job should be added before the next result is taken.
    pub(super) fn has_room(&self) -> bool {
        self.is_empty()
            || self.jobs.len() < JOBS_MAX
                && !self.workers.queues.is_empty()
                && self.budget.allows_read_ahead()
    }

    /// Queues `make` as a job whose result takes `bytes` of memory. `make` may run twice, so it must have no
    /// side effects.
    pub(super) fn push(&mut self, bytes: usize, make: impl Fn() -> T + Send + Sync + 'static) {
        let job = Arc::new(Job {
            make: Box::new(make),
            is_started: AtomicBool::new(false),
            result: Mutex::new(None),
            _held: self.budget.hold(bytes),
        });
        // The first is needed before a worker would wake up.
        if !self.is_empty() {
            self.workers.offer(Arc::<Job<T>>::downgrade(&job));
        }
        self.jobs.push_back(job);
    }

    /// The result of the oldest job, if it has ended.
    pub(super) fn pop_ready(&mut self) -> Option<T> {
        let result = self.jobs.front()?.result.try_lock()?.take()?;
        self.jobs.pop_front();
        Some(result)
    }

    /// Runs at most one job on this thread, and returns the oldest job's result if it is ready. If any job is
    /// queued, at most [`JOBS_MAX`] calls are needed to get a result.
    pub(super) fn step(&mut self) -> Option<T> {
        self.pop_ready().or_else(|| {
            if self.jobs.iter().any(|job| job.run()) {
                return self.pop_ready();
            }
            self.jobs.pop_front().map(|job| (job.make)())
        })
    }
}

struct Job<T> {
    make: Box<dyn Fn() -> T + Send + Sync>,
    is_started: AtomicBool,
    result: Mutex<Option<T>>,
    _held: Held,
}

/// A [`Job`] with its result type erased.
trait Run: Send + Sync {
    /// Runs the job, unless it has been started. Returns whether it ran.
    fn run(&self) -> bool;
}

impl<T: Send> Run for Job<T> {
    fn run(&self) -> bool {
        if self.is_started.swap(true, Ordering::Relaxed) {
            return false;
        }
        let result = (self.make)();
        *self.result.lock() = Some(result);
        true
    }
}

async fn work(mut jobs: mpsc::Receiver<Weak<dyn Run>>) {
    while let Some(job) = jobs.recv().await {
        if let Some(job) = job.upgrade() {
            job.run();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// A queue filled with jobs of 100 bytes until it has no room. Each job returns its number.
    fn filled(workers: &Workers, budget: &Arc<Budget>) -> ReadAhead<usize> {
        let mut ahead = ReadAhead::new(workers, budget);
        while ahead.has_room() {
            let number = ahead.jobs.len();
            ahead.push(100, move || number);
        }
        ahead
    }

    #[test]
    fn workers_and_budget_limit_the_jobs() {
        for (cores, bytes, want, why) in [
            (0, 1 << 20, 1, "no worker"),
            (1, 1 << 20, JOBS_MAX, "plenty of room"),
            (1, 16 * 200, 2, "a sixteenth of the budget"),
            (1, 16, 1, "one job is always allowed"),
        ] {
            let ((workers, _stalled), budget) = (Workers::new(cores), Budget::new(bytes));
            assert_eq!(filled(&workers, &budget).jobs.len(), want, "{why}");
            assert!(budget.allows_read_ahead(), "{why}: cancelled jobs hold nothing");
        }
    }

    #[test]
    fn a_worker_runs_all_jobs_but_the_first() {
        let (workers, mut tasks) = Workers::new(1);
        let mut ahead = filled(&workers, &Budget::new(1 << 20));
        assert_eq!(tasks.remove(0).now_or_never(), None);
        assert_eq!((ahead.pop_ready(), ahead.step()), (None, Some(0)));
        assert!(std::iter::from_fn(|| ahead.pop_ready()).eq(1..JOBS_MAX));
    }

    #[test]
    fn a_worker_that_stalls_within_a_job_delays_no_result() {
        let (workers, _stalled) = Workers::new(1);
        let mut ahead = filled(&workers, &Budget::new(1 << 20));
        ahead.jobs[1].is_started.store(true, Ordering::Relaxed);
        assert!((0..2 * JOBS_MAX).filter_map(|_| ahead.step()).eq(0..JOBS_MAX));
    }
}
