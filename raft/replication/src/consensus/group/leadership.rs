//! Reports a raft group's current leader and term, and lets callers wait for a change of leader.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::Instant;

use super::Group;
use crate::consensus::clock::OwnDisk;
use crate::consensus::types::position;
use crate::types::Error;

/// A group's raft state, for status and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RaftStatus {
    /// The leader's member ID; 0 if there is no leader, or it has been silent for an election timeout.
    pub leader: u64,
    pub term: u64,
    /// Raft index up to which entries are known to be committed.
    pub committed: u64,
}

/// Whether a leader is its group's only voter, or its only member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Standing {
    /// The leader is the only voter.
    pub decides_alone: bool,
    /// The leader is the only member: there are no other voters and no learners.
    pub is_alone: bool,
}

/// This member's contact with leaders, recorded before raft persists anything of their requests.
#[derive(Debug, Clone, Copy)]
pub(super) struct Contact {
    /// When the last append request arrived.
    at: Instant,
    /// The highest term of any append request.
    term: u64,
    /// The leader of `term`.
    leader: u64,
}

impl Group {
    /// The leader, as far as this member knows.
    pub fn leader(&self) -> Option<u64> {
        self.server.borrow_watched().current_leader
    }

    /// Like [`Group::leader`], but includes a leader whose term this member has not persisted yet. Raft
    /// reports no change of leader while the disk is stalled.
    pub fn newest_leader(&self) -> Option<u64> {
        let heard = *self.heard.lock();
        let current = heard.filter(|heard| heard.term >= self.known_term());
        current.map(|heard| heard.leader).or_else(|| self.leader())
    }

    /// Whether this member has heard from a leader whose term it has not persisted yet.
    pub fn has_unpersisted_leader(&self) -> bool {
        self.heard.lock().is_some_and(|heard| heard.term > self.known_term())
    }

    /// Records an append request of the `leader` of `term`.
    pub(super) fn note_contact(&self, term: u64, leader: u64) {
        let mut heard = self.heard.lock();
        let newer = heard.filter(|heard| heard.term > term);
        let (term, leader) = newer.map_or((term, leader), |newer| (newer.term, newer.leader));
        *heard = Some(Contact { at: Instant::now(), term, leader });
    }

    /// Waits until [`Group::newest_leader`] is another member than `leader`. It is polled, so that fast
    /// requests share no channel.
    pub async fn until_replaced(&self, leader: u64) {
        while self.newest_leader().is_none_or(|newest| newest == leader) {
            tokio::time::sleep(self.election / 4).await;
        }
    }

    /// The term in which this member leads, if it does.
    pub fn leads_in(&self) -> Option<u64> {
        let server = self.server.borrow_watched();
        (server.state == ServerState::Leader).then_some(server.vote.leader_id.term)
    }

    /// The newest term that this member knows.
    pub fn known_term(&self) -> u64 {
        self.server.borrow_watched().vote.leader_id.term
    }

    /// Whether this leader is the only voter, and whether it is the only member, under the newest membership in the log, committed or not.
    pub fn standing(&self) -> Standing {
        let server = self.server.borrow_watched();
        let membership = server.membership_config.membership();
        // Every write checks this, and `voter_ids` allocates.
        let voters = membership.get_joint_config();
        let decides_alone = !voters.is_empty() && voters.iter().all(|ids| ids.iter().eq([&self.member]));
        Standing { decides_alone, is_alone: decides_alone && membership.nodes().count() == 1 }
    }

    pub fn status(&self) -> RaftStatus {
        let committed = self.data.borrow_watched().local_committed.as_ref().map_or(0, |id| position(id).1);
        let server = self.server.borrow_watched();
        let (leader, term) = (server.current_leader.unwrap_or(0), server.vote.leader_id.term);
        drop(server);
        let silence = if leader != self.member {
            self.heard.lock().map(|heard| heard.at.elapsed())
        } else if self.standing().decides_alone {
            Some(Duration::ZERO)
        } else {
            // The votes that elected a new leader count as a quorum's response.
            self.quorum_age().or_else(|| Some(self.since_elected(term)))
        };
        let is_alive = silence.is_some_and(|silence| silence <= self.silence_max());
        RaftStatus { leader: if is_alive { leader } else { 0 }, term, committed }
    }

    /// The age of the newest message of this leader that a quorum has acknowledged.
    pub fn quorum_age(&self) -> Option<Duration> {
        let acked = self.data.borrow_watched().last_quorum_acked?;
        Some(acked.into_inner().real.elapsed())
    }

    /// How long a member may be unresponsive before it counts as down. Slow responses extend this time, because a response is timestamped
    /// with the send time of its request.
    pub fn silence_max(&self) -> Duration {
        let response_time = self.clock.slowest_response_time();
        self.election.max(response_time) + response_time
    }

    /// Whether a quorum has recently had to wait for a slow response.
    pub fn has_slow_quorum(&self) -> bool {
        !self.clock.response_time().is_zero()
    }

    /// Waits until the known leader changes, for `time` at most.
    pub async fn leader_changed_within(&self, time: Duration) {
        let mut changes = self.changes.clone();
        changes.mark_unchanged();
        let leader = self.leader();
        let changed = async {
            while self.leader() == leader {
                if changes.changed().await.is_err() {
                    // Raft has ended. The caller retries, so it must still wait.
                    std::future::pending::<()>().await;
                }
            }
        };
        // The caller checks again either way.
        let _ = tokio::time::timeout(time, changed).await;
    }

    /// Awaits a `response` from `leader`, but gives up once this group has had a different leader for an election timeout; see
    /// [`unless_deposed`].
    pub fn unless_deposed<T>(
        &self,
        leader: u64,
        response: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, Error>> {
        unless_deposed(
            self.election,
            move || self.newest_leader().is_some_and(|current| current != leader),
            response,
        )
    }

    /// Waits until this member leads; returns the term.
    pub async fn until_leader(&mut self) -> u64 {
        loop {
            // `changed` reports every change after this.
            self.changes.mark_unchanged();
            if let Some(term) = self.leads_in() {
                return term;
            }
            self.changed().await;
        }
    }

    /// Waits until this member no longer leads in `term`; returns the error for requests in flight.
    pub async fn until_not_leader(&mut self, term: u64) -> Error {
        loop {
            if self.leads_in() != Some(term) {
                return Error::LeaderChanged;
            }
            if self.changes.changed().await.is_err() {
                return Error::Stopped;
            }
        }
    }

    /// Waits until the standing differs from `standing` (returns `None`), or this member no longer leads in `term` (returns the error for
    /// requests in flight).
    pub async fn until_standing_changes(&mut self, term: u64, standing: Standing) -> Option<Error> {
        loop {
            if self.leads_in() != Some(term) {
                return Some(Error::LeaderChanged);
            }
            if self.standing() != standing {
                return None;
            }
            if self.changes.changed().await.is_err() {
                return Some(Error::Stopped);
            }
        }
    }

    /// Sets whether this member starts an election when it hears no leader.
    pub fn allow_campaigns(&self, allow: bool) {
        self.raft.runtime_config().elect(allow);
    }

    /// Records how long this member's syncs take, and whether that is much longer than on its peers.
    pub fn note_disk(&self, sync_time: Duration, is_slow: bool) {
        *self.clock.disk.lock() = OwnDisk { sync_time, is_slow };
    }

    /// How long this member is known to have led in `term`. Call it only while this member leads.
    pub(super) fn since_elected(&self, term: u64) -> Duration {
        let mut elected = self.elected.lock();
        if elected.0 != term {
            *elected = (term, Instant::now());
        }
        elected.1.elapsed()
    }
}

/// Awaits a leader's `response`. A former leader with a stalled disk keeps its connections and never responds. A healthy former leader
/// still reports the outcome, so it is given one `election` timeout. `is_deposed` is polled, so that fast requests share no channel.
///
/// # Errors
/// [`Error::LeaderChanged`] once `is_deposed` has held for that long. The request may have taken effect.
pub async fn unless_deposed<T>(
    election: Duration,
    is_deposed: impl Fn() -> bool,
    response: impl Future<Output = T>,
) -> Result<T, Error> {
    let mut response = std::pin::pin!(response);
    let mut deposed_at = None;
    loop {
        if let Ok(response) = tokio::time::timeout(election / 4, &mut response).await {
            return Ok(response);
        }
        if !is_deposed() {
            deposed_at = None;
        } else if deposed_at.get_or_insert_with(Instant::now).elapsed() >= election {
            return Err(Error::LeaderChanged);
        }
    }
}
