//! Parses the sizes and durations in policy files and flags, written as a plain number or with a unit.

use std::fmt;
use std::str::FromStr;

use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::config::{parse_duration, parse_size};

/// A size in bytes.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Size(u64);

/// A duration in whole seconds.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Seconds(u64);

impl FromStr for Size {
    type Err = String;

    fn from_str(text: &str) -> Result<Size, String> {
        parse_size(text).map(Size).map_err(|error| error.to_string())
    }
}

impl FromStr for Seconds {
    type Err = String;

    fn from_str(text: &str) -> Result<Seconds, String> {
        if let Ok(seconds) = text.parse() {
            return Ok(Seconds(seconds));
        }
        let duration = parse_duration(text).map_err(|error| error.to_string())?;
        if duration.subsec_nanos() != 0 {
            return Err("the duration must be a whole number of seconds".to_owned());
        }
        Ok(Seconds(duration.as_secs()))
    }
}

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Size, D::Error> {
        deserializer.deserialize_any(Quantity(Size, "a number of bytes, or a size like 10GiB"))
    }
}

impl<'de> Deserialize<'de> for Seconds {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Seconds, D::Error> {
        deserializer.deserialize_any(Quantity(Seconds, "a number of seconds, or a duration like 10m"))
    }
}

/// A serde visitor for a quantity with a unit. Holds the constructor for a plain number, and the description
/// for errors.
struct Quantity<T>(fn(u64) -> T, &'static str);

impl<T: FromStr<Err = String>> Visitor<'_> for Quantity<T> {
    type Value = T;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.1)
    }

    fn visit_u64<E>(self, number: u64) -> Result<T, E> {
        Ok(self.0(number))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(|error| E::custom(format_args!("{text:?}: {error}")))
    }
}
