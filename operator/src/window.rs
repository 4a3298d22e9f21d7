//! Recurring maintenance windows, in which drains may start. A drain continues after its window closes.
//!
//! The order of a policy's windows has no effect. Daylight saving time follows cron(8): a fixed time that the
//! clock skips takes effect at the change, and one that the clock repeats takes effect once. Durations are
//! elapsed time.

use cronexpr::{Crontab, MakeTimestamp};
use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

use crate::api::{Share, Window};

/// The state of a policy's windows at one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Opening {
    /// Drains may start. Holds the `maxUnavailable` of each open window.
    Open(Vec<Option<Share>>),
    /// All windows are closed until this time.
    From(Timestamp),
}

/// Evaluates all windows of a policy. A policy without windows is always open.
///
/// # Errors
/// If any window is invalid or never opens. Such a window is not ignored, since it may have been meant to
/// stop all drains.
pub(crate) fn at(windows: &[Window], now: Timestamp) -> Result<Opening, String> {
    let mut open = Vec::new();
    let mut next: Option<Timestamp> = None;
    for window in windows {
        let Window { schedule, duration, time_zone, max_unavailable } = window;
        let opens = Schedule::parse(schedule, time_zone)
            .map_err(|error| format!("the window {schedule:?} in {time_zone:?} cannot be read: {error}"))?
            .after(now - duration.duration())
            .ok_or_else(|| format!("the window {schedule:?} never opens"))?;
        if opens <= now {
            open.push(*max_unavailable);
        } else {
            next = Some(next.map_or(opens, |sooner| sooner.min(opens)));
        }
    }
    Ok(next.filter(|_| open.is_empty()).map_or(Opening::Open(open), Opening::From))
}

/// The next time at which a valid window opens or may close, and so may change the budget.
pub(crate) fn next_change(windows: &[Window], now: Timestamp) -> Option<Timestamp> {
    let changes = windows.iter().filter_map(|window| {
        let duration = window.duration.duration();
        let opens = Schedule::parse(&window.schedule, &window.time_zone).ok()?.after(now - duration)?;
        Some(if opens <= now { opens + duration } else { opens })
    });
    changes.min()
}

enum Schedule {
    /// A schedule whose minute or hour field starts with `*`. It follows the local clock, even across
    /// daylight saving changes.
    Wildcard(Crontab),
    /// Fixed times of day. The crontab is in UTC, and yields wall-clock times to resolve in the zone.
    Fixed(Crontab, TimeZone),
}

impl Schedule {
    fn parse(schedule: &str, time_zone: &str) -> Result<Self, String> {
        let fields: Vec<&str> = schedule.split_whitespace().collect();
        let [minute, hour, day, month, weekdays] = fields[..] else {
            return Err("expected five fields: minute, hour, day of month, month and day of week".to_owned());
        };
        let weekdays = weekdays.split(',').map(with_sunday_last).collect::<Vec<_>>().join(",");
        let zone = TimeZone::get(time_zone.trim()).map_err(|error| error.to_string())?;
        let crontab = |zone: &str| {
            cronexpr::parse_crontab(&format!("{minute} {hour} {day} {month} {weekdays} {zone}"))
                .map_err(|error| error.to_string())
        };
        if minute.starts_with('*') || hour.starts_with('*') {
            Ok(Self::Wildcard(crontab(time_zone)?))
        } else {
            Ok(Self::Fixed(crontab("UTC")?, zone))
        }
    }

    /// The first match later than `moment`; `None` if there is none in four years.
    fn after(&self, moment: Timestamp) -> Option<Timestamp> {
        let (crontab, zone) = match self {
            Self::Wildcard(crontab) => {
                return Some(crontab.find_next(MakeTimestamp(moment)).ok()?.timestamp());
            }
            Self::Fixed(crontab, zone) => (crontab, zone),
        };
        let mut wall_clock = Offset::UTC.to_timestamp(zone.to_datetime(moment)).ok()?;
        loop {
            let next = crontab.find_next(MakeTimestamp(wall_clock)).ok()?;
            let local = zone.to_ambiguous_timestamp(next.datetime());
            let opens = match local.offset() {
                AmbiguousOffset::Gap { .. } => zone.following(local.earlier().ok()?).next()?.timestamp(),
                _ => local.earlier().ok()?,
            };
            if opens > moment {
                return Some(opens);
            }
            wall_clock = next.timestamp();
        }
    }
}

/// Rewrites `SAT-SUN` to `SAT-7`. The parser reads `SUN` as 0, and rejects descending ranges.
fn with_sunday_last(item: &str) -> String {
    let is_sunday = |day: &str| day == "0" || day.eq_ignore_ascii_case("SUN");
    let (range, step) = item.split_at(item.find('/').unwrap_or(item.len()));
    match range.split_once('-') {
        Some((first, last)) if is_sunday(last) && !is_sunday(first) => format!("{first}-7{step}"),
        _ => item.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `open`, or when the window opens.
    fn opening_at(windows: &str, now: &str) -> String {
        let windows: Vec<Window> = serde_saphyr::from_str(windows).expect(windows);
        match at(&windows, now.parse().expect(now)) {
            Ok(Opening::Open(limits)) => {
                limits.iter().flatten().fold("open".to_owned(), |text, share| format!("{text} for {share}"))
            }
            Ok(Opening::From(opens)) => opens.to_string(),
            Err(reason) => reason,
        }
    }

    #[test]
    fn days_of_the_week_by_name_and_number() {
        for (days, want) in [
            ("MON-FRI", "12345"),
            ("mon,Wed", "13"),
            ("SAT-SUN", "67"),
            ("6-0", "67"),
            ("mon-sun/2", "1357"),
            ("SUN-TUE", "127"),
            ("SUN-SUN", "7"),
            ("0", "7"),
            ("7", "7"),
        ] {
            let windows = format!("[{{schedule: '0 0 * jun {days}', duration: 1d}}]");
            // 1 June 2026 is a Monday.
            let open: String = ('1'..='7')
                .filter(|day| opening_at(&windows, &format!("2026-06-0{day}T12:00:00Z")) == "open")
                .collect();
            assert_eq!(open, want, "{days}");
        }
    }

    #[test]
    fn windows_open_and_close() {
        let night = "[{schedule: '0 22 * * 1-5', duration: 6h, timeZone: Europe/Berlin}]";
        let short = "[{schedule: '30 2 * * *', duration: 30m, timeZone: Europe/Berlin}]";
        let hourly = "[{schedule: '30 * * * *', duration: 30m, timeZone: Europe/Berlin}]";
        let midnight = "[{schedule: '0 0 * * SUN', duration: 1d, timeZone: America/Santiago}]";
        let leap = "[{schedule: '0 0 29 2 *', duration: 1d}]";
        for (windows, now, want, why) in [
            ("[]", "2026-12-17T12:00:00Z", "open", "without windows it is always open"),
            (night, "2026-12-17T20:59:59Z", "2026-12-17T21:00:00Z", "Berlin is an hour ahead in winter"),
            (night, "2026-12-17T21:00:00Z", "open", "from the first moment"),
            (night, "2026-12-18T02:59:59Z", "open", "over midnight"),
            (night, "2026-12-18T03:00:00Z", "2026-12-18T21:00:00Z", "six hours are over"),
            (night, "2026-12-19T02:00:00Z", "open", "Friday's reaches into Saturday"),
            (night, "2026-12-19T12:00:00Z", "2026-12-21T21:00:00Z", "nothing opens at the weekend"),
            (night, "2026-07-01T20:00:00Z", "open", "two hours ahead in summer"),
            (short, "2026-10-24T23:59:00Z", "2026-10-25T00:30:00Z", "02:30 comes twice: at its first time"),
            (short, "2026-03-28T12:00:00Z", "2026-03-29T01:00:00Z", "02:30 is skipped: at the change"),
            (short, "2026-03-29T01:29:59Z", "open", "for its whole duration"),
            (short, "2026-03-29T01:30:00Z", "2026-03-30T00:30:00Z", "and no longer"),
            (short, "2026-10-25T01:40:00Z", "2026-10-26T01:30:00Z", "not at the second 02:30"),
            (hourly, "2026-10-25T01:40:00Z", "open", "an hourly window opens in the repeated hour"),
            (midnight, "2026-09-05T12:00:00Z", "2026-09-06T04:00:00Z", "Chile skips midnight"),
            (leap, "2026-12-17T00:00:00Z", "2028-02-29T00:00:00Z", "leap day"),
            (
                "[{schedule: '0 0 * * *', duration: 1h}, {schedule: '0 12 * * *', duration: 1h, maxUnavailable: 3}]",
                "2026-12-17T12:30:00Z",
                "open for 3",
                "one of two is enough",
            ),
            (
                "[{schedule: '0 0 30 2 *', duration: 1h}]",
                "2026-12-17T12:30:00Z",
                "the window \"0 0 30 2 *\" never opens",
                "there is no such day",
            ),
        ] {
            assert_eq!(opening_at(windows, now), want, "{why}: {windows} at {now}");
        }
        for windows in [
            "[{schedule: '0 22 * *', duration: 1h}]",
            "[{schedule: '* * * * *', duration: 1h}, {schedule: '0 0 * * FRY', duration: 1h}]",
            "[{schedule: '0 0 * * FRI-MON', duration: 1h}]",
            "[{schedule: '0 25 * * *', duration: 1h}]",
            "[{schedule: '0 22 * * *', duration: 1h, timeZone: Europe/Bonn}]",
        ] {
            assert!(opening_at(windows, "2026-12-17T12:30:00Z").contains("cannot be read"), "{windows}");
        }
    }
}
