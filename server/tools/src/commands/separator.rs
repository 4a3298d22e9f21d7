//! Rejects numbers in a period that mean different things in different countries, such as `3,600s`.

/// Checks that no number in `text` may have a thousands separator, which the parsers of periods would take
/// for a decimal sign.
///
/// # Errors
/// The number, and how to write each of its meanings.
pub(super) fn check(text: &str) -> Result<(), String> {
    for number in text.split(|it: char| !matches!(it, '0'..='9' | ',' | '.')) {
        let number = number.trim_matches([',', '.']);
        let groups: Vec<_> = number.split([',', '.']).collect();
        if let [first, second, ..] = groups[..]
            && first.len() <= 3
            && !first.starts_with('0')
            && second.len() == 3
        {
            return Err(format!(
                "{number} is ambiguous: it may have a thousands separator or a decimal sign. Write {} without a separator, or use a \
                 smaller unit instead of the fraction",
                groups.concat()
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_digits_after_a_separator_are_ambiguous() {
        for text in ["3,600s", "8.760h", "1d,1,440min", "31,536,000 seconds", "PT3,600S", "1,000.5h"] {
            assert!(check(text).unwrap_err().contains("ambiguous"), "{text}");
        }
        for text in ["3600s", "1.5d", "1,5h", "0.125h", "1.2500h", "1000.125s", "1d,100h", "1 year, 100 days"]
        {
            assert_eq!(check(text), Ok(()), "{text}");
        }
    }
}
