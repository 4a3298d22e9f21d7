//! Parses `--keep-for`, the period for which backups are kept.

use std::time::Duration;

use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};

/// Parses a duration in Go's notation, or with the units of `--at "3 months ago"`.
pub(super) fn parse(text: &str) -> Result<Duration, String> {
    parse_until(text.trim(), Timestamp::now())
}

fn parse_until(text: &str, now: Timestamp) -> Result<Duration, String> {
    if text.contains(['#', ';']) {
        return Err("the period is followed by a comment; move that to a line of its own".to_owned());
    }
    super::separator::check(text)?;
    let by_calendar = || {
        let start = now.to_zoned(TimeZone::UTC).checked_sub(text.parse::<Span>().ok()?).ok()?;
        Some(Duration::try_from(now.duration_since(start.timestamp())).unwrap_or_default())
    };
    let period = crate::config::parse_duration(text).ok().or_else(by_calendar).ok_or(
        "expected a period like 90min, 36h, 7d, 4w, 3mo, 1y or \"30 days\", with the largest unit first",
    )?;
    // Other flags take zero to mean no limit.
    if period.is_zero() {
        return Err("the duration must be positive".to_owned());
    }
    let units = text.split(|it: char| !it.is_alphabetic());
    // In restic and borg, `m` is a month. After hours it can only be minutes.
    if units.take_while(|unit| !unit.starts_with('h')).any(|unit| unit == "m") {
        return Err("the unit m is ambiguous; write mo for months, or min for minutes".to_owned());
    }
    Ok(period)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_has_calendar_units_and_no_ambiguous_one() {
        const DAY: u64 = 24 * 60;
        let now = "2027-03-15T12:00:00Z".parse().unwrap();
        for (text, minutes) in [
            ("1.5d", 36 * 60),
            ("4w", 28 * DAY),
            ("30 days", 30 * DAY),
            ("1mo", 28 * DAY),
            ("3 months", 90 * DAY),
            ("1 year, 1 week", 372 * DAY),
            ("1min", 1),
            ("1h30m", 90),
        ] {
            assert_eq!(parse_until(text, now), Ok(Duration::from_secs(60 * minutes)), "{text}");
        }
        for text in ["1m", "6 m", "1m7d", "1y6m"] {
            assert!(parse_until(text, now).unwrap_err().contains("mo for months"), "{text}");
        }
        for text in ["", "7", "0", "0 days", "-1d", "4w ago", "1M", "99999y", "forever"] {
            assert!(parse_until(text, now).is_err(), "{text}");
        }
        for text in ["3 600s", "3'600s", "3_600s", "1, 500h", "7d 1d", "7-14d"] {
            assert!(parse_until(text, now).is_err(), "{text}");
        }
        for (text, cause) in [("3,600s", "Write 3600"), ("8.760h", "Write 8760"), ("7d# a week", "comment")] {
            assert!(parse_until(text, now).unwrap_err().contains(cause), "{text}");
        }
    }
}
