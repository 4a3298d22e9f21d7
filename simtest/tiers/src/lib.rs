//! How many cases a randomized test runs.
//!
//! A test states its full count, and `TEST_CASES_PERCENT` scales it. `.cargo/config.toml` sets that to a tenth for the quick tier,
//! and `cargo test-all` to 100. `TEST_SEEDS=FIRST..END` names the seeds instead, to repeat a failure or to explore new ones.

use std::ops::Range;

use proptest::test_runner::Config;

/// The variable that scales all counts, from 1 to 10,000,000. Without it, they are full.
pub const PERCENT: &str = "TEST_CASES_PERCENT";

/// The number of cases to run of a test that has `full`; at least one.
pub fn cases(full: u64) -> u64 {
    let percent = std::env::var(PERCENT).map_or(Some(100), |text| text.parse().ok());
    let percent: u64 = percent
        .filter(|percent| (1..=10_000_000).contains(percent))
        .unwrap_or_else(|| panic!("{PERCENT} must be a number from 1 to 10000000"));
    (full * percent).div_ceil(100)
}

/// The configuration of a `proptest!` block that has `full` cases.
pub fn proptest(full: u64) -> Config {
    Config::with_cases(cases(full).try_into().unwrap_or(u32::MAX))
}

/// The seeds to run of a test that has `full`.
pub fn seeds(full: Range<u64>) -> Range<u64> {
    named_seeds().unwrap_or(full.start..full.start + cases(full.end - full.start))
}

/// The seeds that `TEST_SEEDS` names, if it is set.
pub fn named_seeds() -> Option<Range<u64>> {
    let text = std::env::var("TEST_SEEDS").ok()?;
    Some(
        parse_range(&text)
            .unwrap_or_else(|| panic!("TEST_SEEDS must be a range such as 1..201, not {text:?}")),
    )
}

fn parse_range(text: &str) -> Option<Range<u64>> {
    let (first, end) = text.split_once("..")?;
    Some(first.trim().parse().ok()?..end.trim().parse().ok()?).filter(|seeds| !seeds.is_empty())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_range_of_seeds_is_half_open_and_not_empty() {
        for (text, want) in [("1..3", Some(1..3)), ("3..3", None), ("3", None), ("1..=3", None), ("", None)] {
            assert_eq!(super::parse_range(text), want, "{text:?}");
        }
    }
}
