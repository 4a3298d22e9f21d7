//! `--value-compression` and its exclusions.

use engine::CompressionOptions;

use super::error::ConfigError;
use super::given::{Given, broken_rule};

/// Excluded prefixes at most. Each compressible value is checked against all of them.
const EXCLUDED_MAX: usize = 256;

/// Blanks around a prefix do not count: `a, b` must not leave `b` compressed.
pub(super) fn options(
    is_enabled: bool,
    excluded: &[String],
    given: &[Given],
) -> Result<CompressionOptions, ConfigError> {
    let prefixes: Vec<&str> =
        excluded.iter().map(|prefix| prefix.trim()).filter(|prefix| !prefix.is_empty()).collect();
    if prefixes.len() > EXCLUDED_MAX {
        let rule = format!(
            "--value-compression-exclude takes at most {EXCLUDED_MAX} prefixes; use shorter ones that cover several"
        );
        return Err(broken_rule(given, "value-compression-exclude", rule));
    }
    let options = if is_enabled { CompressionOptions::enabled() } else { CompressionOptions::default() };
    Ok(prefixes.into_iter().fold(options, |options, prefix| options.excluding(prefix.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blanks_and_empty_words_exclude_nothing_else() {
        let words = ["", " /b/", "/a/ "].map(str::to_owned);
        assert_eq!(options(true, &words, &[]).unwrap().excluded_prefixes, ["/b/", "/a/"]);
        let many: Vec<String> = (0..=EXCLUDED_MAX).map(|number| format!("/{number}/")).collect();
        assert!(options(true, &many, &[]).unwrap_err().to_string().contains("at most 256 prefixes"));
    }
}
