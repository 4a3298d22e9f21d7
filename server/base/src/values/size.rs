//! Parses byte sizes: a plain number as Go parses it, or a decimal number with a unit (`8GiB`, `16Mi`,
//! `1.5GB`).
//!
//! Units are those of Kubernetes, with an optional `B`: `Ki`, `Mi`, `Gi` and `Ti` are powers of 1024, `K`,
//! `M`, `G` and `T` powers of 1000. A single lower-case letter other than `k` is rejected: `m` is a
//! thousandth to Kubernetes and 2^20 to Docker.

use std::str::FromStr;

use super::{Signed, ValueError, Whole};

/// Digits after the decimal point; enough for one byte of the largest unit.
const FRACTION_DIGITS_MAX: usize = 18;

/// Parses a number of bytes. A fraction of a byte is dropped.
///
/// # Errors
/// [`ValueError`] if the text is not a size, or the size exceeds 64 bits.
pub fn parse_size(text: &str) -> Result<u64, ValueError> {
    if let Ok(Whole(bytes)) = text.parse() {
        return Ok(bytes);
    }
    let malformed =
        || ValueError::new("invalid size: expected a number of bytes, or a size like 16MiB, 8Gi or 1.5GB");
    let unit = text.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
    let number = &text[..text.len() - unit.len()];
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if whole.is_empty() || fraction.len() > FRACTION_DIGITS_MAX {
        return Err(malformed());
    }
    let fraction_value: u128 = fraction.parse().map_err(|_| malformed())?;
    let whole: u64 = whole.parse().map_err(|_| out_of_range())?;
    let scale = scale(unit.strip_prefix(' ').unwrap_or(unit)).ok_or_else(malformed)?;
    let bytes = u128::from(whole) * scale + fraction_value * scale / 10u128.pow(fraction.len() as u32);
    u64::try_from(bytes).map_err(|_| out_of_range())
}

/// A number of bytes that fits `T`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Size<T = u64>(pub T);

impl<T: TryFrom<u64>> FromStr for Size<T> {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        T::try_from(parse_size(text)?).map(Size).map_err(|_| out_of_range())
    }
}

/// A number of bytes, or a negative number for "no limit".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SignedSize(pub i64);

impl FromStr for SignedSize {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        match text.parse() {
            Ok(Signed(bytes)) => Ok(SignedSize(bytes)),
            Err(_) => text.parse().map(|Size(bytes)| SignedSize(bytes)),
        }
    }
}

/// The number of bytes in `unit`; `None` if it is unknown.
fn scale(unit: &str) -> Option<u128> {
    if matches!(unit, "" | "m" | "g" | "t") {
        return None;
    }
    let unit = unit.to_ascii_lowercase();
    let prefix = unit.strip_suffix('b').unwrap_or(&unit);
    if prefix.is_empty() {
        return Some(1);
    }
    let (letter, base) = prefix.strip_suffix('i').map_or((prefix, 1000u128), |letter| (letter, 1024));
    let power = ["k", "m", "g", "t"].iter().position(|known| *known == letter)?;
    Some(base.pow(power as u32 + 1))
}

fn out_of_range() -> ValueError {
    ValueError::new("value out of range")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_take_units() {
        for (text, want, why) in [
            ("8_589_934_592", Some(8 << 30), "a plain number"),
            ("0x1B", Some(27), "hexadecimal, not one byte"),
            ("8GiB", Some(8 << 30), "binary"),
            ("16Mi", Some(16 << 20), "as Kubernetes writes it"),
            ("8 gib", Some(8 << 30), "a space, lower case"),
            ("8GB", Some(8_000_000_000), "decimal"),
            ("8G", Some(8_000_000_000), "decimal, as in Kubernetes"),
            ("1k", Some(1000), "Kubernetes' thousand"),
            ("1.5MiB", Some(1_572_864), "a fraction"),
            ("010KiB", Some(10_240), "no octal with a unit"),
            ("512B", Some(512), "bytes"),
            ("16m", None, "ambiguous"),
            ("1.5", None, "a fraction needs a unit"),
            ("1,5GiB", None, "a decimal comma"),
            ("1.2.3GiB", None, "two points"),
            ("GiB", None, "no number"),
            ("1iB", None, "no prefix"),
            ("-1GiB", None, "negative"),
            ("16777216TiB", None, "2^64"),
            ("", None, "empty"),
        ] {
            assert_eq!(parse_size(text).ok(), want, "{text:?}: {why}");
        }
        assert_eq!("-1".parse(), Ok(SignedSize(-1)));
        assert!("8388608TiB".parse::<SignedSize>().is_err(), "2^63");
        assert!("4GiB".parse::<Size<u32>>().is_err());
    }
}
