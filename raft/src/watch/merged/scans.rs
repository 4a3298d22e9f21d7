//! Combines the requests of a shard's lagging cohorts into shared scans, and limits how many run at once.
//!
//! A SCAN is one request to one source. It starts at the position of a waiting request, and also has the keys
//! of those that are a little further ahead. Each of these takes its own changes from the response, or keeps
//! its place in the queue if the scan has ended before its position. So requests that a scan has served go on
//! from the same position, and share all later scans.
//!
//! Every other scan is for the oldest request, so none starves. The rest are for the one that is nearest to
//! the present, so one stream after another gains on the writes, however many lag.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use sorted::VecMap;
use tokio::sync::{mpsc, oneshot};

use super::wants::Wants;
use super::wire::{CATCH_UP, End, Subject, WatchRequest, WatchResponse};
use crate::replica::Batch;
use crate::state::KeyChange;
use crate::types::sets::SetId;
use crate::types::{Error, Result};

/// Maximum number of concurrent scans of one shard at one source.
const RUNNING_MAX: usize = 8;
/// Maximum number of requests that share a scan. Combining their keys takes about a millisecond.
const SHARING_MAX: usize = 1024;

/// A lagging cohort's request for the changes above a revision.
pub(super) struct Scan {
    pub(super) after: i64,
    /// The revision that the source must have applied first, as in [`WatchRequest`].
    pub(super) revision: i64,
    pub(super) wants: Arc<Wants>,
    pub(super) bytes_max: usize,
}

/// The handle that queues scan requests. A round queues one request for each source.
pub(super) struct Scans(mpsc::UnboundedSender<(SetId, Waiting)>);

/// Runs the scans of a [`Scans`].
pub(in crate::watch) struct Scanner(mpsc::UnboundedReceiver<(SetId, Waiting)>);

struct Waiting {
    scan: Arc<Scan>,
    respond: oneshot::Sender<Result<Arc<WatchResponse>>>,
}

/// The requests for one source, by the order of their arrival.
#[derive(Default)]
struct Queue {
    waiting: BTreeMap<u64, Waiting>,
    running: usize,
    /// Whether the next scan starts at the request with the highest cursor, instead of the longest-waiting
    /// request. Scans alternate between the two.
    is_for_nearest: bool,
    /// An estimate of the maximum number of revisions that one scan covers. Requests within this distance
    /// share a scan.
    reach: i64,
}

impl Scans {
    pub(super) fn new() -> (Scans, Scanner) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Scans(sender), Scanner(receiver))
    }

    /// Reads a request's changes from `set` through a shared scan. The response may end earlier than that of
    /// a separate request.
    ///
    /// # Errors
    /// Those of the scan; [`Error::Stopped`].
    pub(super) async fn read(&self, set: SetId, scan: Scan) -> Result<WatchResponse> {
        let (scan, (respond, response)) = (Arc::new(scan), oneshot::channel());
        self.0.send((set, Waiting { scan: Arc::clone(&scan), respond })).map_err(|_| Error::Stopped)?;
        Ok(scan.part_of(&*response.await.map_err(|_| Error::Stopped)??))
    }
}

impl Scanner {
    /// Sends each scan with `send`, until the [`Scans`] is dropped.
    pub(super) async fn run<F: Future<Output = Result<WatchResponse>>>(
        mut self,
        send: impl Fn(SetId, WatchRequest) -> F,
    ) {
        let (mut queues, mut running) = (VecMap::<SetId, Queue>::new(), FuturesUnordered::new());
        let (mut arrived, mut arrivals) = (Vec::new(), 0);
        loop {
            for (&set, queue) in &mut queues {
                while let Some((request, sharing)) = queue.start() {
                    let response = send(set, request);
                    running.push(async move { (set, sharing, response.await) });
                }
            }
            tokio::select! {
                biased;
                count = self.0.recv_many(&mut arrived, SHARING_MAX) => {
                    if count == 0 {
                        return;
                    }
                    for (set, waiting) in arrived.drain(..) {
                        arrivals += 1;
                        queues.entry(set).or_default().waiting.insert(arrivals, waiting);
                    }
                }
                Some((set, sharing, response)) = running.next() => {
                    queues.get_mut(&set).expect("it started the scan").finish(sharing, response);
                }
            }
        }
    }
}

impl Queue {
    /// Dequeues the next catch-up scan and the requests that it serves. The scan starts at the first
    /// request's revision.
    fn start(&mut self) -> Option<(WatchRequest, Vec<(u64, Waiting)>)> {
        let free = RUNNING_MAX - self.running;
        if free == 0 {
            return None;
        }
        self.waiting.retain(|_, waiting| !waiting.respond.is_closed());
        let mut positions = self.waiting.values().map(|waiting| waiting.scan.after);
        let after = if self.is_for_nearest { positions.max() } else { positions.next() }?;
        self.is_for_nearest = !self.is_for_nearest;
        // A request further ahead may get nothing from this scan, so it gets its own if it can.
        let last = if self.waiting.len() <= free { after } else { after.saturating_add(self.reach) };
        let shares = |_: &u64, waiting: &mut Waiting| (after..=last).contains(&waiting.scan.after);
        let sharing = Vec::from_iter(self.waiting.extract_if(.., shares).take(SHARING_MAX));
        let subject = Subject::Changes { after, cohort: CATCH_UP, waits: false };
        let mut request = WatchRequest { revision: 1, wants: Wants::default(), bytes_max: 1, subject };
        for (_, Waiting { scan, .. }) in &sharing {
            request.revision = request.revision.max(scan.revision);
            request.bytes_max = request.bytes_max.max(scan.bytes_max);
            request.wants.add_all(&scan.wants);
        }
        self.running += 1;
        Some((request, sharing))
    }

    fn finish(&mut self, sharing: Vec<(u64, Waiting)>, response: Result<WatchResponse>) {
        self.running -= 1;
        let (start, response) = (sharing[0].1.scan.after, response.map(Arc::new));
        let end = match &response {
            Ok(response) => {
                self.reach = (self.reach / 2).max(2 * (response.last() - start));
                response.last()
            }
            // A later revision may still be readable.
            Err(Error::Compacted | Error::Storage(_)) => start,
            Err(_) => i64::MAX,
        };
        for (arrival, waiting) in sharing {
            if waiting.scan.after == start || waiting.scan.after < end {
                // Its round may have ended.
                let _ = waiting.respond.send(response.clone());
            } else {
                self.waiting.insert(arrival, waiting);
            }
        }
    }
}

impl Scan {
    /// Extracts this request's changes from a shared response. Stops at the first revision boundary after
    /// `bytes_max` is reached.
    fn part_of(&self, shared: &WatchResponse) -> WatchResponse {
        let mut end = match &shared.end {
            End::Large(revision, keys) if self.wants.keys.touches(keys) => {
                End::Large(*revision, keys.clone())
            }
            _ => End::At(shared.last()),
        };
        let (mut own, mut bytes) = (Vec::<&KeyChange>::new(), 0);
        let later = &shared.changes[shared.changes.partition_point(|change| change.revision <= self.after)..];
        for change in later.iter().filter(|change| self.wants.keys.contains(&change.key)) {
            if bytes >= self.bytes_max && own.last().is_some_and(|last| last.revision < change.revision) {
                end = End::At(change.revision - 1);
                break;
            }
            bytes += change.size();
            own.push(change);
        }
        // A small part must not keep the whole response in memory.
        let is_small = 2 * bytes < shared.changes.iter().map(KeyChange::size).sum();
        let changes =
            if is_small { Batch::of_copies(&own).changes } else { own.into_iter().cloned().collect() };
        WatchResponse { compacted: shared.compacted, changes, end }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use bytes::Bytes;
    use engine::KeyRange;
    use futures_util::future::join_all;

    use super::*;

    const LAST: i64 = 1000;
    const COMPACTED: i64 = 10;
    /// Revisions in a response.
    const STEP: i64 = 100;

    /// Each revision changes one of ten keys. Every 333rd is large.
    fn key(revision: i64) -> Bytes {
        Bytes::from(vec![(revision % 10) as u8])
    }

    fn source(request: &WatchRequest) -> Result<WatchResponse> {
        let Subject::Changes { after, .. } = request.subject else { unreachable!("no pages") };
        if after < COMPACTED {
            return Err(Error::Compacted);
        }
        let mut response =
            WatchResponse { compacted: COMPACTED, changes: Vec::new(), end: End::At(LAST.min(after + STEP)) };
        for revision in (after + 1..=response.last()).filter(|at| request.wants.keys.contains(&key(*at))) {
            if revision % 333 == 0 {
                response.end = End::Large(revision, (key(revision), key(revision)));
                break;
            }
            response.changes.push(KeyChange {
                revision,
                sub: 0,
                key: key(revision),
                put: None,
                previous: None,
            });
        }
        Ok(response)
    }

    /// The revisions of the key of revision `after`, above that revision.
    async fn catch_up(scans: &Scans, mut after: i64, bytes_max: usize) -> Result<Vec<i64>> {
        let (mut wants, mut revisions) = (Wants::default(), Vec::new());
        wants.keys.add(&KeyRange { start: key(after), end: Some([&key(after)[..], &[0]].concat().into()) });
        let wants = Arc::new(wants);
        while after < LAST {
            let response =
                scans.read(1, Scan { after, revision: LAST, wants: wants.clone(), bytes_max }).await?;
            assert!(bytes_max > 1 || response.changes.len() <= 1, "beyond its limit: {response:?}");
            revisions.extend(response.changes.iter().map(|change| change.revision));
            revisions.extend(matches!(response.end, End::Large(..)).then(|| response.last()));
            after = response.last();
        }
        Ok(revisions)
    }

    #[tokio::test(start_paused = true)]
    async fn the_nearest_watcher_does_not_wait_for_the_others() {
        let (scans, scanner) = Scans::new();
        let send = |_, request: WatchRequest| async move {
            let Subject::Changes { after, .. } = request.subject else { unreachable!("no pages") };
            tokio::time::sleep(Duration::from_millis(1)).await;
            Ok(WatchResponse { compacted: 0, changes: Vec::new(), end: End::At(after + STEP) })
        };
        let read = async |mut after: i64, rounds| {
            for _ in 0..rounds {
                let scan = Scan { after, revision: after, wants: Arc::default(), bytes_max: 1 };
                after = scans.read(1, scan).await.expect("a response").last();
            }
        };
        let start = tokio::time::Instant::now();
        tokio::select! {
            biased;
            _ = join_all((0..500).map(|number| read(number << 20, 1000))) => unreachable!("they take long"),
            () = read(1 << 40, 20) => {}
            () = scanner.run(send) => unreachable!("the handle lives"),
        }
        assert!(start.elapsed() < Duration::from_millis(100), "{:?}", start.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn watchers_share_scans_and_each_gets_exactly_its_changes() {
        // Alone, a watcher would send about 8 requests, or 75 with one change in each.
        for (bytes_max, requests) in [(usize::MAX, 8), (1, 75)] {
            let (scans, scanner) = Scans::new();
            let (sent, running) = (&AtomicUsize::new(0), &AtomicUsize::new(0));
            let send = |_, request| async move {
                sent.fetch_add(1, Ordering::Relaxed);
                assert!(running.fetch_add(1, Ordering::Relaxed) < RUNNING_MAX);
                tokio::time::sleep(Duration::from_millis(1)).await;
                running.fetch_sub(1, Ordering::Relaxed);
                source(&request)
            };
            let starts = Vec::from_iter((0..3000).map(|number| number * 7 % 500));
            let watchers = starts.iter().map(|after| catch_up(&scans, *after, bytes_max));
            let results = tokio::select! {
                results = join_all(watchers) => results,
                () = scanner.run(send) => unreachable!("the handle lives"),
            };
            for (after, result) in starts.iter().zip(results) {
                let want = Vec::from_iter((after + 10..=LAST).step_by(10));
                assert_eq!(
                    result,
                    if *after < COMPACTED { Err(Error::Compacted) } else { Ok(want) },
                    "{after}"
                );
            }
            let sent = sent.load(Ordering::Relaxed);
            assert!(sent < starts.len() * requests / 50, "{sent} scans, with a limit of {bytes_max} bytes");
        }
    }
}
