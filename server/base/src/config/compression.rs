//! Builds the compression options from `--value-compression` and the list of key prefixes that are excluded
//! from it.
//!
//! Excluding too much only costs space, but excluding too little can leak secrets through compressed sizes.
//! So the list is interpreted broadly. If the flag is repeated, all its values apply. A value with wildcards,
//! quotes or separators other than commas excludes both its literal text and the prefixes that the operator
//! probably meant.

use std::collections::BTreeSet;

use engine::CompressionOptions;

use super::given::{Given, broken_rule};
use super::guards::{self, EXCLUSIONS};
use super::notice::Notice;
use crate::errors::ConfigError;

/// Maximum number of excluded prefixes. Each compressible value is checked against all of them.
const EXCLUDED_MAX: usize = 256;

/// Builds the value compression options from the flags.
///
/// # Errors
/// [`ConfigError::Invalid`] if there are too many excluded prefixes, or one begins with a wildcard.
pub(super) fn options(
    is_enabled: bool,
    given: &[Given],
    notices: &mut Vec<Notice>,
) -> Result<CompressionOptions, ConfigError> {
    let broken = |rule: String| Err(broken_rule(given, EXCLUSIONS, format!("--{EXCLUSIONS} {rule}")));
    let words = given.iter().filter(|one| one.flag == EXCLUSIONS).flat_map(|one| one.value.split(','));
    let mut prefixes = BTreeSet::new();
    for word in words.map(str::trim).filter(|word| !word.is_empty()) {
        let mut meant = meant_prefixes(word);
        if meant.contains(&"") {
            return broken(format!(
                "takes key prefixes, and {word:?} begins with a wildcard; list the prefixes, or set --value-compression=false"
            ));
        }
        if meant != [word] {
            if !meant.iter().any(|prefix| word.starts_with(prefix)) {
                meant.push(word);
            }
            notices.push(Notice::Warning(format!(
                "--{EXCLUSIONS} takes plain prefixes separated by commas; for {word:?}, it excludes {meant:?}"
            )));
        }
        prefixes.extend(meant);
    }
    if prefixes.len() > EXCLUDED_MAX {
        return broken(format!("takes at most {EXCLUDED_MAX} prefixes; use shorter ones that cover several"));
    }
    if prefixes.is_empty() {
        guards::warn_if_blank(given, EXCLUSIONS, "only Kubernetes Secrets are excluded", notices);
    }
    let options = if is_enabled { CompressionOptions::enabled() } else { CompressionOptions::default() };
    Ok(prefixes.into_iter().fold(options, |options, prefix| options.excluding(prefix.to_owned())))
}

/// Guesses the prefixes that the operator meant by `word`: splits it at quotes, brackets and separators, and
/// truncates each part at its first wildcard.
fn meant_prefixes(word: &str) -> Vec<&str> {
    let is_separator =
        |letter: char| letter.is_whitespace() || "\"'`“”‘’\\;|^$[]{}()\u{feff}\u{200b}".contains(letter);
    let parts = word.split(is_separator).flat_map(|part| {
        // Colons are common in keys, and separate only paths.
        let is_paths = part.split(':').all(|path| path.starts_with('/'));
        part.split(move |letter| is_paths && letter == ':')
    });
    let parts = parts.filter(|part| !part.is_empty());
    parts
        .map(|part| part.split_once(['*', '?']).map_or(part, |(before, _)| before.trim_end_matches('.')))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::given::Origin;

    #[test]
    fn plain_prefixes_exclude_nothing_else() {
        let options = |value: String| {
            options(
                true,
                &[Given { flag: EXCLUSIONS.into(), value, origin: Origin::CommandLine }],
                &mut Vec::new(),
            )
        };
        assert_eq!(options(", /b/,/a/ ,/c:d.".into()).unwrap().excluded_prefixes, ["/a/", "/b/", "/c:d."]);
        let many: Vec<String> = (0..=EXCLUDED_MAX).map(|number| format!("/{number}/")).collect();
        assert!(options(many.join(",")).unwrap_err().to_string().contains("at most 256 prefixes"));
    }
}
