//! Implements the clock of one raft instance. It slows down while peers respond slowly, which stretches
//! openraft's timeouts.
//!
//! A follower should detect a failed leader within one election timeout. So openraft's leader lease and
//! election timers are set to fractions of that timeout, and they cannot change after startup. If they
//! followed real time, a candidate on a slow link or disk would give up before its votes arrive, and a leader
//! would reject every write.
//!
//! So this clock slows for a while after a slow response to a heartbeat or vote request, if a quorum needed
//! that response. It stops during the sync of the member's own vote, and then allows as much time for a
//! peer's. A message from a leader restores its speed, so failure detection is not delayed.
//!
//! On a slow link most elections split the vote, since a vote request takes about as long as the difference
//! between the candidates' timers. One of two competing candidates therefore stops its clock for one election
//! round.
//!
//! INVARIANT: the clock never goes back, and never runs faster than real time. Only liveness depends on it:
//! reads are confirmed by a quorum, and lease time follows real time.

use std::cmp::Ordering;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::response_times::ResponseTimes;

/// Number of peer response times that must fit into an election timeout; the raft clock slows down until they
/// do. Since heartbeats are sent one after another, the leader lease (half an election timeout) must outlast
/// two responses.
const RESPONSES_PER_TIMEOUT: u32 = 6;
/// The slowest response that the clock allows for, in election timeouts: two syncs of two timeouts each.
const RESPONSE_TIMEOUTS_MAX: u32 = 4;
/// The greatest factor by which the clock slows down.
pub(super) const SLOWDOWN_MAX: u32 = RESPONSES_PER_TIMEOUT * RESPONSE_TIMEOUTS_MAX;
/// A slow response slows the clock for this multiple of its own duration.
const HOLD: u32 = 8;

tokio::task_local! {
    /// The group's raft clock, set in all tasks of its raft instance.
    pub(super) static CLOCK: Arc<Clock>;
}

/// A group's raft clock, which slows down while responses are slow. The group shares it with the tasks of its
/// raft instance.
pub(super) struct Clock {
    election: Duration,
    state: Mutex<State>,
    pub(super) peers: Mutex<ResponseTimes>,
    pub(super) disk: Mutex<OwnDisk>,
}

/// The sync time of this member's disk and how it compares with its peers', as of the last assessment.
#[derive(Default)]
pub(super) struct OwnDisk {
    pub(super) sync_time: Duration,
    /// Whether the disk is much slower than its peers'.
    pub(super) is_slow: bool,
}

struct State {
    /// The clock's last reading.
    read: RaftInstant,
    /// The longest recent response time that a quorum had to wait for, and when that record expires.
    slow: Option<(Duration, Instant)>,
    /// When `slow` reached the election timeout. Only requests sent after this time can raise `slow` further,
    /// so that a single stall cannot.
    late_since: Option<Instant>,
    /// The longest recent response time of any peer, and when that record expires.
    slowest: Option<(Duration, Instant)>,
    /// The remaining pause: time that passes without advancing this clock.
    pause: Duration,
    /// Whether a vote is being synced. The clock is stopped meanwhile.
    is_saving_vote: bool,
}

/// A reading of the current task's raft clock, or of real time outside a raft instance. Comparisons use only
/// the `raft` field.
#[derive(Debug, Clone, Copy)]
pub struct RaftInstant {
    raft: Instant,
    /// When the clock was read.
    pub(super) real: Instant,
}

impl Clock {
    pub(super) fn new(election: Duration) -> Clock {
        let now = Instant::now();
        Clock {
            election,
            peers: Mutex::default(),
            disk: Mutex::default(),
            state: Mutex::new(State {
                read: RaftInstant { raft: now, real: now },
                slow: None,
                late_since: None,
                slowest: None,
                pause: Duration::ZERO,
                is_saving_vote: false,
            }),
        }
    }

    /// Records that a peer has responded to a heartbeat or a request for its vote. `counts` is whether such a
    /// response can complete a quorum.
    pub(super) fn note_peer(&self, peer: u64, sent_at: Instant, counts: bool) {
        let took = sent_at.elapsed();
        if self.slowdown(took) > 1.0 {
            // Two slow disks can take turns, each with a prompt response between two syncs. One that is older than
            // the leader lease has not kept it.
            let is_needed =
                self.peers.lock().note_slow(peer, sent_at + took.saturating_sub(self.election / 2));
            self.note_response(took, is_needed);
        } else if counts {
            self.peers.lock().note_prompt(peer, sent_at + took);
        }
    }

    fn note_response(&self, took: Duration, is_needed: bool) {
        if took * RESPONSES_PER_TIMEOUT <= self.election {
            return;
        }
        let mut state = self.state.lock();
        let now = self.advance(&mut state).real;
        if state.slow.is_none_or(|(slow, _)| slow < self.election) {
            state.late_since = None;
        }
        let is_late = is_needed && took >= self.election;
        let persists = is_late && *state.late_since.get_or_insert(now) + took <= now;
        let took = took.min(self.election * if persists { RESPONSE_TIMEOUTS_MAX } else { 1 });
        let until = now + took * HOLD;
        let hold = |held: &mut Option<(Duration, Instant)>| {
            if held.is_none_or(|(slowest, held_until)| took >= slowest || until >= held_until) {
                *held = Some((took, until));
            }
        };
        hold(&mut state.slowest);
        if is_needed {
            hold(&mut state.slow);
        }
    }

    /// The delay of this member's pre-votes if its disk is slow. It exceeds the spread of the election
    /// timers, so that a faster member wins.
    pub(super) fn campaign_delay(&self) -> Option<Duration> {
        self.disk.lock().is_slow.then_some(self.election / 2)
    }

    /// Records a message from a leader, which returns the clock to normal speed.
    pub(super) fn note_leader(&self) {
        let mut state = self.state.lock();
        self.advance(&mut state);
        (state.slow, state.slowest, state.pause) = (None, None, Duration::ZERO);
    }

    /// If responses are slow, delays this member's next election by openraft's longest timer, so that a rival
    /// candidate campaigns first.
    pub(super) fn yield_to_rival(&self) {
        if !self.response_time().is_zero() {
            self.pause_for(self.election / 2);
        }
    }

    /// The slowest recent response of any peer; zero if none was slow.
    pub(super) fn slowest_response_time(&self) -> Duration {
        let mut state = self.state.lock();
        let now = self.advance(&mut state).real;
        state
            .slowest
            .filter(|(_, until)| now < *until)
            .max(state.slow)
            .map_or(Duration::ZERO, |(took, _)| took)
    }

    /// The slowest recent response that a quorum needed; zero if none was slow.
    pub(super) fn response_time(&self) -> Duration {
        let mut state = self.state.lock();
        self.advance(&mut state);
        state.slow.map_or(Duration::ZERO, |(took, _)| took)
    }

    /// Keeps a timer from firing every millisecond while the clock crawls towards its deadline, or stands still.
    fn shortest_timer(&self) -> Duration {
        let state = self.state.lock();
        let is_slow = state.slow.is_some() || state.is_saving_vote || !state.pause.is_zero();
        if is_slow { self.election / SLOWDOWN_MAX } else { Duration::ZERO }
    }

    fn pause_for(&self, time: Duration) {
        let mut state = self.state.lock();
        state.pause = state.pause.max(time);
    }

    fn set_saving_vote(&self, is_saving_vote: bool) {
        let mut state = self.state.lock();
        self.advance(&mut state);
        state.is_saving_vote = is_saving_vote;
    }

    fn slowdown(&self, response_time: Duration) -> f64 {
        (response_time * RESPONSES_PER_TIMEOUT).div_duration_f64(self.election).max(1.0)
    }

    fn advance(&self, state: &mut State) -> RaftInstant {
        let real = Instant::now();
        let mut passed = if state.is_saving_vote { Duration::ZERO } else { real - state.read.real };
        if let Some((took, until)) = state.slow {
            let slowed = passed.min(until - state.read.real);
            passed = passed - slowed + slowed.div_f64(self.slowdown(took));
            state.slow.take_if(|_| until <= real);
        }
        (passed, state.pause) = (passed.saturating_sub(state.pause), state.pause.saturating_sub(passed));
        state.read = RaftInstant { raft: state.read.raft + passed, real };
        state.read
    }
}

/// Awaits the sync of a vote with the clock stopped, since openraft has already started the timer for the
/// next election.
pub(super) async fn while_saving_vote<T>(sync: impl Future<Output = T>) -> T {
    let Ok(clock) = CLOCK.try_with(Arc::clone) else { return sync.await };
    let started = Instant::now();
    clock.set_saving_vote(true);
    let result = sync.await;
    clock.set_saving_vote(false);
    // A peer's next message waits for a similar sync, and perhaps for the one before it.
    let expected = (2 * started.elapsed()).min(clock.election * RESPONSE_TIMEOUTS_MAX);
    clock.note_response(expected, true);
    // The first slowdown covers one election timeout. A pause covers the rest for this round alone.
    clock.pause_for(
        expected.saturating_sub(clock.response_time().max(clock.election)) / RESPONSES_PER_TIMEOUT,
    );
    result
}

impl RaftInstant {
    /// The real time at which a timer for this instant fires. The clock may regain its speed at any moment, and
    /// openraft would not set the timer again. So a timer assumes normal speed; openraft's elections check the
    /// clock when it fires, and wait for the rest.
    pub(super) fn due_at(self) -> Instant {
        let now = <RaftInstant as openraft_rt::Instant>::now();
        // openraft batches the completions of syncs for a microsecond, which a slow clock must not prolong.
        let shortest =
            CLOCK.try_with(|clock| clock.shortest_timer()).ok().filter(|_| (self - now).as_millis() > 0);
        now.real + (self - now).max(shortest.unwrap_or_default())
    }
}

impl openraft_rt::Instant for RaftInstant {
    fn now() -> Self {
        CLOCK.try_with(|clock| clock.advance(&mut clock.state.lock())).unwrap_or_else(|_| {
            let real = Instant::now();
            RaftInstant { raft: real, real }
        })
    }

    fn checked_add(&self, time: Duration) -> Option<Self> {
        Some(RaftInstant { raft: self.raft.checked_add(time)?, real: self.real.checked_add(time)? })
    }

    fn checked_sub(&self, time: Duration) -> Option<Self> {
        Some(RaftInstant { raft: self.raft.checked_sub(time)?, real: self.real.checked_sub(time)? })
    }
}

impl Ord for RaftInstant {
    fn cmp(&self, other: &Self) -> Ordering {
        self.raft.cmp(&other.raft)
    }
}

impl PartialOrd for RaftInstant {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for RaftInstant {
    fn eq(&self, other: &Self) -> bool {
        self.raft == other.raft
    }
}

impl Eq for RaftInstant {}

impl Add<Duration> for RaftInstant {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        RaftInstant { raft: self.raft + time, real: self.real + time }
    }
}

impl Sub<Duration> for RaftInstant {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        RaftInstant { raft: self.raft - time, real: self.real - time }
    }
}

impl Sub for RaftInstant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.raft - earlier.raft
    }
}

impl AddAssign<Duration> for RaftInstant {
    fn add_assign(&mut self, time: Duration) {
        *self = *self + time;
    }
}

impl SubAssign<Duration> for RaftInstant {
    fn sub_assign(&mut self, time: Duration) {
        *self = *self - time;
    }
}

#[cfg(test)]
mod tests {
    use openraft_rt::Instant as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_clock_is_slow_only_for_a_while_after_a_slow_response() {
        let ms = Duration::from_millis;
        for (responses_ms, has_leader, real_ms, raft_ms, why) in [
            (&[200][..], false, 600, 600, "not slow"),
            (&[400], false, 600, 300, "twice as slow as the timeouts allow"),
            (&[400, 1, 300], false, 600, 300, "the slowest peer counts"),
            (&[400], false, 4_200, 2_600, "it counts for 3.2 s"),
            (&[60_000, 60_000], false, 600, 100, "one stall counts as an election timeout"),
            (&[400], true, 600, 600, "a follower's clock keeps real time"),
        ] {
            let clock = Arc::new(Clock::new(ms(1_200)));
            responses_ms.iter().for_each(|took| clock.note_response(ms(*took), true));
            if has_leader {
                clock.note_leader();
            }
            let check = async {
                let start = RaftInstant::now();
                tokio::time::advance(ms(real_ms)).await;
                assert_eq!((start.elapsed(), start.real.elapsed()), (ms(raft_ms), ms(real_ms)), "{why}");
            };
            CLOCK.scope(clock, check).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_prompt_peer_makes_a_slow_one_needless_only_within_the_lease() {
        let ms = Duration::from_millis;
        for (age_ms, want_ms) in [(400, 0), (750, 1_000)] {
            let (clock, sent_at) = (Clock::new(ms(1_000)), Instant::now());
            clock.peers.lock().set_voters([1, 2].into());
            tokio::time::advance(ms(1_500 - age_ms)).await;
            clock.note_peer(2, Instant::now(), true);
            tokio::time::advance(ms(age_ms)).await;
            clock.note_peer(1, sent_at, true);
            assert_eq!(clock.response_time(), ms(want_ms), "the prompt response is {age_ms} ms old");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_timer_is_not_late_if_the_clock_regains_its_speed() {
        let ms = Duration::from_millis;
        let clock = Arc::new(Clock::new(ms(1_200)));
        clock.note_response(ms(1_200), true);
        let check = async {
            let now = RaftInstant::now();
            assert_eq!((now + ms(600)).due_at() - now.real, ms(600), "six times as long at this speed");
            assert_eq!((now + ms(1)).due_at() - now.real, ms(50), "the last moments are not polled");
            assert_eq!((now + ms(1) / 1000).due_at() - now.real, ms(1) / 1000, "the batching of syncs");
            clock.note_leader();
            assert_eq!((now + ms(1)).due_at() - now.real, ms(1));
        };
        CLOCK.scope(Arc::clone(&clock), check).await;
    }

    #[tokio::test(start_paused = true)]
    async fn only_repeated_responses_count_beyond_the_election_timeout() {
        let clock = Clock::new(Duration::from_secs(1));
        for (seconds, want, why) in
            [(3, 1, "a stall"), (3, 3, "it persists"), (9, 4, "the limit"), (60, 1, "another stall")]
        {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            clock.note_response(Duration::from_secs(seconds), true);
            assert_eq!(clock.response_time(), Duration::from_secs(want), "{why}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_response_slows_the_clock_only_if_a_quorum_needs_it() {
        let took = Duration::from_millis(400);
        for (prompt, slow, is_needed, why) in [
            (&[2, 3][..], 5, false, "three of five are prompt"),
            (&[2], 5, true, "two are"),
            (&[2, 9], 5, true, "a prompt learner"),
            (&[], 9, false, "a slow learner"),
        ] {
            let (clock, sent_at) = (Clock::new(3 * took), Instant::now());
            clock.peers.lock().set_voters([2, 3, 4, 5].into());
            prompt.iter().for_each(|peer| clock.note_peer(*peer, sent_at, true));
            tokio::time::advance(took).await;
            clock.note_peer(slow, sent_at, true);
            assert_eq!(clock.response_time(), took * u32::from(is_needed), "{why}");
            assert_eq!(clock.slowest_response_time(), took, "{why}");
        }
    }
}
