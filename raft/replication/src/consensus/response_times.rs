//! Tracks how fast each peer of one raft instance responds, so that a slow minority neither stretches its
//! timeouts nor becomes its leader, and so that a leader notices if its own link is slow.

use std::collections::BTreeSet;
use std::time::Duration;

use sorted::VecMap;
use tokio::time::Instant;

use crate::replica::is_much_slower;

/// Tracks how quickly each of the other voters last responded.
#[derive(Default)]
pub(super) struct ResponseTimes {
    voters: VecMap<u64, Voter>,
}

#[derive(Default)]
struct Voter {
    /// When the peer's last response to a heartbeat or vote arrived, if that was prompt.
    prompt_at: Option<Instant>,
    /// The latency of the peer's last response to an append, which includes a sync.
    append: Option<Duration>,
    /// The latencies of the last two appends that did not overlap, and when the later one ended. One pause
    /// delays all appends in flight, but only one of these.
    rounds: Option<([Duration; 2], Instant)>,
}

impl ResponseTimes {
    /// Sets the voters to track. `voters` does not include this member.
    pub(super) fn set_voters(&mut self, voters: BTreeSet<u64>) {
        self.voters =
            voters.into_iter().map(|id| (id, self.voters.remove(&id).unwrap_or_default())).collect();
    }

    pub(super) fn note_prompt(&mut self, peer: u64, now: Instant) {
        self.voters.entry(peer).and_modify(|voter| voter.prompt_at = Some(now));
    }

    /// Records a slow response from `peer`. Returns whether a quorum had to wait for it, because too few others
    /// have responded promptly `since` then.
    pub(super) fn note_slow(&mut self, peer: u64, since: Instant) -> bool {
        let Some(voter) = self.voters.get_mut(&peer) else { return false };
        voter.prompt_at = None;
        let prompt = self.voters.values().filter(|voter| voter.prompt_at >= Some(since)).count();
        2 * (prompt + 1) <= self.voters.len() + 1
    }

    pub(super) fn note_append(&mut self, peer: u64, sent_at: Instant, now: Instant) {
        let Some(voter) = self.voters.get_mut(&peer) else { return };
        let took = now - sent_at;
        voter.append = Some(took);
        match voter.rounds {
            None => voter.rounds = Some(([Duration::ZERO, took], now)),
            Some(([_, previous], ended_at)) if ended_at <= sent_at => {
                voter.rounds = Some(([previous, took], now));
            }
            Some(_) => {}
        }
    }

    /// For each voter, the lower latency of its last two successive appends; zero if those ended more than
    /// `age_max` ago.
    pub(super) fn sustained_appends(&self, age_max: Duration) -> VecMap<u64, Duration> {
        let sustained = |voter: &Voter| match voter.rounds {
            Some(([previous, last], ended_at)) if ended_at.elapsed() <= age_max => previous.min(last),
            _ => Duration::ZERO,
        };
        self.voters.iter().map(|(id, voter)| (*id, sustained(voter))).collect()
    }

    /// Whether a voter has acknowledged no append yet, or its last append was much slower than the fastest
    /// voter's.
    pub(super) fn appends_slowly(&self, peer: u64) -> bool {
        let fastest = self.voters.values().filter_map(|voter| voter.append).min();
        let own = self.voters.get(&peer).and_then(|voter| voter.append);
        own.zip(fastest).is_none_or(|(own, fastest)| is_much_slower(own, fastest))
    }
}
