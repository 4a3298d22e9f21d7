//! One-way commands between the home group's evaluator and those of other groups, on whichever members they run.
//!
//! A command is lost if the leader is unknown or unreachable. The sender learns the outcome from the log, and sends it again if need be.

use std::sync::Arc;

use engine::log::GroupId;
use serde::Serialize;
use tokio::sync::mpsc;

use super::inbox::{Queue, Queued};
use crate::consensus::{Group, GroupSet};
use crate::replica::Registry;
use crate::state::Place;
use crate::transport::{Answer, Lane, Links, kinds};
use crate::types::{Command, Lock, codec};

/// The home evaluator's way to the other groups.
pub(crate) struct ToGroups {
    pub(crate) groups: Arc<GroupSet>,
    /// This member's evaluators of the other groups.
    pub(crate) queues: Arc<Registry<Queue>>,
    pub(crate) links: Arc<Links>,
}

/// Another group's way to the home evaluator. It does not keep that one running.
#[derive(Clone)]
pub(crate) struct ToHome {
    pub(crate) group: Arc<Group>,
    pub(crate) queue: mpsc::WeakUnboundedSender<Queued>,
    pub(crate) links: Arc<Links>,
}

impl ToGroups {
    /// Requests a lock from a group, on keys and perhaps on a lease.
    pub(super) fn request_lock(&self, id: GroupId, lock: Lock, lease: Option<i64>) {
        let Some((group, queue)) = self.groups.others.get(id).zip(self.queues.get(id)) else { return };
        let command = match lease {
            None => Command::Lock(lock),
            Some(lease) => Command::LockWithLease(lock, lease),
        };
        match group.leader() {
            Some(leader) if leader == group.member() => drop(queue.send((command.into(), None))),
            Some(leader) => send_one_way(&self.links, leader, kinds::ASK_GROUP, &(id, command)),
            None => {}
        }
    }
}

impl ToHome {
    /// Reports a group's commit position, unless this member leads the home group and so knows it.
    pub(super) fn report(&self, group: GroupId, place: Place) -> Option<Answer> {
        let leader = self.group.leader().filter(|leader| *leader != self.group.member())?;
        Some(self.links.to(leader, Lane::Control).send(kinds::REPORT, vec![codec::encode(&(group, place))]))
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
    tokio::spawn(async move { drop(response.await) });
}
