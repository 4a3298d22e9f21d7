//! Runs a group's evaluator for one leadership term. The evaluator first waits until the home log has
//! assigned revisions up to the term's first batch (its fence). It then runs the event loop, and resets its
//! state when the term ends.

use std::pin::pin;
use std::time::Duration;

use tokio::time::Instant;

use super::GroupEvaluator;
use super::lock_queue::LockQueue;
use crate::consensus::Group;
use crate::leader::cold::ColdRequests;
use crate::leader::inbox::{Inbox, Queued, TURN_REQUESTS_MAX};
use crate::leader::pipeline::DEPTH_MIN;
use crate::leader::quotas::QuotaGuard;
use crate::leader::terms::{Evaluator, check_interval, fence_batch, oldest_applied, until};
use crate::state::Order;
use crate::types::{Command, Error, Internal, Request, Result, Settled};

/// Minimum number of requests for a new batch while the previous batch awaits its cut. Smaller batches are
/// delayed, since each costs every member a sync and would mostly end up in the same cut as the next batch.
/// An early batch (see `pipeline`) may have any size.
const REQUESTS_WORTH_A_BATCH: usize = 32;

impl Evaluator for GroupEvaluator {
    fn group_and_inbox(&mut self) -> (&mut Group, &mut Inbox) {
        (&mut self.group, &mut self.inbox)
    }

    async fn begin(&mut self, term: u64) -> Result<()> {
        let (election, mut group) = (Duration::from_millis(self.io.config.election_ms), self.group.clone());
        // A home leader of the previous release may stay at a lower cluster version. Until this leader has a
        // fence, leader placement can give the group to another member.
        tokio::select! {
            biased;
            () = self.io.to_home.links.us.versions.until_supported() => {}
            lost = group.until_not_leader(term) => return Err(lost),
            () = self.inbox.keep_dropping_abandoned(election) => {}
        }
        let last = self.io.progress.committed.borrow().order;
        self.order = last.fence(term, self.order);
        let mut fence = self.group.propose(term, fence_batch(&self.header(0), None)).await?;
        let (order, mut numbered) = (self.order, self.io.progress.numbered.subscribe());
        let is_numbered = async {
            fence.applied().await?;
            // The sender lives as long as `self`.
            let _ = numbered.wait_for(|(place, _)| place.order.term >= term && place.order >= order).await;
            Ok::<_, Error>(())
        };
        tokio::select! {
            biased;
            is_numbered = is_numbered => is_numbered?,
            lost = self.group.until_not_leader(term) => return Err(lost),
            () = self.inbox.keep_dropping_abandoned(election) => {}
        }
        // The state may advance between these reads, so their order matters: see `visible`.
        let applied = &self.io.applied;
        if applied.group(group.id()).is_none_or(|state| state.numbered.order != self.order) {
            return Err(Error::LeaderChanged);
        }
        self.locks = applied.locks().of(group.id()).map(|lock| (lock.txn, lock.clone())).collect();
        self.locked_leases = applied.locks().leases_of(group.id()).collect();
        // The transactions that released other locks are in the index by then.
        applied.until_index(applied.position().1).await;
        // All batches before the fence are applied. Any that are left came with a raft snapshot, which has no
        // responses.
        self.fail_newest(usize::MAX, &Error::LeaderChanged);
        Ok(())
    }

    async fn lead(&mut self, term: u64) -> Error {
        let mut requests = Vec::with_capacity(TURN_REQUESTS_MAX);
        let mut numbered = self.io.progress.numbered.subscribe();
        let mut group = self.group.clone();
        let mut check_at = Instant::now();
        let mut timer = pin!(tokio::time::sleep_until(check_at));
        // Both stay due until there is room. Neither starves requests: maintenance is periodic, and a retry
        // includes the new requests.
        let (mut is_maintenance_due, mut is_retry_due) = (false, false);
        // The last commit, or the last time without a proposal in flight.
        let mut progress_at = check_at;
        loop {
            let now = Instant::now();
            if self.in_flight.is_empty() {
                progress_at = now;
            }
            if check_at <= now {
                (check_at, is_maintenance_due) = (now + check_interval(&self.io.config), true);
                self.inbox.drop_abandoned();
                self.cold.drop_abandoned();
                // If responses are usually prompt, a late commit is the first sign of a lost quorum.
                if self.group.has_slow_quorum() && now - progress_at < self.group.silence_max() {
                    self.respond_to_probes();
                }
            }
            let is_early = self.pipeline.allows_early(now);
            let has_room = is_early || self.in_flight.len() < DEPTH_MIN;
            let takes_requests = is_early || has_room && self.is_batch_due();
            let early_at = self.pipeline.early_at(now).filter(|_| !takes_requests);
            let wake_at = early_at.map_or(check_at, |at| at.min(check_at));
            let step = tokio::select! {
                biased;
                lost = group.until_not_leader(term) => return lost,
                applied = oldest_applied(self.in_flight.front_mut()) => {
                    progress_at = Instant::now();
                    self.note_committed(applied)
                }
                changed = numbered.changed() => {
                    if changed.is_err() {
                        return Error::Stopped;
                    }
                    let order = numbered.borrow_and_update().0.order;
                    if (order.term, order.generation) != (self.order.term, self.order.generation) {
                        // Another member leads, and the local raft instance does not know yet.
                        return Error::LeaderChanged;
                    }
                    self.settle(order);
                    is_retry_due = !self.blocked.is_empty();
                    Ok(())
                }
                () = self.cold.until_loaded(), if self.cold.is_loading() => Ok(()),
                () = std::future::ready(()), if has_room && is_maintenance_due => {
                    is_maintenance_due = false;
                    self.maintain().await
                }
                () = std::future::ready(()), if has_room && (is_retry_due || self.cold.has_loaded()) => {
                    is_retry_due = false;
                    self.inbox.take_ready(&mut requests);
                    self.measured_turn(&mut requests).await
                }
                taken = self.inbox.take(&mut requests), if takes_requests => {
                    if taken == 0 {
                        return Error::Stopped;
                    }
                    self.measured_turn(&mut requests).await
                }
                () = until(timer.as_mut(), Some(wake_at)) => Ok(()),
            };
            if let Err(error) = step {
                return error;
            }
        }
    }

    /// Fails the pending writes after the loss of leadership or of a proposal. After a rejected proposal, the
    /// batches before it are committed and get their responses from a cut. After any other loss, the outcome
    /// of every write without a revision is unknown.
    fn reset(&mut self, reason: &Error) {
        if *reason != Error::NoLeader {
            self.fail_newest(usize::MAX, &Error::LeaderChanged);
        }
        self.in_flight.clear();
        self.quotas = QuotaGuard::default();
        self.backlog.clear();
        self.pipeline.reset();
        self.backlog_bytes = 0;
        self.pending.clear();
        self.blocked.clear();
        self.cold = ColdRequests::default();
        self.lock_queue = LockQueue::default();
    }
}

impl GroupEvaluator {
    async fn measured_turn(&mut self, requests: &mut Vec<Queued>) -> Result<()> {
        let began = Instant::now();
        let successor = requests.iter().find_map(|(request, _)| match request {
            Request::Internal(Internal::TransferLeader(to)) => Some(*to),
            _ => None,
        });
        self.turn(requests).await?;
        self.pipeline.end_turn(began).await;
        match successor {
            Some(to) => self.hand_over(to).await,
            None => Ok(()),
        }
    }

    /// Waits until all batches have revisions, and transfers leadership unless the successor fails to
    /// catch up.
    async fn hand_over(&mut self, to: u64) -> Result<()> {
        let (order, mut numbered) = (self.order, self.io.progress.numbered.subscribe());
        loop {
            tokio::select! {
                biased;
                lost = self.group.until_not_leader(order.term) => return Err(lost),
                applied = oldest_applied(self.in_flight.front_mut()) => self.note_committed(applied)?,
                () = async { _ = numbered.wait_for(|(place, _)| place.order >= order).await } => break,
                () = self.inbox.keep_dropping_abandoned(check_interval(&self.io.config)) => {}
            }
        }
        if !self.group.until_caught_up(to).await {
            return Ok(());
        }
        self.group.transfer_leader(to).await;
        Err(Error::LeaderChanged)
    }

    /// Handles the outcome of the oldest proposal.
    fn note_committed(&mut self, outcome: Result<()>) -> Result<()> {
        if outcome == Err(Error::NoLeader) {
            // Raft rejects proposals while a quorum is late. The batches behind a rejected one are void too.
            self.fail_newest(self.in_flight.len(), &Error::NoLeader);
        }
        self.in_flight.pop_front();
        outcome
    }

    async fn maintain(&mut self) -> Result<()> {
        self.report_log_floor();
        self.report_drain();
        self.confirm_dictionaries().await
    }

    /// Fails with `error` the requests in the newest batches that have no revisions yet. `batches` is the
    /// number of batches to fail.
    fn fail_newest(&self, batches: usize, error: &Error) {
        let mut pending = self.io.progress.pending.lock();
        let first = pending.len().saturating_sub(batches);
        let replies = pending.drain(first..).flat_map(|batch| batch.replies);
        let responses = replies.map(|(reply, ..)| (reply, Settled::failed(error.clone()))).collect();
        drop(pending);
        self.io.shards.respond_from_group(responses);
    }

    /// Removes the batches up to `upto` from the backlog, with their pending rows. They must have revisions
    /// and be applied.
    fn settle(&mut self, upto: Order) {
        while let Some(batch) = self.backlog.pop_front_if(|batch| batch.seq <= upto.seq) {
            self.backlog_bytes -= batch.bytes;
            self.pipeline.applied(Instant::now());
        }
        self.pending.settle(upto.seq);
    }

    /// Whether to propose a batch now. Batches grow with the load: while earlier batches await their cut, a
    /// new batch needs as many requests as all of them together.
    fn is_batch_due(&self) -> bool {
        let uncut = || self.io.progress.pending.lock().iter().map(|batch| batch.replies.len()).sum::<usize>();
        let waiting = self.inbox.len();
        self.backlog.is_empty()
            || waiting >= REQUESTS_WORTH_A_BATCH && waiting >= uncut().min(TURN_REQUESTS_MAX)
    }

    /// Sends the group's log floor to the home leader, which replicates it.
    fn report_log_floor(&mut self) {
        // The home floor also rises when another member flushes on request. That member can then purge this
        // log too.
        let home_floor = self.io.applied.log_floor(crate::types::HOME);
        if self.floor_wanted.0 < home_floor {
            self.floor_wanted = (home_floor, self.io.progress.numbered.borrow().0.index);
        }
        let useful = self.floor_wanted.1.max(*self.io.progress.flushed.borrow());
        if let Some(index) = self.io.retention.next_floor(&self.group, useful) {
            self.io.to_home.send(Command::GroupLogFloor { group: self.group.id(), index });
        }
    }
}
