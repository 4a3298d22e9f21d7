//! Implements the leader's clock for lease time, against which lease deadlines are measured. The clock runs
//! while the leader keeps applying batches, and stops when the next batch is overdue (an OUTAGE).
//!
//! While leases exist, the leader proposes a batch at least every [`LEASE_TIME_EVERY`]. So this one rule
//! covers a lost quorum, a stalled disk and a paused process. After a slow commit, the following batches are
//! allowed more time, so repeated slow commits stop the clock only once.
//!
//! INVARIANT: lease time never goes back, and never runs faster than real time.

use std::time::Duration;

use tokio::time::Instant;

/// While there are leases, lease time is logged at least this often, which bounds how much of it a crash
/// loses.
pub const LEASE_TIME_EVERY: Duration = Duration::from_secs(1);
/// Upper bound on the commit latency that the lease clock tolerates after a slow commit, in election
/// timeouts.
const COMMIT_ELECTIONS_MAX: u32 = 3;
/// How long the lease clock allows extra time after a slow commit.
const MEMORY: Duration = Duration::from_secs(60);

/// Maps real time to lease time during one term.
#[derive(Debug, Clone, Copy)]
pub struct LeaseClock {
    election: Duration,
    /// Lease time at `applied_at`.
    base: Duration,
    /// When the last batch was applied.
    applied_at: Instant,
    /// The longest recent commit, and when it ended.
    slowest: (Duration, Instant),
}

impl LeaseClock {
    /// A clock that shows `base_ms` at `now`.
    pub fn new(base_ms: u64, election: Duration, now: Instant) -> Self {
        let base = Duration::from_millis(base_ms);
        LeaseClock { election, base, applied_at: now, slowest: (Duration::ZERO, now) }
    }

    /// Lease time at `now`, milliseconds.
    pub fn time_ms(&self, now: Instant) -> u64 {
        u64::try_from(self.time(now).as_millis()).unwrap_or(u64::MAX)
    }

    /// Records that a batch was applied at `now`, with commit latency `commit`. Returns whether the clock had
    /// stopped because the batch was overdue.
    pub fn note_applied(&mut self, commit: Duration, now: Instant) -> bool {
        let ends_outage = now > self.stops_at();
        (self.base, self.applied_at) = (self.time(now), now);
        let commit = commit.min(self.election * COMMIT_ELECTIONS_MAX);
        if commit >= self.slowest.0 || now - self.slowest.1 > MEMORY {
            self.slowest = (commit, now);
        }
        ends_outage
    }

    fn stops_at(&self) -> Instant {
        self.applied_at + LEASE_TIME_EVERY + self.slowest.0 + self.election
    }

    fn time(&self, now: Instant) -> Duration {
        self.base + now.min(self.stops_at()).saturating_duration_since(self.applied_at)
    }
}

#[test]
fn only_outages_stop_lease_time() {
    for (commits_ms, lost_ms, why) in [
        (&[5, 1_000, 5][..], 0, "commits within an election timeout"),
        (&[3_000, 5, 3_000, 4_000], 2_000, "slow commits count once"),
        (&[60_000], 59_000, "an outage"),
        (&[60_000, 60_000], 59_000 + 56_000, "outages are not expected to recur"),
        (&[&[3_000][..], &[0; 61], &[3_000]].concat(), 4_000, "a slow commit is forgotten"),
    ] {
        let start = Instant::now();
        let (mut clock, mut now) = (LeaseClock::new(0, Duration::from_secs(1), start), start);
        for commit in commits_ms.iter().copied().map(Duration::from_millis) {
            now += LEASE_TIME_EVERY + commit;
            clock.note_applied(commit, now);
        }
        assert_eq!((now - start).as_millis(), u128::from(clock.time_ms(now) + lost_ms), "{why}");
    }
}
