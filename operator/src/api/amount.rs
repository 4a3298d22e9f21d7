//! Parses and formats the quantities in manifests: durations (`90s`, `1d12h`), and counts or percentages
//! (`3`, `10%`).

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use jiff::SignedDuration;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Units of a [`Span`] in seconds, the largest first.
const UNITS: [(char, u64); 4] = [('d', 24 * 3600), ('h', 3600), ('m', 60), ('s', 1)];

/// A length of time in whole seconds: `90s`, `2h`, `1d12h`. A day has 24 hours.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    seconds: u32,
}

impl Span {
    /// The length in seconds.
    #[must_use]
    pub const fn seconds(self) -> i64 {
        self.seconds as i64
    }

    /// The length as a duration, for arithmetic with timestamps.
    #[must_use]
    pub const fn duration(self) -> SignedDuration {
        SignedDuration::from_secs(self.seconds as i64)
    }

    /// A span of `seconds` seconds.
    #[must_use]
    pub const fn from_seconds(seconds: u32) -> Self {
        Self { seconds }
    }

    /// A span of `hours` hours.
    #[must_use]
    pub const fn from_hours(hours: u32) -> Self {
        Self { seconds: hours * 3600 }
    }
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is no length of time: write one like 90s, 2h or 1d12h");
        let mut seconds: u64 = 0;
        let mut rest = text;
        while let Some(end) = rest.find(|c: char| !c.is_ascii_digit()) {
            let unit = rest[end..].chars().next().ok_or_else(wrong)?;
            let (_, factor) = UNITS.iter().find(|(name, _)| *name == unit).ok_or_else(wrong)?;
            let number: u64 = rest[..end].parse().map_err(|_| wrong())?;
            seconds =
                number.checked_mul(*factor).and_then(|more| seconds.checked_add(more)).ok_or_else(wrong)?;
            rest = &rest[end + 1..];
        }
        if text.is_empty() || !rest.is_empty() {
            return Err(wrong());
        }
        u32::try_from(seconds)
            .map(Self::from_seconds)
            .map_err(|_| format!("{text:?} is longer than a century"))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.seconds == 0 {
            return f.write_str("0s");
        }
        let mut rest = u64::from(self.seconds);
        for (unit, factor) in UNITS {
            if rest >= factor {
                write!(f, "{}{unit}", rest / factor)?;
                rest %= factor;
            }
        }
        Ok(())
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Cow::<str>::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

impl JsonSchema for Span {
    fn schema_name() -> Cow<'static, str> {
        "Span".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "pattern": "^([0-9]+[dhms])+$" })
    }
}

/// A count or a percentage: `3` or `10%`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Share {
    /// An absolute number.
    Count(u32),
    /// A percentage, which may exceed 100.
    Percent(u32),
}

impl Share {
    /// This share of `total`, rounded up as in Kubernetes' disruption budgets.
    #[must_use]
    pub fn rounded_up(self, total: u32) -> u32 {
        match self {
            Self::Count(count) => count,
            Self::Percent(percent) => {
                u32::try_from((u64::from(total) * u64::from(percent)).div_ceil(100)).unwrap_or(u32::MAX)
            }
        }
    }

    /// This share of `total`, rounded down. A nonzero percentage yields at least 1, since small pools could
    /// otherwise never be drained.
    #[must_use]
    pub fn at_least_one(self, total: u32) -> u32 {
        match self {
            Self::Count(count) => count,
            Self::Percent(0) => 0,
            Self::Percent(percent) => {
                u32::try_from(u64::from(total) * u64::from(percent) / 100).unwrap_or(u32::MAX).max(1)
            }
        }
    }
}

impl FromStr for Share {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (number, share): (_, fn(u32) -> Self) = match text.strip_suffix('%') {
            Some(number) => (number, Self::Percent),
            None => (text, Self::Count),
        };
        number
            .parse()
            .map(share)
            .map_err(|_| format!("{text:?} is neither a number like 3 nor a share like 10%"))
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(f, "{count}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

impl Serialize for Share {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Count(count) => serializer.serialize_u32(*count),
            Self::Percent(_) => serializer.collect_str(self),
        }
    }
}

impl<'de> Deserialize<'de> for Share {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "a number like 3 or a share like 10%")]
        enum Written {
            Count(u32),
            Text(String),
        }
        match Written::deserialize(deserializer)? {
            Written::Count(count) => Ok(Self::Count(count)),
            Written::Text(text) => text.parse().map_err(de::Error::custom),
        }
    }
}

impl JsonSchema for Share {
    fn schema_name() -> Cow<'static, str> {
        "Share".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        // Stated explicitly, so that the schema is not made nullable later: null is not a valid share.
        json_schema!({ "x-kubernetes-int-or-string": true, "nullable": false, "minimum": 0, "pattern": "^[0-9]+%$" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_read_and_written() {
        for (text, seconds, again) in [
            ("90s", 90, "1m30s"),
            ("1d12h", 129_600, "1d12h"),
            ("36h", 129_600, "1d12h"),
            ("0s", 0, "0s"),
            ("30d", 2_592_000, "30d"),
        ] {
            let span: Span = text.parse().expect(text);
            assert_eq!((span.seconds(), span.to_string().as_str()), (seconds, again));
        }
        for text in ["", "30", "d", "1 d", "1w", "-1h", "1h30", "99999999999999999999d", "200000d", "1ü"] {
            assert!(text.parse::<Span>().is_err(), "{text:?} must be refused");
        }
    }

    #[test]
    fn shares_round_as_said() {
        for (share, total, up, at_least_one) in [
            ("3", 10, 3, 3),
            ("0", 10, 0, 0),
            ("10%", 30, 3, 3),
            ("10%", 39, 4, 3),
            ("10%", 5, 1, 1),
            ("10%", 0, 0, 1),
            ("0%", 5, 0, 0),
            ("100%", 5, 5, 5),
        ] {
            let share: Share = share.parse().expect(share);
            assert_eq!(
                (share.rounded_up(total), share.at_least_one(total)),
                (up, at_least_one),
                "{share} of {total}"
            );
        }
        for text in ["", "%", "-1", "10 %", "ten"] {
            assert!(text.parse::<Share>().is_err(), "{text:?} must be refused");
        }
    }
}
