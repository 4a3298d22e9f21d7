//! Chooses the source of a copy by the bytes that each candidate delivers. It does no I/O.
//!
//! The copy takes the first candidate, in order of preference, that is not much slower than another could be. A
//! candidate that has not been measured could be fast, and so could a connected one whose measurement is old.
//! While none delivers, all take turns.
//!
//! The choice is made again after each period. While no candidate delivers, the period grows, so that a
//! source with long gaps gets the time to respond. Once the silence has outlasted the holds, the attempt
//! ends.
//!
//! A move keeps the responses that have arrived, but costs a new listing of the index. So a measurement lasts
//! twice as long each time that the copy leaves that candidate.
//!
//! INVARIANTS
//! * A copy ends within a bound whenever one candidate is healthy, however slow.
//! * After a short fault the copy returns to the preferred candidate.

use std::time::Duration;

use tokio::time::Instant;

/// The shortest wait over which a source is measured.
const PERIOD: Duration = Duration::from_secs(2);
/// The rate that counts as fast, bytes per second. Higher ones make no difference.
const FAST: u64 = 32 << 20;
/// A rate is much slower than another if it is below that one by this factor.
const FACTOR: u64 = 4;

/// The candidates of one copy, the preferred one first.
pub(super) struct Choice {
    pub(super) candidates: Vec<Candidate>,
    current: usize,
    /// The wait over which the source is measured. It grows with `silence`, so that sources with long gaps are not
    /// left before they deliver.
    pub(super) period: Duration,
    /// The wait since the last period in which any source delivered.
    pub(super) silence: Duration,
}

pub(super) struct Candidate {
    pub(super) member: u64,
    /// Bytes per second in its last period; 0 if it was silent.
    rate: u64,
    /// When the copy last left it, and how often it has.
    left: (Instant, u32),
}

impl Choice {
    /// `members` must not be empty.
    pub(super) fn new(members: &[u64]) -> Choice {
        let new = |member: &u64| Candidate { member: *member, rate: FAST, left: (Instant::now(), 0) };
        Choice {
            candidates: members.iter().map(new).collect(),
            current: 0,
            period: PERIOD,
            silence: Duration::ZERO,
        }
    }

    pub(super) fn source(&self) -> u64 {
        self.candidates[self.current].member
    }

    /// Records the source's `rate` in a period, and chooses again.
    pub(super) fn note_rate(&mut self, rate: u64, is_connected: impl Fn(u64) -> bool) {
        let count = self.candidates.len();
        self.silence = if rate == 0 { self.silence + self.period } else { Duration::ZERO };
        self.period =
            if rate * FACTOR >= FAST { PERIOD } else { self.period.max(self.silence / count as u32) };
        for (at, it) in self.candidates.iter_mut().enumerate() {
            // A later candidate that has delivered is seldom worth another try: the own link may be the limit.
            let periods = if at < self.current || it.rate == 0 { 2 } else { 32 };
            if at == self.current {
                it.rate = rate.min(FAST);
            } else if it.left.0.elapsed() >= PERIOD * (periods << it.left.1.min(16))
                && is_connected(it.member)
            {
                it.rate = FAST;
            }
        }
        let best = self.candidates.iter().map(|it| it.rate).max().unwrap_or(0);
        let good = self.candidates.iter().position(|it| rate > 0 && it.rate * FACTOR >= best);
        let next = good.unwrap_or((self.current + 1) % count);
        if next != self.current {
            let left = &mut self.candidates[std::mem::replace(&mut self.current, next)].left;
            *left = (Instant::now(), left.1 + 1);
        }
    }

    /// Drops the source, which lacks the snapshot, unless it is the last candidate.
    pub(super) fn drop_current(&mut self) {
        if self.candidates.len() > 1 {
            self.candidates.remove(std::mem::take(&mut self.current));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The source of each period, given the KiB per second of members 1 and 2 in each.
    async fn sources(rates: &[[u64; 2]]) -> String {
        let (mut choice, mut sources) = (Choice::new(&[1, 2]), String::new());
        for rates in rates {
            let (member, period) = (choice.source(), choice.period);
            sources += &member.to_string();
            tokio::time::advance(period).await;
            choice.note_rate(rates[usize::from(member == 2)] << 10, |_| true);
        }
        sources
    }

    #[tokio::test(start_paused = true)]
    async fn the_preferred_source_is_left_only_while_another_could_be_much_faster() {
        let fast = [100_000, 100_000];
        for (rates, want, why) in [
            (vec![[9_000, 900_000]; 4], "1111", "it is fast enough"),
            (vec![[1_000, 1_000]; 8], "12111111", "the own link is the limit"),
            (
                vec![[1_000, 100_000]; 16],
                "1222212222222212",
                "its link is thin, and is tried ever less often",
            ),
            (vec![[0, 100]; 6], "122221", "it is silent"),
            ([vec![fast, [0, 100_000]], vec![fast; 7]].concat(), "112222111", "a short fault"),
            ([vec![[0, 0]; 3], vec![fast; 9]].concat(), "121222222221", "the own link was silent"),
        ] {
            assert_eq!(sources(&rates).await, want, "{why}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_period_grows_with_the_silence_and_stays_until_a_source_is_fast() {
        let mut choice = Choice::new(&[1, 2]);
        let periods = [0, 0, 0, 0, 1, FAST].map(|rate| {
            choice.note_rate(rate, |_| true);
            choice.period.as_millis()
        });
        assert_eq!(periods, [2_000, 2_000, 3_000, 4_500, 4_500, 2_000]);
    }
}
