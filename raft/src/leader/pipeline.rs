//! The depth of an evaluator's pipeline: when a batch may be proposed without waiting for those ahead of it.
//!
//! An entry costs every member CPU time, however little it holds, so evaluators gather requests behind the
//! batches in flight. Where a commit waits for a network or a disk, that adds the commits of others to a
//! write's own. An EARLY batch is exempt from gathering. A token bucket allows it, and every batch takes a
//! token. The interval between tokens follows two measurements:
//!
//! * The latency of batches. [`BATCHES_PER_LATENCY`] fit into it, so the pipeline does not fill up and then
//!   stand still.
//! * The duration of a turn, until the thread has sent the batch and run its other ready tasks. It grows as
//!   CPU gets scarce. The gathered batches of a saturated leader then take all tokens, and none is early.
//!
//! While other raft groups take writes, the interval after a small batch of the home group is shorter. Those
//! writes have already waited in their own group, and now wait for a home batch to give them revisions.
//!
//! No early batch is proposed while the pipeline is at its maximum depth, or while its oldest batch is long
//! overdue. The quorum may be lost: a request that is still queued can be retried at the next leader, whereas
//! a proposed one has an unknown outcome.
//!
//! Safety does not depend on the depth: the fence rule voids any number of batches behind a lost one.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// Number of batches that may always be in flight: one that is being synced, and one behind it.
pub(super) const DEPTH_MIN: usize = 2;
/// Number of requests from which a batch counts as busy, which suggests that more requests are about to
/// arrive.
pub(super) const BUSY_REQUESTS: usize = 8;
/// No early batch is proposed while this many batches are in flight.
const DEPTH_MAX: usize = 64;
/// Maximum number of early batches per commit latency. Half of [`DEPTH_MAX`], since latencies vary.
const BATCHES_PER_LATENCY: u32 = 32;
/// The commit latency below which no early batches are proposed. Timers have millisecond resolution, so
/// waiting for a token would take no less than waiting for a commit.
const LATENCY_MIN: Duration = Duration::from_millis(2);
/// The minimum interval between tokens for early batches, in average durations of an evaluator turn.
const TURNS_PER_TOKEN: u32 = 8;
/// The minimum interval between tokens after an urgent batch, in average turn durations.
const URGENT_TURNS_PER_TOKEN: u32 = 2;
/// The minimum interval between tokens after a busy batch if there are several groups, in average turn
/// durations. Each member pays for the entries of all groups, and for their cuts.
const SHARED_TURNS_PER_TOKEN: u32 = 32;
/// The cap on an evaluator turn's duration in the moving average. It keeps the usual token rate at a hundred
/// per second or more, which is cheap even for a busy leader.
const TURN_MAX: Duration = Duration::from_micros(1250);
/// The capacity of the token bucket for early batches, in tokens.
const BURST: u32 = 3;
/// A batch in flight for more than this multiple of the average latency suggests a lost quorum, and stops
/// early batches. Requests then stay in the inbox, where they can be dropped or retried.
const STALL_LATENCIES: u32 = 4;

/// The batches in flight, and the token bucket for early ones.
pub(super) struct Pipeline {
    /// When each batch that is not applied yet was proposed, oldest first.
    proposals: VecDeque<Instant>,
    /// Moving average of the time from proposal to apply.
    latency: Duration,
    /// Moving average of the duration of a turn.
    turn: Duration,
    /// When the bucket next has a token.
    token_at: Instant,
}

impl Pipeline {
    pub(super) fn new(now: Instant) -> Self {
        Pipeline { proposals: VecDeque::new(), latency: Duration::ZERO, turn: Duration::ZERO, token_at: now }
    }

    pub(super) fn proposed(&mut self, now: Instant) {
        self.take_token(now, TURNS_PER_TOKEN);
    }

    /// Records the proposal of an urgent batch. The next batch may follow sooner than usual, since the writes
    /// of other groups will wait for it.
    pub(super) fn proposed_urgent(&mut self, now: Instant) {
        self.take_token(now, URGENT_TURNS_PER_TOKEN);
    }

    /// Records the proposal of a busy batch in a cluster with several groups. The next early batch must wait
    /// longer than usual.
    pub(super) fn proposed_shared(&mut self, now: Instant) {
        self.take_token(now, SHARED_TURNS_PER_TOKEN);
    }

    fn take_token(&mut self, now: Instant, turns: u32) {
        self.proposals.push_back(now);
        if self.is_slow() {
            let interval = (self.latency / BATCHES_PER_LATENCY).max(self.turn * turns);
            let saved = now.saturating_duration_since(self.token_at).min(interval * (BURST - 1));
            self.token_at = now + interval - saved;
        }
    }

    /// Records that the oldest batch has been applied, and returns its latency.
    pub(super) fn applied(&mut self, now: Instant) -> Duration {
        let latency = now - self.proposals.pop_front().expect("it was proposed");
        self.latency = (self.latency * 3 + latency) / 4;
        latency
    }

    /// Clears the batches in flight, after the loss of leadership or of a proposal.
    pub(super) fn reset(&mut self) {
        self.proposals.clear();
    }

    /// The earliest time for an early batch; `None` if another batch must be applied first.
    pub(super) fn early_at(&self, now: Instant) -> Option<Instant> {
        let is_moving = |oldest: &Instant| now - *oldest <= self.latency * STALL_LATENCIES;
        (self.is_slow() && self.proposals.len() < DEPTH_MAX && self.proposals.front().is_some_and(is_moving))
            .then_some(self.token_at)
    }

    pub(super) fn allows_early(&self, now: Instant) -> bool {
        self.early_at(now).is_some_and(|at| at <= now)
    }

    /// Records the duration of the turn that started at `began`, if it proposed a batch. It yields first, so
    /// that the thread's other tasks count too.
    pub(super) async fn end_turn(&mut self, began: Instant) {
        if self.is_slow() && self.proposals.back().is_some_and(|at| *at >= began) {
            tokio::task::yield_now().await;
            self.note_turn(began.elapsed());
        }
    }

    fn note_turn(&mut self, took: Duration) {
        self.turn = (self.turn * 7 + took.min(TURN_MAX)) / 8;
    }

    fn is_slow(&self) -> bool {
        self.latency >= LATENCY_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_micros(50);

    /// The pipeline after a second in which a request was always waiting, and the time then.
    fn loaded(latency_us: u64, turn_us: u64) -> (Pipeline, Instant) {
        let mut now = Instant::now();
        let mut pipeline = Pipeline::new(now);
        for _ in 0..20_000 {
            now += STEP;
            if pipeline.proposals.front().is_some_and(|at| now - *at >= Duration::from_micros(latency_us)) {
                pipeline.applied(now);
            }
            if pipeline.proposals.len() < DEPTH_MIN || pipeline.allows_early(now) {
                pipeline.proposed(now);
                pipeline.note_turn(Duration::from_micros(turn_us));
            }
        }
        (pipeline, now)
    }

    #[test]
    fn the_depth_follows_latency_and_spare_cpu() {
        for (latency_us, turn_us, want, why) in [
            (1_000, 10, 2, "a fast commit"),
            (5_000, 125, 5, "across zones"),
            (5_000, 1_000, 2, "the same latency for lack of CPU"),
            (32_000, 50, 32, "across regions"),
            (40_000, 5_000, 4, "a busy leader across regions"),
        ] {
            assert_eq!(loaded(latency_us, turn_us).0.proposals.len(), want, "{why}");
        }
    }

    #[test]
    fn an_urgent_batch_is_followed_sooner_and_a_shared_one_later() {
        let waits =
            [Pipeline::proposed, Pipeline::proposed_urgent, Pipeline::proposed_shared].map(|propose| {
                let (mut pipeline, now) = loaded(5_000, 1_000);
                propose(&mut pipeline, now);
                (pipeline.early_at(now).unwrap() - now).as_micros().div_ceil(1_000)
            });
        assert_eq!(waits, [8, 2, 32]);
    }

    #[test]
    fn a_stalled_pipeline_stops_growing() {
        for (latency_us, turn_us, most) in [(5_000, 125, 21), (32_000, 50, DEPTH_MAX)] {
            let (mut pipeline, start) = loaded(latency_us, turn_us);
            for now in (0..20_000).map(|step| start + STEP * step) {
                if pipeline.allows_early(now) {
                    pipeline.proposed(now);
                }
            }
            assert!(pipeline.proposals.len() <= most, "{} at {latency_us} µs", pipeline.proposals.len());
        }
    }
}
