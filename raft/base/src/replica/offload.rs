//! Divides CPU-bound work, such as compression, among the shards of a member.
//!
//! A shard that has a burst of such work calls [`Offload::map`]. The burst is cut into chunks, and each chunk
//! goes to the shard that has been charged the least. Nothing is timed: a shard is charged for the bytes that
//! it is known to handle. So the shard of a busy connection, and that of a busy evaluator, get no chunks
//! while other shards have less to do. With one shard, every chunk stays where it is.
//!
//! INVARIANTS
//! * Each item is processed once, and the results keep the order of the items.
//! * A burst waits [`TAKE_BACK_AFTER`] at most for another shard to start its chunks. That shard then gets no
//!   further chunks until it runs again. Chunks that have started are awaited.

use std::sync::Arc;
use std::time::Duration;

use engine::log::GroupId;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::types::Spawners;

/// A burst of fewer bytes stays on its shard: waking two threads would cost about as much as the work.
pub const OFFLOAD_BYTES_MIN: usize = 16 * 1024;
/// The bytes from which a chunk is complete. Compressing them takes about a millisecond.
const CHUNK_BYTES: usize = 192 * 1024;
/// The most by which a shard's charge exceeds the lowest, so that a past load is soon forgotten.
const CHARGE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// How long a shard may take to start its chunks, before their owner processes them. A busy shard starts them
/// sooner; this is for one that waits for the disk.
pub const TAKE_BACK_AFTER: Duration = Duration::from_millis(20);

/// One shard's handle for passing work to the others. Cheap to clone.
#[derive(Clone)]
pub struct Offload {
    pool: Arc<Pool>,
    /// The index of this handle's shard in `Pool::loads`.
    own: usize,
}

struct Pool {
    home: Handle,
    spawners: Spawners,
    /// The home shard's load, and then that of each spawner.
    loads: Mutex<Vec<Load>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Load {
    /// The bytes that the shard was charged, beyond those of the shard that was charged the least.
    bytes: usize,
    /// Whether chunks were taken back from the shard, and it has not run since.
    is_stalled: bool,
}

/// Items or results, each with its position in the burst.
type Numbered<T> = Vec<(usize, T)>;

/// The chunks that were sent to one other shard.
struct Job<T, R> {
    shard: usize,
    /// Taken by the shard that processes them.
    items: Arc<Mutex<Option<Numbered<T>>>>,
    results: oneshot::Receiver<Numbered<R>>,
}

impl Offload {
    /// Creates the home shard's handle. To be called on that shard.
    pub fn new(spawners: Spawners) -> Self {
        let loads = Mutex::new(vec![Load::default(); 1 + spawners.len()]);
        Offload { pool: Arc::new(Pool { home: Handle::current(), spawners, loads }), own: 0 }
    }

    /// The handle for the shard of the spawner at `position`; with `None`, for the home shard.
    pub fn on(&self, position: Option<usize>) -> Offload {
        Offload { pool: Arc::clone(&self.pool), own: position.map_or(0, |position| position + 1) }
    }

    /// The number of shards, including the home shard.
    pub fn shards(&self) -> usize {
        1 + self.pool.spawners.len()
    }

    /// Charges the shard of `group` for writes of `bytes`. Evaluating and replicating a write costs about
    /// half as much as receiving or compressing it, and applying it, on the home shard, half of that.
    pub fn charge_evaluation(&self, group: GroupId, bytes: usize) {
        let shard = self.pool.spawners.position(group).map_or(0, |position| position + 1);
        let mut loads = self.pool.loads.lock();
        loads[shard].bytes += bytes / 2;
        loads[0].bytes += bytes / 4;
    }

    /// Applies `work` to all `items`, on whichever shards have the least to do. `bytes_of` estimates an
    /// item's cost. The caller's shard is charged the same once more, for receiving or sending the items.
    ///
    /// # Panics
    /// If `work` panics, on any shard.
    pub async fn map<T: Send + 'static, R: Send + 'static>(
        &self,
        items: Vec<T>,
        bytes_of: impl Fn(&T) -> usize,
        work: impl Fn(T) -> R + Clone + Send + 'static,
    ) -> Vec<R> {
        let sizes = Vec::from_iter(items.iter().map(bytes_of));
        let shards = assign(&mut self.pool.loads.lock(), self.own, &sizes);
        if shards.iter().all(|shard| *shard == self.own) {
            return items.into_iter().map(work).collect();
        }
        let mut parts: Vec<Numbered<T>> = std::iter::repeat_with(Vec::new).take(self.shards()).collect();
        items.into_iter().enumerate().zip(shards).for_each(|(item, shard)| parts[shard].push(item));
        let own = std::mem::take(&mut parts[self.own]);
        let others = parts.into_iter().enumerate().filter(|(_, items)| !items.is_empty());
        let jobs = Vec::from_iter(others.map(|(shard, items)| self.start(shard, items, work.clone())));

        let deadline = Instant::now() + TAKE_BACK_AFTER;
        let mut results = process(own, &work);
        for mut job in jobs {
            let outcome = timeout_at(deadline, &mut job.results).await;
            results.extend(match (self.take_back(&job), outcome) {
                (Some(items), _) => process(items, &work),
                (None, Ok(outcome)) => outcome.expect("work that has started finishes"),
                (None, Err(_)) => job.results.await.expect("work that has started finishes"),
            });
        }
        results.sort_by_key(|(position, _)| *position);
        results.into_iter().map(|(_, result)| result).collect()
    }

    fn start<T: Send + 'static, R: Send + 'static>(
        &self,
        shard: usize,
        items: Numbered<T>,
        work: impl Fn(T) -> R + Send + 'static,
    ) -> Job<T, R> {
        let (items, (sender, results)) = (Arc::new(Mutex::new(Some(items))), oneshot::channel());
        let (offered, pool) = (Arc::clone(&items), Arc::clone(&self.pool));
        let task = async move {
            let items = offered.lock().take();
            match items {
                // The owner's shard may have ended.
                Some(items) => drop(sender.send(process(items, &work))),
                None => pool.loads.lock()[shard].is_stalled = false,
            }
        };
        match shard.checked_sub(1) {
            Some(position) => self.pool.spawners.at(position).spawn(task),
            None => drop(self.pool.home.spawn(task.boxed())),
        }
        Job { shard, items, results }
    }

    /// Returns the job's items, unless its shard has started them.
    fn take_back<T, R>(&self, job: &Job<T, R>) -> Option<Numbered<T>> {
        // The shard is marked under this lock, so before its task can clear the mark.
        let mut offered = job.items.lock();
        let items = offered.take()?;
        self.pool.loads.lock()[job.shard].is_stalled = true;
        Some(items)
    }
}

fn process<T, R>(items: Numbered<T>, work: &impl Fn(T) -> R) -> Numbered<R> {
    items.into_iter().map(|(position, item)| (position, work(item))).collect()
}

/// Chooses a shard for each item of a burst on shard `own`, and charges the shards.
fn assign(loads: &mut [Load], own: usize, sizes: &[usize]) -> Vec<usize> {
    let mut left: usize = sizes.iter().sum();
    loads[own].bytes += left;
    let (mut shard, mut chunk_bytes) = (own, CHUNK_BYTES);
    let choose = |size: &usize| {
        if chunk_bytes >= CHUNK_BYTES && left >= OFFLOAD_BYTES_MIN {
            // Moving a chunk gains nothing unless the difference exceeds it.
            let is_better = |load: &Load| !load.is_stalled && load.bytes + CHUNK_BYTES < loads[own].bytes;
            let better = (0..loads.len()).filter(|other| is_better(&loads[*other]));
            (shard, chunk_bytes) = (better.min_by_key(|other| loads[*other].bytes).unwrap_or(own), 0);
        }
        loads[shard].bytes += size;
        chunk_bytes += size;
        left -= size;
        shard
    };
    let shards = sizes.iter().map(choose).collect();
    let least = loads.iter().filter(|load| !load.is_stalled).map(|load| load.bytes).min().unwrap_or(0);
    loads.iter_mut().for_each(|load| load.bytes = load.bytes.saturating_sub(least).min(CHARGE_BYTES_MAX));
    shards
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{HOME, Spawner, Task};

    const POD_BYTES: usize = 6000;

    /// The percentage of the items that each shard processes, if `sources` take turns with bursts of pods.
    fn shares(shards: usize, sources: &[usize], burst: usize) -> Vec<usize> {
        let offload = Offload::new(Spawners::new(vec![Spawner::new(drop); shards - 1]));
        let mut counts = vec![0; shards];
        for source in sources.iter().cycle().take(1000) {
            offload.charge_evaluation(HOME, burst * POD_BYTES);
            let assigned = assign(&mut offload.pool.loads.lock(), *source, &vec![POD_BYTES; burst]);
            assigned.into_iter().for_each(|shard| counts[shard] += 1);
        }
        counts.into_iter().map(|count: usize| (count + 5 * burst) / (10 * burst)).collect()
    }

    #[tokio::test]
    async fn work_goes_to_the_shards_with_the_least_to_do() {
        for (sources, burst, want, why) in [
            (&[0][..], 50, &[100][..], "one shard"),
            (&[0], 50, &[0, 100], "the home shard receives and evaluates"),
            (&[5], 50, &[0, 25, 25, 25, 25, 0], "neither the evaluator nor the busy connection"),
            (&[1, 2, 3, 4], 10, &[0, 25, 25, 25, 25], "connections on all other shards"),
            (&[2], 1, &[0, 0, 100], "a lone write is not worth a wake-up"),
        ] {
            assert_eq!(shares(want.len(), sources, burst), want, "{why}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_shard_delays_one_burst_and_gets_work_again_once_it_runs() {
        let queued = Arc::new(Mutex::new(Vec::<Task>::new()));
        let queue = Arc::clone(&queued);
        let stalled = Spawner::new(move |task| queue.lock().push(task));
        let running = Spawner::new(|task| drop(tokio::spawn(task)));
        let offload = Offload::new(Spawners::new(vec![stalled, running]));
        let burst = async || {
            let start = Instant::now();
            let doubled = offload.map((0..200).collect(), |_| POD_BYTES, |number: u32| 2 * number).await;
            assert!(doubled.into_iter().eq((0..400).step_by(2)), "each item once, in order");
            start.elapsed()
        };
        assert_eq!([burst().await, burst().await], [TAKE_BACK_AFTER, Duration::ZERO]);
        let task = queued.lock().pop().expect("the first burst's task");
        task.await;
        assert_eq!(burst().await, TAKE_BACK_AFTER);
    }

    #[tokio::test(start_paused = true)]
    async fn work_for_a_shard_that_has_ended_is_not_lost() {
        let offload = Offload::new(Spawners::new(vec![Spawner::new(drop)]));
        assert_eq!(offload.map(vec![1, 2, 3], |_| CHUNK_BYTES, |number| number + 1).await, [2, 3, 4]);
    }
}
