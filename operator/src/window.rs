//! Times that come again and again, in which drains may begin. A window that closes ends nothing that has begun.

use jiff::Timestamp;

use crate::api::{Share, Window};

/// What windows say of a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Opening {
    /// One is open; this holds in place of the budget's number.
    Open(Option<Share>),
    /// All are closed; this is when the next opens.
    From(Timestamp),
}

/// Looks at all windows of a policy; without any, it is always open.
///
/// # Errors
/// If a schedule or time zone cannot be read, or no window ever opens.
pub(crate) fn at(windows: &[Window], now: Timestamp) -> Result<Opening, String> {
    let mut next: Option<Timestamp> = None;
    for window in windows {
        let Window { schedule, duration, time_zone, max_unavailable } = window;
        let crontab = cronexpr::parse_crontab(&format!("{schedule} {time_zone}"))
            .map_err(|error| format!("the window {schedule:?} in {time_zone:?} cannot be read: {error}"))?;
        let after = |moment: Timestamp| {
            let opening = crontab.find_next(cronexpr::MakeTimestamp(moment));
            opening.map(|zoned| zoned.timestamp()).map_err(|_| format!("the window {schedule:?} never opens"))
        };
        if after(now - duration.duration())? <= now {
            return Ok(Opening::Open(*max_unavailable));
        }
        let opens = after(now)?;
        next = Some(next.map_or(opens, |sooner| sooner.min(opens)));
    }
    Ok(next.map_or(Opening::Open(None), Opening::From))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `open`, or when the window opens.
    fn look(windows: &str, now: &str) -> String {
        let windows: Vec<Window> = serde_saphyr::from_str(windows).expect(windows);
        match at(&windows, now.parse().expect(now)) {
            Ok(Opening::Open(None)) => "open".to_owned(),
            Ok(Opening::Open(Some(share))) => format!("open for {share}"),
            Ok(Opening::From(opens)) => opens.to_string(),
            Err(reason) => reason,
        }
    }

    #[test]
    fn windows_open_and_close() {
        let night = "[{schedule: '0 22 * * 1-5', duration: 6h, timeZone: Europe/Berlin}]";
        let short = "[{schedule: '30 2 * * *', duration: 30m, timeZone: Europe/Berlin}]";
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
            (short, "2026-03-28T12:00:00Z", "2026-03-30T00:30:00Z", "02:30 is left out that night"),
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
            assert_eq!(look(windows, now), want, "{why}: {windows} at {now}");
        }
        for windows in [
            "[{schedule: '0 22 * *', duration: 1h}]",
            "[{schedule: '0 25 * * *', duration: 1h}]",
            "[{schedule: '0 22 * * *', duration: 1h, timeZone: Europe/Bonn}]",
        ] {
            assert!(look(windows, "2026-12-17T12:30:00Z").contains("cannot be read"), "{windows}");
        }
    }
}
