//! Keeps requests that wait for an unresponsive group from filling the write window (the member's limit on
//! bytes in flight), which would block the requests for all other groups.
//!
//! Such a request exchanges its write window permit for a slot in a bounded waiting area ([`Room`]). If that
//! area is full, the request keeps the permit, since the group may only be electing a leader. Once the
//! group's replica set counts as unavailable (see `remote::outages`), a new request that finds no slot is
//! rejected.

use std::collections::BTreeSet;

use engine::log::GroupId;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::Router;
use crate::admission::{Permit, Profile};
use crate::eval::Touched;
use crate::types::request::At;
use crate::types::{Command, Error, Response, Result};

/// Maximum bytes of requests that wait for an unresponsive group outside the write window.
const ROOM_BYTES: usize = 64 * 1024 * 1024;
/// The minimum bytes charged against `ROOM_BYTES` per request, so that at most 4,096 requests wait for
/// unresponsive groups.
const PLACE_BYTES_MIN: u64 = 16 * 1024;

/// Limits the total bytes of requests that wait for an unresponsive group outside the write window.
pub(super) struct Room(Semaphore);

impl Default for Room {
    fn default() -> Self {
        Room(Semaphore::new(ROOM_BYTES))
    }
}

impl Room {
    fn enter(&self, command: &Command) -> Option<SemaphorePermit<'_>> {
        let bytes = Profile::of_command(command.without_caller()).map_or(0, |profile| profile.cost);
        self.0.try_acquire_many(u32::try_from(bytes.max(PLACE_BYTES_MIN)).ok()?).ok()
    }
}

impl Router {
    /// Submits a client's command and waits until it is applied. Releases `permit` if the command has to wait
    /// for an unresponsive group.
    ///
    /// # Errors
    /// As [`Router::submit`]; [`Error::SetUnavailable`].
    pub(crate) async fn submit_admitted(
        &self,
        command: &Command,
        shard: usize,
        permit: &mut Option<Permit<'_>>,
    ) -> Result<At<Response>> {
        let mut response = std::pin::pin!(self.route_with_backoff(command, shard));
        if permit.is_none() || !self.io.applied.is_divided() {
            return response.await;
        }
        let (remote, mut is_sent) = (&self.io.remote, false);
        loop {
            if let Some(group) = self.silent_group_of(command) {
                if let Some(_place) = self.stalled.enter(command) {
                    *permit = None;
                    return response.await;
                }
                let set = self.io.applied.placement().sets.of_group(group);
                if !is_sent && remote.is_unavailable(set) {
                    return Err(Error::SetUnavailable(set));
                }
            }
            if let Ok(result) = tokio::time::timeout(remote.election / 4, &mut response).await {
                return result;
            }
            is_sent = true;
            let groups = self.groups_of(command);
            remote.outages.suspects.lock().extend(groups);
        }
    }

    fn silent_group_of(&self, command: &Command) -> Option<GroupId> {
        let silent = &self.io.remote.outages.silent;
        if silent.borrow().is_empty() {
            return None;
        }
        self.groups_of(command).into_iter().find(|group| silent.borrow().contains(group))
    }

    /// The groups that a command needs, as far as a gateway can tell.
    fn groups_of(&self, command: &Command) -> BTreeSet<GroupId> {
        let applied = &self.io.applied;
        let (keys, leases) = match command.without_caller() {
            Command::Write(write) => {
                let Touched { keys, leases, .. } = Touched::by(write);
                // The keys of its leases are read only to check permissions.
                (keys, if self.is_exempt(command.caller()) { Vec::new() } else { leases })
            }
            Command::LeaseRevoke(id) => (Vec::new(), vec![*id]),
            _ => return BTreeSet::new(),
        };
        let placement = applied.placement();
        let owners = keys.iter().flat_map(|keys| placement.ranges.parts(keys)).map(|(_, group)| group);
        let all = applied.numbered().1.into_iter().map(|(group, _)| group);
        owners.chain(all.filter(|group| leases.iter().any(|id| applied.are_open(&[*id], *group)))).collect()
    }
}
