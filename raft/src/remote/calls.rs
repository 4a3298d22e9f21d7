//! Sends requests to another replica set: a read to any of its members, and a command to the group's leader.
//!
//! A member keeps calling the peer that responded last. It starts with the peer whose position in that set
//! matches its own, which spreads the load. Members without a connection are skipped while another has one.

use std::time::Duration;

use bytes::Bytes;
use engine::log::GroupId;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use sorted::VecMap;
use tokio::time::Instant;

use super::Remote;
use crate::consensus::unless_deposed;
use crate::state::Placement;
use crate::transport::{CallError, Link, kinds};
use crate::types::request::At;
use crate::types::sets::SetId;
use crate::types::{Command, Error, Response, Result, codec};

/// Pause after every member of a set has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Maximum number of members that a command is sent to without a pause: a member that knows no leader, a
/// member that redirects to the leader, and the leader.
const LEADER_ATTEMPTS: usize = 3;

impl Remote {
    /// Sends a read-only request to the members of another set in turn, until a member responds with `Some`.
    /// `None` means that the member cannot serve it now. The request has a trailer:
    /// the term of this member's state, and a flag for client requests.
    ///
    /// # Errors
    /// [`Error::SetUnavailable`].
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        set: SetId,
        kind: u8,
        request: Bytes,
    ) -> Result<(u64, T)> {
        self.call_decoding(set, kind, request, |response| codec::decode(&response).flatten()).await
    }

    /// Sends a read-only request to the members of another set in turn, until `decode` returns `Some` for a
    /// response.
    pub(crate) async fn call_decoding<T>(
        &self,
        set: SetId,
        kind: u8,
        request: Bytes,
        decode: fn(Bytes) -> Option<T>,
    ) -> Result<(u64, T)> {
        let deadline = Instant::now() + self.patience;
        let mut attempts = 0;
        let request = vec![request, codec::encode(&(self.applied.position().0, self.is_for_clients))];
        while Instant::now() < deadline {
            let placement = self.applied.placement();
            let known = self.holders.lock().get(&set).copied();
            let link_to = |member| self.link(member);
            let Some((member, link)) = self.choose(&placement, set, known, link_to) else { break };
            // A member that is only busy gets more time in the next round.
            let until = deadline.min(Instant::now() + self.election * (1 + attempts / 3));
            let response = tokio::time::timeout_at(until, link.call(kind, request.clone())).await;
            if let Ok(Ok(response)) = response
                && let Some(response) = decode(response)
            {
                return Ok((member, response));
            }
            replace(&self.holders, set, known, after(placement.members(set), member));
            attempts += 1;
            if (attempts as usize).is_multiple_of(placement.members(set).len()) {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        Err(Error::SetUnavailable(set))
    }

    /// This shard's link for reads to a member.
    pub(crate) fn link(&self, member: u64) -> Link {
        self.links.for_reads(member, self.shard)
    }

    /// Makes one attempt to send a request to the leader of another set's group. Returns the result, and the
    /// raft index of the home log that it depends on.
    ///
    /// # Errors
    /// As [`forwarded_result`].
    pub(crate) async fn ask_group<F>(
        &self,
        group: GroupId,
        command: &Command,
        send: impl Fn(Link, u8, Vec<Bytes>) -> F,
    ) -> Result<(Result<At<Response>>, u64)>
    where
        F: Future<Output = std::result::Result<Bytes, CallError>>,
    {
        let placement = self.applied.placement();
        let (set, request) = (placement.sets.of_group(group), codec::encode(&(group, command)));
        for _ in 0..LEADER_ATTEMPTS {
            let known = self.leaders.lock().get(&group).copied();
            let link_to = |member| self.links.for_writes(member, group);
            let (member, link) = self.choose(&placement, set, known, link_to).ok_or(Error::NoLeader)?;
            let next = after(placement.members(set), member);
            let mut attempt =
                Attempt { remote: self, group, known, next, slow_from: Some(Instant::now() + self.election) };
            let response = send(link, kinds::ASK_SET, vec![request.clone()]);
            // A slow request causes a probe of the group, which finds a new leader.
            let is_deposed = || {
                let current = self.leaders.lock().get(&group).copied();
                current != known && current != Some(member)
            };
            let response = unless_deposed(self.election, is_deposed, response).await?;
            attempt.slow_from = None;
            match decode::<(Result<At<Response>>, u64, Option<u64>)>(response) {
                Ok((Err(Error::NoLeader), _, leader)) => {
                    // `choose` would skip an unreachable member, and may arrive at this one again.
                    let is_reachable = |leader: &u64| link_to(*leader).connected_since().is_some();
                    attempt.replace(leader.filter(is_reachable).unwrap_or(next));
                    if leader == Some(member) {
                        break;
                    }
                }
                Ok((result, index, _)) => return Ok((result, index)),
                Err(error) => {
                    attempt.replace(next);
                    return Err(error);
                }
            }
        }
        Err(Error::NoLeader)
    }

    /// Records that a member leads a group.
    pub(crate) fn set_leader(&self, group: GroupId, member: u64) {
        self.leaders.lock().insert(group, member);
    }

    /// Chooses the member of `set` to call: `known`, if that is still a member of the set, or else the next
    /// one that is connected. The first call dials all members at once, so that neither a redirection nor a
    /// failure has to wait for a new connection.
    fn choose(
        &self,
        placement: &Placement,
        set: SetId,
        known: Option<u64>,
        link_to: impl Fn(u64) -> Link,
    ) -> Option<(u64, Link)> {
        let members = placement.members(set);
        let first = members.iter().position(|member| Some(*member) == known).or_else(|| {
            placement.members(placement.own_set).iter().position(|member| *member == self.member)
        });
        let ring = members.iter().cycle().skip(first.unwrap_or(0)).take(members.len());
        let mut links = ring.map(|member| (*member, link_to(*member)));
        links.clone().find(|(_, link)| link.connected_since().is_some()).or_else(|| links.next())
    }
}

/// A call to a presumed leader. If it is abandoned after a long wait, that member may be cut off from its
/// group, so the next call goes elsewhere.
struct Attempt<'a> {
    remote: &'a Remote,
    group: GroupId,
    known: Option<u64>,
    next: u64,
    /// The time after which the call counts as slow; `None` once there is a response.
    slow_from: Option<Instant>,
}

impl Attempt<'_> {
    fn replace(&self, leader: u64) {
        replace(&self.remote.leaders, self.group, self.known, leader);
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self.slow_from.is_some_and(|from| Instant::now() >= from) {
            self.replace(self.next);
        }
    }
}

/// The result of a forwarded request, and the raft index of the home log that it depends on.
///
/// # Errors
/// [`Error::NoLeader`] if the request had no effect; [`Error::LeaderChanged`] if the outcome is unknown.
pub(crate) fn forwarded_result<T: DeserializeOwned>(
    response: std::result::Result<Bytes, CallError>,
) -> Result<(Result<At<T>>, u64)> {
    match decode(response)? {
        (Err(Error::NoLeader), _) => Err(Error::NoLeader),
        decoded => Ok(decoded),
    }
}

fn decode<T: DeserializeOwned>(response: std::result::Result<Bytes, CallError>) -> Result<T> {
    let response = response.map_err(|error| match error {
        CallError::Unsent => Error::NoLeader,
        CallError::Unanswered => Error::LeaderChanged,
    })?;
    if response.is_empty() {
        // The leader could not decode the request, so it had no effect.
        return Err(Error::NoLeader);
    }
    codec::decode(&response).ok_or(Error::LeaderChanged)
}

/// Makes `member` the target of calls for the set or group `of`, but only if the current target is still
/// `known` (compare-and-swap).
fn replace(members: &Mutex<VecMap<u32, u64>>, of: u32, known: Option<u64>, member: u64) {
    let mut members = members.lock();
    if members.get(&of).copied() == known {
        members.insert(of, member);
    }
}

/// The member ID after `member` in the sorted `members`, wrapping around at the end.
fn after(members: &[u64], member: u64) -> u64 {
    members.iter().copied().find(|next| *next > member).unwrap_or(members[0])
}
