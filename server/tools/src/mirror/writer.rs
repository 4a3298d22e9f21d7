//! Applies the source's revisions to the target, with many requests in flight.
//!
//! The target may execute concurrent requests in any order. Each has a guard (`guard`), so one that comes too
//! early has no effect, and neither have those after it. They are sent again, and further apart (`pace`).
//!
//! When a request fails, its outcome is unknown. The target's revision settles it: what the target has beyond
//! the last confirmed revision is compared with the source's changes, and the rest is sent again.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use raft::ImportedChange;
use tokio::time::Instant;

use super::guard::{guard, written};
use super::pace::{Pace, WINDOW_MAX};
use super::request::Request;
use super::{Mirror, MirrorError, Result, source_error, target_error};
use crate::client::{ClientError, Failover, REQUEST_TIMEOUT, within};
use crate::follow::{FollowError, Follower};
use crate::protocol::pb::etcdserverpb::Compare;

/// Maximum bytes of keys and values in flight.
const WINDOW_BYTES_MAX: usize = 4 << 20;
/// No more revisions are taken from the follower while this many are unconfirmed, or while they total
/// `QUEUE_BYTES_MAX`.
const QUEUE_MAX: usize = 4 * WINDOW_MAX;
const QUEUE_BYTES_MAX: usize = 4 * WINDOW_BYTES_MAX;
/// How often an idle target is checked for writes by other clients.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Writes the source's revisions to the target.
pub(super) struct Writer<'a> {
    source: Failover,
    target: Failover,
    follower: Follower,
    mirror: &'a Mirror,
    /// A transaction comparison that holds while the target is at the confirmed revision. `None` unless that
    /// revision ends with a put.
    witness: Option<Compare>,
    /// The revisions after the confirmed one, without gaps.
    queue: VecDeque<Vec<ImportedChange>>,
    queue_bytes: usize,
    pace: Pace,
    /// The target's `--max-txn-ops`.
    ops_max: usize,
}

/// Why the first revision of the queue was not confirmed.
enum Failure {
    Guard,
    Request(ClientError),
}

impl<'a> Writer<'a> {
    pub(super) fn new(mirror: &'a Mirror, follower: Follower, ops_max: usize) -> Writer<'a> {
        Writer {
            source: mirror.source.fork(),
            target: mirror.target.fork(),
            follower,
            mirror,
            witness: None,
            queue: VecDeque::new(),
            queue_bytes: 0,
            pace: Pace::new(),
            ops_max,
        }
    }

    pub(super) async fn run(&mut self) -> Result<Infallible> {
        loop {
            let Some(first) = self.queue.front() else {
                match tokio::time::timeout(CHECK_EVERY, self.follower.next()).await {
                    Ok(changes) => self.enqueue(&changes?),
                    Err(_) => _ = self.settle().await?,
                }
                continue;
            };
            let revision = first[0].revision.main;
            let mut failure = if first.len() > self.ops_max {
                self.send_alone(true).await?
            } else {
                self.pipeline().await?
            };
            if matches!(&failure, Some(Failure::Request(error)) if is_too_large(error)) {
                // The source took these changes without a guard around them.
                failure = self.send_alone(false).await?;
            }
            let Some(failure) = failure else { continue };
            self.mirror.metrics.resends.inc();
            match failure {
                // It overtook its predecessor.
                Failure::Guard if self.revision() >= revision => {}
                Failure::Guard if self.settle().await? => {}
                Failure::Guard => return Err(MirrorError::NoCopy { revision: self.revision() }),
                Failure::Request(error) => {
                    self.pace.failed();
                    if error.has_message("requested lease not found") {
                        self.mirror.leases.forget(leases_of(&self.queue[0]));
                    } else {
                        self.target.recover(error).await.map_err(target_error)?;
                    }
                    self.settle().await?;
                }
            }
        }
    }

    /// Sends revisions until one fails, the queue is empty, or its first must be sent alone.
    async fn pipeline(&mut self) -> Result<Option<Failure>> {
        let client = self.target.client().await.map_err(target_error)?;
        let (mut in_flight, mut bytes, mut next_at) = (FuturesOrdered::new(), 0, Instant::now());
        loop {
            let index = in_flight.len();
            let may_send = index < self.pace.window
                && bytes < WINDOW_BYTES_MAX
                && self.queue.get(index).is_some_and(|changes| changes.len() <= self.ops_max)
                // A grant may wait for the source without limit, so earlier revisions are confirmed first.
                && (index == 0 || self.try_reserve_leases(index));
            let guard = may_send.then(|| self.guard(index)).flatten();
            if guard.is_none() && in_flight.is_empty() {
                return Ok(None);
            }
            let has_room = self.queue.len() < QUEUE_MAX && self.queue_bytes < QUEUE_BYTES_MAX;
            tokio::select! {
                biased;
                Some((outcome, sent_at, latency)) = in_flight.next() => {
                    bytes -= size(&self.queue[0]);
                    match self.conclude(outcome)? {
                        None => self.pace.applied(sent_at, latency),
                        Some(Failure::Guard) => {
                            self.pace.reordered(sent_at, latency);
                            // Later requests must complete before they are resent, or the two copies would
                            // race.
                            while let Some((outcome, ..)) = in_flight.next().await {
                                if let Err(error) = outcome && error.is_transient() {
                                    return Ok(Some(Failure::Request(error)));
                                }
                            }
                            return Ok(Some(Failure::Guard));
                        }
                        failure => return Ok(failure),
                    }
                }
                changes = self.follower.next(), if has_room => self.enqueue(&changes?),
                () = pause_until(next_at), if guard.is_some() => {
                    self.prepare(index).await?;
                    bytes += size(&self.queue[index]);
                    let request = Request::by_key(guard.expect("just checked"), &self.queue[index]);
                    let (response, sent_at) = (within(REQUEST_TIMEOUT, request.send(client.clone())), Instant::now());
                    in_flight.push_back(async move { (response.await, sent_at, sent_at.elapsed()) });
                    next_at = sent_at + self.pace.gap;
                }
            }
        }
    }

    /// Sends the first revision of the queue, with nothing else in flight.
    async fn send_alone(&mut self, is_guarded: bool) -> Result<Option<Failure>> {
        self.prepare(0).await?;
        let (changes, ops_max) = (&self.queue[0], self.ops_max);
        let guard = self.guard(0).filter(|_| is_guarded).unwrap_or_default();
        let too_many =
            MirrorError::TooMany { revision: self.revision() + 1, changes: changes.len(), ops_max };
        let request = if changes.len() > ops_max {
            Request::by_range(guard, changes, &self.target, ops_max).await.map_err(target_error)?
        } else {
            Some(Request::by_key(guard, changes))
        };
        // An earlier attempt may have been applied while the target's keys were read.
        if self.settle().await? {
            return Ok(None);
        }
        let request = request.ok_or(too_many)?;
        if let Request::Revoke(id) = request {
            self.mirror.leases.forget([id]);
        }
        let client = self.target.client().await.map_err(target_error)?;
        let outcome = within(6 * REQUEST_TIMEOUT, request.send(client)).await;
        if !is_guarded && outcome.as_ref().is_err_and(ClientError::is_transient) {
            // Without a guard it must not be repeated while the target may still apply it.
            tokio::time::sleep(REQUEST_TIMEOUT).await;
        }
        self.conclude(outcome)
    }

    /// Handles the response for the first revision of the queue.
    fn conclude(
        &mut self,
        outcome: std::result::Result<Option<i64>, ClientError>,
    ) -> Result<Option<Failure>> {
        let here = self.revision() + 1;
        match outcome {
            Ok(Some(there)) if there != here => Err(MirrorError::Strayed { here, there }),
            Ok(Some(_)) => {
                self.confirm();
                Ok(None)
            }
            Ok(None) => Ok(Some(Failure::Guard)),
            Err(error) => Ok(Some(Failure::Request(error))),
        }
    }

    /// Checks that the target's unconfirmed revisions match the source's, and marks them confirmed. Returns
    /// whether there were any.
    async fn settle(&mut self) -> Result<bool> {
        let (known, newest) = (self.revision(), self.target.revision().await.map_err(target_error)?);
        if newest == known {
            return Ok(false);
        }
        let strayed = |here| MirrorError::Strayed { here, there: newest + 1 };
        if newest < known
            || newest > self.follower.revision()
                && newest > self.source.revision().await.map_err(source_error)?
        {
            return Err(strayed(known + 1));
        }
        while self.follower.revision() < newest {
            let changes = self.follower.next().await?;
            self.enqueue(&changes);
        }
        let unreadable = |error: FollowError| match error {
            FollowError::Store(error) => target_error(error),
            FollowError::Compacted(_) => target_error(tonic::Status::out_of_range(
                "it compacted writes whose outcome is unknown; turn its auto-compaction off, and restart the mirror",
            )),
        };
        let mut history = Follower::start(&self.target, known, None).map_err(unreadable)?;
        while self.revision() < newest {
            for changes in revisions(&history.next().await.map_err(unreadable)?) {
                if self.revision() == newest {
                    break;
                }
                if self.queue[0] != changes {
                    return Err(strayed(self.revision() + 1));
                }
                self.confirm();
            }
        }
        Ok(true)
    }

    fn guard(&self, index: usize) -> Option<Vec<Compare>> {
        let unconfirmed = self.queue.range(..index).rev().map(Vec::as_slice);
        let mut guard = guard(&self.queue[index], unconfirmed)?;
        guard.extend(self.witness.iter().filter(|_| index == 0).cloned());
        Some(guard)
    }

    /// Makes sure that the target has the leases of the revision at `index`, and records that revision as
    /// sent.
    async fn prepare(&self, index: usize) -> Result<()> {
        while !self.try_reserve_leases(index) {
            // Those of later revisions share the round trips.
            let mut needed = BTreeMap::new();
            for changes in self.queue.range(index..).rev() {
                needed.extend(leases_of(changes).map(|id| (id, changes[0].revision.main)));
            }
            self.mirror.leases.grant_needed(&needed, &self.source, &self.target).await?;
        }
        self.mirror.sent.set(self.mirror.sent.get().max(self.queue[index][0].revision.main));
        Ok(())
    }

    /// Protects the leases that the revision at `index` uses from revocation until it is confirmed. `false`
    /// if the target lacks one of them.
    fn try_reserve_leases(&self, index: usize) -> bool {
        let changes = &self.queue[index];
        self.mirror.leases.reserve(leases_of(changes), changes[0].revision.main)
    }

    fn enqueue(&mut self, changes: &[ImportedChange]) {
        self.queue_bytes += size(changes);
        self.queue.extend(revisions(changes).map(<[_]>::to_vec));
    }

    fn confirm(&mut self) {
        let changes = self.queue.pop_front().expect("only queued revisions are confirmed");
        self.queue_bytes -= size(&changes);
        self.witness = changes.last().filter(|change| !change.deleted).map(written);
        self.mirror.confirmed.send_replace(changes[0].revision.main);
    }

    fn revision(&self) -> i64 {
        *self.mirror.confirmed.borrow()
    }
}

/// Waits more precisely than tokio's timer, which counts milliseconds: a shorter wait blocks the thread.
async fn pause_until(time: Instant) {
    if time <= Instant::now() {
        return;
    }
    // Lets the connection write the previous request.
    tokio::task::yield_now().await;
    match time.saturating_duration_since(Instant::now()) {
        left if left < Duration::from_millis(1) => std::thread::sleep(left),
        _ => tokio::time::sleep_until(time).await,
    }
}

fn revisions(changes: &[ImportedChange]) -> impl Iterator<Item = &[ImportedChange]> {
    changes.chunk_by(|one, next| one.revision.main == next.revision.main)
}

fn leases_of(changes: &[ImportedChange]) -> impl Iterator<Item = i64> {
    changes.iter().map(|change| change.pair.lease).filter(|lease| *lease != 0)
}

fn size(changes: &[ImportedChange]) -> usize {
    changes.iter().map(|change| change.pair.key.len() + change.pair.value.len()).sum()
}

fn is_too_large(error: &ClientError) -> bool {
    ["request is too large", "too many operations", "larger than max"].iter().any(|it| error.has_message(it))
}
