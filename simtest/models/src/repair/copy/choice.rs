//! A seeded model of the choice of a copy's source, in steps of one second.
//!
//! The candidates are in order of preference. Each is fast, thin, slow to respond, or silent for good, and any may
//! be silent for a while. After a move, the first response of the new source only lists what is already copied.
//!
//! INVARIANTS: see [`Violation`].

use fastrand::Rng;

/// In MiB per second, like all rates.
const FAST: u64 = 32;
const FACTOR: u64 = 4;
const PERIOD: u64 = 2;
/// The silence of all candidates that ends an attempt.
const HOLD: u64 = 60;
/// The longest short fault, and the longest gap between the responses of a healthy source.
const GAP_MAX: u64 = 7;
/// The time at which the last short fault has ended.
const CALM_AT: u64 = 40;
/// The time that the search for a source may take, once the faults have ended.
const SEARCH: u64 = 150;

/// A rule that a run omits, to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    SilenceIgnored,
    SlownessIgnored,
    PeriodFixed,
    NoTurns,
    MeasurementsKept,
    RetriesNotSpaced,
    RestartAfterMove,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Violation {
    /// The copy has taken much longer than it would have from the best source alone.
    Late,
    /// The preferred source is fast, and the copy has not returned to it after its short fault.
    StaysAway,
}

#[derive(Debug, Clone)]
struct Candidate {
    /// Its rate while it has no fault; 0 if it is silent for good.
    speed: u64,
    /// Seconds between two responses.
    gap: u64,
    fault: std::ops::Range<u64>,
    measured: u64,
    left_at: u64,
    leavings: u32,
}

impl Candidate {
    fn draw(rng: &mut Rng) -> Candidate {
        let kinds = [(100, 1), (100, 1), (1, 1), (1, rng.u64(2..=GAP_MAX)), (0, 1)];
        let ((speed, gap), start) = (kinds[rng.usize(..kinds.len())], rng.u64(..CALM_AT - GAP_MAX));
        let fault = start..start + rng.u64(..=GAP_MAX);
        Candidate { speed, gap, fault, measured: FAST, left_at: 0, leavings: 0 }
    }
}

/// Records the source's `rate` in a period that ends `now`, and returns the next source.
fn choose(candidates: &mut [Candidate], current: usize, rate: u64, now: u64, bug: Option<Bug>) -> usize {
    for (at, it) in candidates.iter_mut().enumerate() {
        let periods = if at < current || it.measured == 0 { 2 } else { 32 };
        let doublings = if bug == Some(Bug::RetriesNotSpaced) { 0 } else { it.leavings.min(16) };
        if at == current {
            it.measured = match bug {
                Some(Bug::SilenceIgnored) if rate == 0 => FAST,
                Some(Bug::SlownessIgnored) if rate > 0 => FAST,
                _ => rate.min(FAST),
            };
        } else if now - it.left_at >= PERIOD * (periods << doublings) && bug != Some(Bug::MeasurementsKept) {
            it.measured = FAST;
        }
    }
    if candidates[current].measured == 0 && bug != Some(Bug::NoTurns) {
        return (current + 1) % candidates.len();
    }
    let best = candidates.iter().map(|it| it.measured).max().unwrap_or(0);
    candidates.iter().position(|it| it.measured > 0 && it.measured * FACTOR >= best).unwrap_or(current)
}

fn run(seed: u64, bug: Option<Bug>) -> Result<(), Violation> {
    let mut rng = Rng::with_seed(seed);
    let mut candidates: Vec<_> = (0..rng.usize(1..=4)).map(|_| Candidate::draw(&mut rng)).collect();
    let best = candidates.iter().map(|it| it.speed).max().unwrap_or(0);
    // The best source alone would take this long.
    let seconds = rng.u64(100..2_000);
    let (mut current, mut copied, mut responses) = (0, 0, 0);
    // The seconds and bytes of the present period, and the seconds since the last response.
    let (mut waited, mut delivered, mut pending) = (0, 0, 0);
    let (mut period, mut silence) = (PERIOD, 0);
    for now in 1.. {
        let source = &candidates[current];
        (waited, pending) = (waited + 1, if source.fault.contains(&now) { 0 } else { pending + 1 });
        if pending == source.gap && source.speed > 0 {
            let bytes = source.speed * source.gap;
            copied += if responses > 0 { bytes } else { 0 };
            (delivered, responses, pending) = (delivered + bytes, responses + 1, 0);
        }
        if copied >= best * seconds {
            break;
        }
        if now > CALM_AT + SEARCH + seconds * 3 / 2 {
            return Err(Violation::Late);
        }
        if now > CALM_AT + SEARCH && current > 0 && candidates[0].speed >= FAST {
            return Err(Violation::StaysAway);
        }
        if waited == period {
            silence = if delivered == 0 { silence + period } else { 0 };
            if bug != Some(Bug::PeriodFixed) {
                period = if delivered / waited * FACTOR >= FAST {
                    PERIOD
                } else {
                    period.max(silence.div_ceil(candidates.len() as u64))
                };
            }
            let next = choose(&mut candidates, current, delivered.div_ceil(waited), now, bug);
            (waited, delivered) = (0, 0);
            if silence >= HOLD {
                // The next attempt keeps the copy, and none of the measurements.
                candidates.iter_mut().for_each(|it| (it.measured, it.leavings) = (FAST, 0));
                (current, period, silence, responses, pending) = (0, PERIOD, 0, 0, 0);
                continue;
            }
            if next != current {
                let left = &mut candidates[std::mem::replace(&mut current, next)];
                (left.left_at, left.leavings, responses, pending) = (now, left.leavings + 1, 0, 0);
                copied *= u64::from(bug != Some(Bug::RestartAfterMove));
            }
        }
    }
    Ok(())
}

#[test]
fn a_copy_ends_in_time_and_returns_to_the_preferred_source() {
    let seeds = tiers::cases(2_000);
    for seed in 0..seeds {
        assert_eq!(run(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn every_rule_is_needed() {
    for (bug, want) in [
        (Bug::SilenceIgnored, Violation::Late),
        (Bug::SlownessIgnored, Violation::Late),
        (Bug::PeriodFixed, Violation::Late),
        (Bug::NoTurns, Violation::Late),
        (Bug::MeasurementsKept, Violation::StaysAway),
        (Bug::RetriesNotSpaced, Violation::Late),
        (Bug::RestartAfterMove, Violation::Late),
    ] {
        assert!((0..10_000).any(|seed| run(seed, Some(bug)) == Err(want)), "{bug:?} never leads to {want:?}");
    }
}
