//! The flags that were set, as a bug report may show them: without credentials and key names.

use super::given::Given;
use crate::util::redact::{self, MASK};

/// The parts of the names of flags whose values are credentials or keys.
const HIDDEN: [&str; 5] = ["token", "password", "user", "boundaries", "exclude"];

/// Names and values, in the order in which they were set.
#[derive(Clone, Default)]
pub struct ShownFlags(pub Vec<(String, String)>);

impl ShownFlags {
    pub(super) fn new(given: &[Given]) -> ShownFlags {
        let shown = |Given { flag, value, .. }: &Given| {
            // An address can have a password.
            let is_hidden = value.contains('@') || HIDDEN.iter().any(|word| flag.contains(word));
            let value =
                if is_hidden && flag != "auth-token-ttl" { MASK.into() } else { redact::credentials(value) };
            (flag.clone(), value.into_owned())
        };
        ShownFlags(given.iter().map(shown).collect())
    }
}

impl std::fmt::Debug for ShownFlags {
    /// Shows nothing: the rest of a configuration has the effect of these flags.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}
