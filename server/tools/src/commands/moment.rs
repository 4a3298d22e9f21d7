//! Parses `--at`: a revision, optionally of a specific backup; a timestamp with a time zone; a relative
//! time such as `5m ago`; or `now`.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, Zoned};

use crate::backup::At;

/// The output of `date -u`: in the C locale, and in en_US and en_GB, each with a newer and an older glibc.
const DATE_FORMATS: [&str; 5] = [
    "%a %b %e %H:%M:%S UTC %Y",
    "%a %b %e %I:%M:%S %p UTC %Y",
    "%a %e %b %Y %I:%M:%S %p UTC",
    "%a %e %b %H:%M:%S UTC %Y",
    "%a %e %b %Y %H:%M:%S UTC",
];
/// The zone names whose offset RFC 2822 defines, and `UTC`.
const RFC_2822_ZONES: [&str; 12] =
    ["UTC", "UT", "GMT", "Z", "EST", "EDT", "CST", "CDT", "MST", "MDT", "PST", "PDT"];

/// A restore point.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Moment {
    pub(super) at: At,
    /// The time of the backup to restore from, if the point is given as `REVISION@BACKUP`.
    pub(super) backup_ms: Option<u64>,
}

/// Parses a restore point. The error lists the accepted formats.
pub(super) fn parse(text: &str) -> Result<Moment, String> {
    let parse = |text: &str| parse_at(text.trim(), Timestamp::now());
    match text.split_once('@').map(|(revision, backup)| (parse(revision), parse(backup))) {
        None => Ok(Moment { at: parse(text)?, backup_ms: None }),
        Some((Ok(at @ At::Revision(_)), Ok(At::Time(ms)))) => Ok(Moment { at, backup_ms: Some(ms) }),
        Some(_) => {
            Err("expected REVISION@BACKUP, with the backup's time as `keelson backup --list` prints it"
                .to_owned())
        }
    }
}

fn parse_at(text: &str, now: Timestamp) -> Result<At, String> {
    if let Ok(revision) = text.parse::<i64>() {
        return Ok(At::Revision(revision));
    }
    // No backup reaches the current time.
    if text.eq_ignore_ascii_case("now") {
        return Ok(At::Newest);
    }
    let text = &pad_hour(text);
    let time = if text.ends_with(" ago") {
        super::separator::check(text)?;
        before(text, now)
    } else {
        absolute(text)
    };
    let time = time.ok_or_else(|| match text.parse::<DateTime>() {
        Ok(_) => "the time has no zone: add UTC, an offset like +01:00, or a name like Europe/Berlin",
        Err(_) => "expected a revision, a time like \"2026-12-20 09:30:00 UTC\" or 2026-12-20T10:30:00+01:00, \"5m ago\" or now. Zone abbreviations other than UTC, and the hour in which daylight saving time changes, are ambiguous: use an offset",
    })?;
    u64::try_from(time.as_millisecond()).map(At::Time).map_err(|_| "the time is before 1970".to_owned())
}

/// Gives an hour of one digit, as in `7:20`, the leading zero that the standard formats require.
fn pad_hour(text: &str) -> String {
    let mut text = text.to_owned();
    if let Some(colon) = text.find(':')
        && let [.., b' ' | b'T' | b't', b'0'..=b'9'] = text.as_bytes()[..colon]
    {
        text.insert(colon - 1, '0');
    }
    text
}

/// Parses a relative time, such as `5m ago`, `1h 30m ago` or `2 days ago`.
fn before(text: &str, now: Timestamp) -> Option<Timestamp> {
    let span: Span = text.parse().ok()?;
    Some(now.to_zoned(TimeZone::UTC).checked_add(span).ok()?.timestamp())
}

/// Parses an absolute time: RFC 3339, RFC 2822 and the output of `date -u`; a date and a time followed by a
/// zone, as journalctl, PostgreSQL and Go print them.
fn absolute(text: &str) -> Option<Timestamp> {
    if let Ok(time) = text.parse() {
        return Some(time);
    }
    let mut words: Vec<&str> = text.split_whitespace().collect();
    if let Ok(time) = jiff::fmt::rfc2822::parse(text) {
        // The parser takes any other abbreviation for UTC.
        let zone = words.iter().skip_while(|word| !word.contains(':')).nth(1)?.to_ascii_uppercase();
        return (zone.starts_with(['+', '-']) || RFC_2822_ZONES.contains(&&*zone)).then(|| time.timestamp());
    }
    if let Some(local) =
        DATE_FORMATS.iter().find_map(|format| DateTime::strptime(format, words.join(" ")).ok())
    {
        return TimeZone::UTC.to_timestamp(local).ok();
    }
    // A weekday.
    if words.first()?.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        words.remove(0);
    }
    let is_offset = |word: &str| word.starts_with(['+', '-']);
    // After an offset, the zone's abbreviation adds nothing.
    if words.len() > 2 && is_offset(words[words.len() - 2]) {
        words.pop();
    }
    let zone = words.pop()?;
    let local = words.join(" ");
    if is_offset(zone) {
        return format!("{local}{zone}").parse().ok();
    }
    let zone = match &*zone.to_ascii_uppercase() {
        "UTC" | "GMT" | "Z" => TimeZone::UTC,
        // Abbreviations like CST are ambiguous.
        _ if zone.contains('/') => TimeZone::get(zone).ok()?,
        _ => return None,
    };
    // So is an hour that occurs twice.
    zone.to_ambiguous_zoned(local.parse().ok()?).unambiguous().ok().as_ref().map(Zoned::timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_a_revision_or_a_time() {
        let time = |text: &str| Ok(At::Time(text.parse::<Timestamp>().unwrap().as_millisecond() as u64));
        let now = "2026-12-25T21:40:03Z".parse().unwrap();
        let then = time("2026-12-25T21:35:03Z");
        for (text, want) in [
            ("17", Ok(At::Revision(17))),
            ("1970-01-01T00:00:01.5Z", Ok(At::Time(1500))),
            ("2026-12-25T22:35:03+01:00", then),
            ("2026-12-25 21:35:03 UTC", then),
            ("Fri 2026-12-25 21:35:03 utc", then),
            ("2026-12-25 22:35:03 +0100 CET", then),
            ("2026-12-25 16:35:03 -05:00", then),
            ("2026-12-25 22:35:03 Europe/Berlin", then),
            ("Fri, 25 Dec 2026 21:35:03 GMT", then),
            ("2026-12-25 21:35 UTC", time("2026-12-25T21:35:00Z")),
            ("Fri Dec 25 21:35:03 UTC 2026", then),
            ("Fri Dec 25 09:35:03 PM UTC 2026", then),
            ("Fri 25 Dec 2026 09:35:03 PM UTC", then),
            ("Fri 25 Dec 21:35:03 UTC 2026", then),
            ("Fri 25 Dec 2026 21:35:03 UTC", then),
            ("Sun Jan  3 12:01:21 AM UTC 2027", time("2027-01-03T00:01:21Z")),
            ("Sun 03 Jan 2027 12:01:21 PM UTC", time("2027-01-03T12:01:21Z")),
            ("Fri Dec 25 21:35:03 AM UTC 2026", Err("expected")),
            ("Fri Dec 25 09:35:03 PM CST 2026", Err("expected")),
            ("Fri, 25 Dec 2026 22:35:03 +0100 (CET)", then),
            ("Fri, 25 Dec 2026 22:35:03 CET", Err("expected")),
            ("3,600s ago", Err("Write 3600")),
            ("2027-01-01 7:20 UTC", time("2027-01-01T07:20:00Z")),
            ("2027-01-01T7:20:05+01:00", time("2027-01-01T06:20:05Z")),
            ("2027-01-01 7:20", Err("no zone")),
            ("2027-01-01 7:20 PM UTC", Err("expected")),
            ("now", Ok(At::Newest)),
            ("5m ago", then),
            ("5 minutes ago", then),
            ("1d 2h ago", time("2026-12-24T19:40:03Z")),
            ("2026-12-25 21:35:03", Err("no zone")),
            ("2026-12-25 21:35:03 CST", Err("expected")),
            ("2026-10-25 02:30:00 Europe/Berlin", Err("expected")),
            ("1969-12-31T00:00:00Z", Err("before 1970")),
            ("5m", Err("expected")),
            ("-5m ago", Err("expected")),
            ("yesterday", Err("expected")),
            ("", Err("expected")),
        ] {
            match (parse_at(text, now), want) {
                (Ok(got), Ok(want)) => assert_eq!(got, want, "{text}"),
                (Err(error), Err(want)) => assert!(error.contains(want), "{text}: {error}"),
                (got, _) => panic!("{text}: {got:?}"),
            }
        }
    }
}
