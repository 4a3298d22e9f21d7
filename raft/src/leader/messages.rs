//! Sends one-way commands between the home group's evaluator and those of other groups, on whichever members
//! they run.
//!
//! A command is lost if the leader is unknown or unreachable. The sender learns the outcome from the log, and
//! sends it again if need be.

use std::sync::Arc;

use engine::log::GroupId;
use serde::Serialize;
use tokio::sync::mpsc;

use super::inbox::{Queue, Queued};
use crate::consensus::{Group, GroupSet};
use crate::remote::{Remote, forwarded_result};
use crate::replica::Registry;
use crate::replica::{HOME_SHARD, Report};
use crate::transport::Link;
use crate::transport::{Answer, Lane, Links, kinds};
use crate::types::request::At;
use crate::types::{Command, Lock, codec, spawn};
use crate::types::{Error, Reply, Response, Result};
use std::time::Duration;

/// Pause before a rejected call is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Pause before a probe is repeated.
const PROBE_PAUSE: Duration = Duration::from_millis(50);

/// Sends commands from the home evaluator to the other groups.
#[derive(Clone)]
pub(crate) struct ToGroups {
    pub(crate) remote: Arc<Remote>,
    pub(crate) groups: Arc<GroupSet>,
    /// This member's evaluators of the other groups.
    pub(crate) queues: Arc<Registry<Queue>>,
    pub(crate) links: Arc<Links>,
}

/// Sends commands from another group to the home evaluator. It does not keep that evaluator alive.
#[derive(Clone)]
pub(crate) struct ToHome {
    pub(crate) group: Arc<Group>,
    pub(crate) queue: mpsc::WeakUnboundedSender<Queued>,
    pub(crate) links: Arc<Links>,
}

impl ToGroups {
    /// Requests a lock from a group, on keys and perhaps on a lease.
    pub(super) fn request_lock(&self, id: GroupId, lock: Lock, lease: Option<i64>) {
        let command = match lease {
            None => Command::Lock(lock),
            Some(lease) => Command::LockWithLease(lock, lease),
        };
        if !self.remote.applied.placement().is_own(id) {
            let (to_groups, patience) = (self.clone(), self.remote.patience);
            spawn(
                async move { drop(tokio::time::timeout(patience, to_groups.try_call(id, &command)).await) },
            );
            return;
        }
        let Some((group, queue)) = self.groups.others.get(id).zip(self.queues.get(id)) else { return };
        match group.leader() {
            Some(leader) if leader == group.member() => drop(queue.send((command.into(), None))),
            Some(leader) => send_one_way(&self.links, leader, kinds::ASK_GROUP, &(id, command)),
            None => {}
        }
    }

    /// Sends an idempotent command, and retries until the group's leader has accepted it.
    ///
    /// # Errors
    /// The error with which the group's leader rejected the command; [`Error::SetUnavailable`] if no leader
    /// accepts it in time.
    pub(super) async fn call(self, id: GroupId, command: Command) -> Result<()> {
        let taken = async {
            loop {
                match self.try_call(id, &command).await {
                    Err(Error::NoLeader | Error::LeaderChanged) => tokio::time::sleep(RETRY_PAUSE).await,
                    result => return result.map(drop),
                }
            }
        };
        let unavailable = || Error::SetUnavailable(self.remote.applied.placement().sets.of_group(id));
        tokio::time::timeout(self.remote.patience, taken).await.map_err(|_| unavailable())?
    }

    /// Waits, perhaps for ever, until a group has a leader that a quorum follows and that takes requests.
    /// Nothing is logged.
    pub(crate) async fn probe(&self, id: GroupId) {
        let election = self.remote.election;
        // A leader that is cut off may never respond, and one that is only busy needs more time.
        for time in [election, 2 * election, self.remote.patience].into_iter().cycle() {
            if let Ok(Ok(_)) = tokio::time::timeout(time, self.try_call(id, &Command::Mark)).await {
                return;
            }
            tokio::time::sleep(PROBE_PAUSE).await;
        }
    }

    async fn try_call(&self, id: GroupId, command: &Command) -> Result<At<Response>> {
        let send = |link: Link, kind, body| async move { link.call(kind, body).await };
        if !self.remote.applied.placement().is_own(id) {
            return self.remote.ask_group(id, command, send).await?.0;
        }
        let (group, queue) = self.groups.others.get(id).zip(self.queues.get(id)).ok_or(Error::NoLeader)?;
        let leader = group.leader().ok_or(Error::NoLeader)?;
        if leader != group.member() {
            let link = self.links.for_writes(leader, id);
            return forwarded_result(
                send(link, kinds::ASK_GROUP, vec![codec::encode(&(id, command))]).await,
            )?
            .0;
        }
        let (reply, response) = Reply::channel(HOME_SHARD);
        queue.send((command.clone().into(), Some(reply))).map_err(|_| Error::NoLeader)?;
        response.await.map_err(|_| Error::NoLeader)?.result
    }
}

impl ToHome {
    /// Sends a group's commit position to the home leader. Returns `None`, and sends nothing, if there is no
    /// home leader or it is this member.
    pub(super) fn report(&self, report: &Report) -> Option<Answer> {
        let leader = self.group.leader().filter(|leader| *leader != self.group.member())?;
        Some(self.links.to(leader, Lane::Control).send(kinds::REPORT, vec![codec::encode(report)]))
    }

    pub(super) fn send(&self, command: Command) {
        match self.group.leader() {
            Some(leader) if leader == self.group.member() => {
                if let Some(queue) = self.queue.upgrade() {
                    let _ = queue.send((command.into(), None));
                }
            }
            Some(leader) => send_one_way(&self.links, leader, kinds::ASK, &command),
            None => {}
        }
    }
}

fn send_one_way(links: &Links, to: u64, kind: u8, request: &impl Serialize) {
    let response = links.to(to, Lane::Control).send(kind, vec![codec::encode(request)]);
    // A link drops requests whose response no task waits for.
    spawn(async move { drop(response.await) });
}
