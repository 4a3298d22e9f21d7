//! Routes a request from any member to the leader that evaluates it.
//!
//! A request goes to the local evaluator (the task that executes writes) if this member leads, and is
//! forwarded otherwise. The response is returned once this member has applied the write, so a client can read
//! its own write here at once.
//!
//! REJECTED OR UNKNOWN. [`Error::NoLeader`] means that the request had no effect: it is retried, at the next
//! leader, until it times out. [`Error::LeaderChanged`] means that the outcome is unknown: it is never
//! retried. An evaluator's [`Error::TooManyRequests`] is back-pressure, without effect: the request waits
//! here, still counting against the member's limit on bytes in flight, and is retried.
//!
//! * `owner` chooses the group for a write, in a cluster with several groups.
//! * `leases` routes renewals and `LeaseTimeToLive` requests.
//! * `sets` checks permissions and availability before routing, in a cluster with several replica sets.
//! * `stalled` keeps requests that wait for an unresponsive group from blocking other requests.
//! * `forwarded` serves, on the leader, the requests that other members have forwarded.

mod forwarded;
mod leases;
mod owner;
mod sets;
mod stalled;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use engine::Engine;
use engine::log::GroupId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::consensus::{Confirmer, Group, GroupSet};
use crate::leader::{Precompression, Queue, ToGroups};
use crate::remote::{Remote, forwarded_result};
use crate::replica::{AppliedState, Availability, HOME_SHARD, Leadership, Lifecycle, Registry};
use crate::transport::{Lane, Links, Relays, kinds};
use crate::types::request::At;
use crate::types::{Boxed, Command, Error, HOME, Internal, Reply, Response, Result, Settled, boxed, codec};

/// Pause before a rejected request is retried, unless the leader changes first.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Maximum pause between retries under back-pressure. The pause doubles each time, since each retry may send
/// the request to the leader again.
const BACKOFF_MAX: Duration = Duration::from_millis(160);
/// Maximum number of client requests that may wait for an evaluator or for their batch.
const WAITING_MAX: usize = 65_536;

/// The dependencies of a router.
pub(crate) struct RouterInputs {
    pub(crate) engine: Arc<Engine>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) availability: Arc<Availability>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) groups: Arc<GroupSet>,
    pub(crate) links: Arc<Links>,
    pub(crate) relays: Arc<Relays>,
    pub(crate) precompression: Arc<Precompression>,
    pub(crate) remote: Arc<Remote>,
    pub(crate) confirmer: Confirmer,
    /// This member's evaluator of the home group.
    pub(crate) home_queue: Queue,
    /// This member's evaluators of the other groups.
    pub(crate) group_queues: Arc<Registry<Queue>>,
    /// How long a request may take.
    pub(crate) timeout: Duration,
}

/// Routes requests to the leaders that evaluate them.
pub(crate) struct Router {
    io: RouterInputs,
    /// Number of client requests in progress.
    waiting: AtomicUsize,
    stalled: stalled::Room,
}

/// Counts one client request until it is dropped.
pub(crate) struct WaitingSlot<'a>(&'a AtomicUsize);

impl Drop for WaitingSlot<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Router {
    pub(crate) fn new(io: RouterInputs) -> Self {
        Router { io, waiting: AtomicUsize::new(0), stalled: Default::default() }
    }

    pub(crate) fn to_groups(&self) -> ToGroups {
        ToGroups {
            remote: self.io.remote.clone(),
            groups: self.io.groups.clone(),
            queues: self.io.group_queues.clone(),
            links: self.io.links.clone(),
        }
    }

    /// Counts a client's request as in progress until the returned slot is dropped.
    ///
    /// # Errors
    /// [`Error::TooManyRequests`] if [`WAITING_MAX`] are in progress.
    pub(crate) fn reserve(&self) -> Result<WaitingSlot<'_>> {
        let slot = WaitingSlot(&self.waiting);
        if self.waiting.fetch_add(1, Ordering::Relaxed) >= WAITING_MAX {
            Err(Error::TooManyRequests)
        } else {
            Ok(slot)
        }
    }

    /// Number of client requests in progress.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Submits a command from a task on `shard`, and waits until it is applied.
    ///
    /// # Errors
    /// The reason for its rejection; [`Error::Timeout`]; [`Error::TooManyRequests`] if back-pressure lasts
    /// for the request timeout.
    pub(crate) async fn submit(&self, command: Command, shard: usize) -> Result<At<Response>> {
        self.route_with_backoff(&command, shard).await
    }

    async fn route_with_backoff(&self, command: &Command, shard: usize) -> Result<At<Response>> {
        let (mut pause, start) = (RETRY_PAUSE, Instant::now());
        let mut attempt = start;
        loop {
            match self.route(command, shard).await {
                // The next attempt may wait as long as this one, and must end before the client gives up.
                Err(Error::TooManyRequests)
                    if start.elapsed() + pause + attempt.elapsed() < self.io.timeout => {}
                result => return result,
            }
            tokio::time::sleep(pause).await;
            (pause, attempt) = (BACKOFF_MAX.min(2 * pause), Instant::now());
        }
    }

    /// Routes a command to its evaluator, retrying across leader changes.
    async fn route(&self, command: &Command, shard: usize) -> Result<At<Response>> {
        let is_divided = self.io.applied.is_divided();
        // Without authentication a write needs no check.
        if is_divided && (command.as_write().is_none() || self.io.applied.auth().is_enabled()) {
            self.with_timeout(self.check_across_sets(command)).await?;
        }
        if (is_divided || !self.io.group_queues.is_empty())
            && let Some(write) = command.as_write()
        {
            return self.with_timeout(self.submit_to_owner(command, write, shard)).await;
        }
        if self.io.leadership.leads_alone() {
            let result = self.evaluate_here(HOME, &self.io.home_queue, command.clone(), shard).await;
            return if result == Err(Error::NoLeader) && self.io.lifecycle.is_stopping() {
                Err(Error::Stopped)
            } else {
                result
            };
        }
        self.with_timeout(self.submit_to_home(command, shard)).await
    }

    /// Submits `command` to the home group's leader, retrying across leader changes. Boxed, like the other
    /// routes, so that the future of a request on the fast path stays small.
    fn submit_to_home<'a>(&'a self, command: &'a Command, shard: usize) -> Boxed<'a, Result<At<Response>>> {
        boxed(async move {
            loop {
                match self.try_home(command, shard).await {
                    Err(Error::NoLeader) if self.io.lifecycle.is_stopping() => return Err(Error::Stopped),
                    Err(Error::NoLeader) => self.home().leader_changed_within(RETRY_PAUSE).await,
                    result => return result,
                }
            }
        })
    }

    /// Submits a request to this member's home evaluator, from a task on the home shard.
    ///
    /// # Errors
    /// The reason for its rejection; [`Error::NoLeader`] if this member does not lead; [`Error::Timeout`].
    pub(crate) async fn submit_internal(&self, request: Internal) -> Result<At<Response>> {
        let (reply, response) = Reply::channel(HOME_SHARD);
        self.io.home_queue.send((request.into(), Some(reply))).map_err(|_| Error::NoLeader)?;
        self.with_timeout(self.settled(response)).await
    }

    /// If this member leads `group`, makes it finish its batches in flight and then transfer leadership to
    /// `to`.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub(crate) fn transfer_leader(&self, group: GroupId, to: u64) -> Result<()> {
        let other = self.io.group_queues.get(group);
        let queue =
            if group == HOME { &self.io.home_queue } else { other.as_deref().ok_or(Error::Stopped)? };
        queue.send((Internal::TransferLeader(to).into(), None)).map_err(|_| Error::Stopped)
    }

    /// Waits until this member's applied state is confirmed to be the newest.
    ///
    /// # Errors
    /// [`Error::Timeout`], [`Error::Stopped`].
    pub(crate) async fn confirm(&self) -> Result<()> {
        if self.io.leadership.leads_alone() {
            return Ok(());
        }
        self.with_timeout(self.io.confirmer.confirm()).await.map(drop)
    }

    fn home(&self) -> &Group {
        &self.io.groups.home
    }

    /// Makes one attempt to submit `command` to the home group's leader.
    async fn try_home(&self, command: &Command, shard: usize) -> Result<At<Response>> {
        if matches!(command.without_caller(), Command::LeaseRenew(_)) {
            return self.try_renewal(command, shard).await;
        }
        match self.home().leader() {
            Some(leader) if leader == self.home().member() => {
                self.evaluate_here(HOME, &self.io.home_queue, command.clone(), shard).await
            }
            Some(leader) if matches!(command.without_caller(), Command::Write(_) | Command::Across(_)) => {
                self.forward_write(self.home(), leader, (kinds::ASK, codec::encode(command)), shard).await
            }
            Some(leader) => self.forward(leader, kinds::ASK, command).await,
            None => Err(Error::NoLeader),
        }
    }

    pub(crate) async fn with_timeout<T>(&self, request: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::time::timeout(self.io.timeout, request).await.unwrap_or(Err(Error::Timeout))
    }

    /// Sends a command to this member's evaluator of `group`, and waits for the response.
    fn evaluate_here(
        &self,
        group: GroupId,
        queue: &Queue,
        command: Command,
        shard: usize,
    ) -> impl Future<Output = Result<At<Response>>> {
        let (reply, response) = Reply::channel(shard);
        self.io.precompression.submit(group, queue, command, reply);
        self.settled(response)
    }

    /// Waits for an evaluator's response, and confirms leadership if the response needs that.
    async fn settled(&self, response: oneshot::Receiver<Settled>) -> Result<At<Response>> {
        // A dropped reply means that the request was never proposed.
        let Ok(settled) = response.await else { return Err(Error::NoLeader) };
        if let Some(term) = settled.confirm
            && !self.io.leadership.leads_alone()
            && self.io.confirmer.confirm().await.ok() != Some(term)
        {
            // It wrote nothing, and what it read may be stale.
            return Err(Error::NoLeader);
        }
        settled.result
    }

    /// Sends a request to the leader, and waits until this member has applied the entries that the response
    /// depends on.
    async fn forward<T: DeserializeOwned>(
        &self,
        leader: u64,
        kind: u8,
        request: &impl Serialize,
    ) -> Result<At<T>> {
        let (result, index) = self.call_leader(leader, kind, request).await?;
        self.io.applied.until_index(index).await;
        result
    }

    /// Sends a request to the leader. Returns its result, and the raft index of the home log that it depends
    /// on.
    async fn call_leader<T: DeserializeOwned>(
        &self,
        leader: u64,
        kind: u8,
        request: &impl Serialize,
    ) -> Result<(Result<At<T>>, u64)> {
        let link = self.io.links.to(leader, Lane::Requests);
        let response = link.call(kind, vec![codec::encode(request)]);
        forwarded_result(self.home().unless_deposed(leader, response).await?)
    }
}
