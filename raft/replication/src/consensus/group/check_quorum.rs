//! Pauses the heartbeats of a leader that has lost its quorum, and then ends its term.
//!
//! openraft's leader does not step down by itself, and a follower that hears it votes for no other member. A
//! majority that needs this follower could never elect a leader. openraft's own `quorum_loss_probe_interval`
//! pauses as soon as the leader lease ends, after half an election timeout, so one late response would cause
//! an election.
//!
//! With fewer than four voters no election is blocked. But a learner that hears only that leader would never
//! notice that it has none, and keep its clients' watches open. So the heartbeats to learners are paused
//! there too.
//!
//! The leader pauses before it steps down, so that it can resume if a late response restores its quorum. Only
//! liveness depends on the pause: a heartbeat that is not sent is like one that is lost.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use sorted::VecMap;
use tokio::time::Instant;

use super::Group;

/// How long a leader without a quorum pauses its heartbeats, in election timeouts. It allows for several
/// rounds of an election.
const PAUSE_TIMEOUTS: u32 = 2;
/// Maximum disk sync time that the quorum check allows for, in election timeouts. The check extends its wait
/// for a follower's response by two syncs.
const SYNC_TIMEOUTS_MAX: u32 = 2;
/// The minimum number of voters at which a leader without a quorum can block elections. With fewer, the
/// leader and any follower that it reaches are a quorum.
const VOTERS_MIN: usize = 4;

/// The state of a leader's quorum check in one term. Its durations are sums of heartbeat intervals rather
/// than clock readings, so they exclude time in which the leader did not run.
#[derive(Default)]
pub(super) struct CheckQuorum {
    followers: VecMap<u64, Follower>,
    paused: Duration,
}

#[derive(Default)]
struct Follower {
    /// When the newest message that the follower has acknowledged was sent.
    acked: Option<Instant>,
    /// The response time of the follower's last acknowledgement.
    response_time: Duration,
    /// Time since the follower's last acknowledgement arrived.
    silence: Duration,
}

impl CheckQuorum {
    /// Starts or ends the heartbeat pause, or steps down. To be called once per heartbeat `interval` while
    /// this member leads in `term`.
    pub(super) async fn tick(&mut self, group: &Group, term: u64, interval: Duration) {
        let voters = group.possible_voters();
        let mut learners = &group.configuration().learners - &voters;
        let blocks_elections = voters.len() >= VOTERS_MIN;
        let lacks_quorum = (blocks_elections || !learners.is_empty()) && !self.has_quorum(group, interval);
        learners.retain(|_| lacks_quorum);
        let is_paused = blocks_elections && lacks_quorum;
        group.leading.pause(is_paused.then_some(term), learners);
        self.paused = if is_paused { self.paused + interval } else { Duration::ZERO };
        if self.paused > group.election * PAUSE_TIMEOUTS {
            tracing::warn!(group = group.id(), term, "no quorum responds; stepping down");
            group.step_down(term).await;
        }
    }

    fn has_quorum(&mut self, group: &Group, interval: Duration) -> bool {
        let voters = group.configuration().voters;
        // If all disks are slow, a response waits for a sync like this member's, and perhaps for the one
        // before it.
        let limit =
            group.election + 2 * group.clock.disk.lock().sync_time.min(group.election * SYNC_TIMEOUTS_MAX);
        let data = group.data.borrow_watched();
        let responds = |voter: &&u64| {
            let acked =
                data.heartbeat.as_ref().and_then(|all| *all.get(voter)?).map(|at| at.into_inner().real);
            let follower = self.followers.entry(**voter).or_default();
            follower.silence += interval;
            if let Some(sent_at) = acked.filter(|_| acked != follower.acked) {
                let response_time = sent_at.elapsed().saturating_sub(interval).min(group.election);
                *follower = Follower { acked, response_time, silence: Duration::ZERO };
            }
            **voter == group.member || follower.silence <= limit + follower.response_time
        };
        2 * voters.iter().filter(responds).count() > voters.len()
    }
}
