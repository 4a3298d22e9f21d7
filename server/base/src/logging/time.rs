//! Formats and parses the UTC timestamps in log lines and in the names of rotated files.

use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

pub(super) const SECONDS_PER_DAY: i64 = 24 * 60 * 60;

/// Formats a Unix time like `2026-12-01T02:03:04.567890Z`.
pub fn time_text(since_epoch: Duration) -> String {
    format!("{:.6}", Timestamp::UNIX_EPOCH.checked_add(since_epoch).unwrap_or(Timestamp::MAX))
}

/// Parses a time like `2026-12-01T02-03-04.567` to Unix seconds. Colons are accepted in the time of day too.
pub(super) fn seconds(time: &str) -> Option<i64> {
    if time.len() < 23 || !time.is_ascii() {
        return None;
    }
    // `strptime` alone would accept fewer digits and spaces.
    let separators = time.bytes().enumerate().all(|(position, byte)| match position {
        4 | 7 => byte == b'-',
        10 => byte == b'T',
        13 | 16 => byte == b'-' || byte == b':',
        19 => byte == b'.',
        0..23 => byte.is_ascii_digit(),
        _ => true,
    });
    if !separators {
        return None;
    }
    let time = DateTime::strptime("%Y-%m-%dT%H-%M-%S", time[..19].replace(':', "-")).ok()?;
    Some(Offset::UTC.to_timestamp(time).ok()?.as_second())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_seconds() {
        for (time, want, why) in [
            ("1970-01-01T00-00-00.000", Some(0), "the beginning"),
            ("2000-02-29T23:59:59.999999Z", Some(951_868_799), "a leap day, with colons"),
            ("2000-03-01T00-00-00.000", Some(951_868_800), "the day after"),
            ("2026-12-01T02-03-04.567", Some(1_796_090_584), "of late"),
            ("2026-13-01T02-03-04.567", None, "no such month"),
            ("2026-02-30T02-03-04.567", None, "no such day"),
            ("2026-12-01 02-03-04.567", None, "no T"),
            ("note", None, "no time"),
        ] {
            assert_eq!(seconds(time), want, "{time}: {why}");
        }
    }

    #[test]
    fn seconds_are_times() {
        for (seconds, want) in [
            (0, "1970-01-01T00:00:00.000000Z"),
            (951_868_799, "2000-02-29T23:59:59.000000Z"),
            (951_868_800, "2000-03-01T00:00:00.000000Z"),
            (1_704_067_199, "2023-12-31T23:59:59.000000Z"),
            (1_796_090_584, "2026-12-01T02:03:04.000000Z"),
            (4_107_542_400, "2100-03-01T00:00:00.000000Z"),
        ] {
            assert_eq!(time_text(Duration::from_secs(seconds)), want);
        }
        assert_eq!(time_text(Duration::from_micros(1_000_007)), "1970-01-01T00:00:01.000007Z");
        for day in 0..60_000 {
            let time = time_text(Duration::from_secs(day * 86_400 + 5));
            assert_eq!(super::seconds(&time), Some(day as i64 * 86_400 + 5), "{time}");
        }
    }
}
