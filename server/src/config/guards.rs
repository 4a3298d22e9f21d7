//! Rules common to all security settings ("guards"): none is overridden or ignored without a warning, and a
//! blank allow-list allows nothing.
//!
//! The settings are not interpreted here. Empty environment variables, and file values that etcd treats as
//! unset, are filtered out earlier.

use sorted::DynSort as _;

use super::given::{Given, Origin, broken_rule, setting_of};
use super::notice::Notice;
use crate::errors::ConfigError;

/// Flags for which each value adds a restriction, so that a later value must not replace an earlier value.
pub(super) const DENY_LISTS: [&str; 3] = ["client-crl-file", "peer-crl-file", EXCLUSIONS];
pub(super) const EXCLUSIONS: &str = "value-compression-exclude";

/// The security flags that are not in `DENY_LISTS`. If one is repeated, its last value wins.
const OTHERS: [&str; 17] = [
    "auth-token",
    "cipher-suites",
    "client-cert-allowed-cn",
    "client-cert-allowed-hostname",
    "client-cert-auth",
    "cors",
    "discovery-cacert",
    "discovery-insecure-skip-tls-verify",
    "discovery-insecure-transport",
    "host-whitelist",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "peer-client-cert-auth",
    "peer-skip-client-san-verification",
    "peer-trusted-ca-file",
    "tls-min-version",
    "trusted-ca-file",
];

pub(super) fn is_guard(flag: &str) -> bool {
    DENY_LISTS.contains(&flag) || OTHERS.contains(&flag)
}

/// Warns of security flags that are overridden by another value, or were parsed as the value of the preceding
/// flag.
///
/// # Errors
/// [`ConfigError::Invalid`] if a CRL flag is set to several different files.
pub(super) fn check(given: &[Given], notices: &mut Vec<Notice>) -> Result<(), ConfigError> {
    for flag in DENY_LISTS.into_iter().chain(OTHERS).filter(|flag| *flag != EXCLUSIONS) {
        let mut values = given.iter().filter(|one| one.flag == flag);
        let Some(last) = values.next_back() else { continue };
        if !values.any(|one| !one.value.is_empty() && one.value != last.value && !is_same_list(one, last)) {
            continue;
        }
        if DENY_LISTS.contains(&flag) && !last.value.is_empty() {
            let rule = format!("--{flag} is set to several files; concatenate the revocation lists into one");
            return Err(broken_rule(given, flag, rule));
        }
        notices.push(Notice::Warning(format!(
            "{} replaces another value of --{flag}; set it only once",
            last.setting()
        )));
    }
    for one in given {
        let named = one.value.strip_prefix("--").and_then(|word| word.split('=').next());
        if let Some(flag) = named.filter(|flag| is_guard(flag)) {
            notices.push(Notice::Warning(format!(
                "--{flag} has no effect: it is taken as the value of {}",
                one.setting()
            )));
        }
    }
    Ok(())
}

/// Warns of the security flags among `ignored`, which a configuration file overrides.
pub(super) fn warn_of_ignored(ignored: &[Given], notices: &mut Vec<Notice>) {
    for one in ignored.iter().filter(|one| is_guard(&one.flag)) {
        let text = format!("{} has no effect with --config-file; set it in the file", one.setting());
        notices.push(Notice::Warning(text));
    }
}

/// The names in the list `flag`, sorted and without blank ones; `None` if it is not set.
pub(super) fn names<'a>(given: &'a [Given], flag: &str) -> Option<Vec<&'a str>> {
    let last = given.iter().rfind(|one| one.flag == flag)?;
    let mut names: Vec<&str> = match last.origin {
        Origin::FileItem(_) => {
            given.iter().filter(|one| is_same_list(one, last)).map(|one| one.value.trim()).collect()
        }
        _ => last.value.split(',').map(str::trim).collect(),
    };
    names.retain(|name| !name.is_empty());
    names.dyn_sort();
    names.dedup();
    Some(names)
}

/// Whether the list-valued `flag` is set, but has no entries.
pub(super) fn is_blank(given: &[Given], flag: &str) -> bool {
    names(given, flag).is_some_and(|names| names.is_empty())
}

/// Adds a warning if `flag` is set to an empty list. `effect` describes the consequence.
pub(super) fn warn_if_blank(given: &[Given], flag: &str, effect: &str, notices: &mut Vec<Notice>) {
    if is_blank(given, flag) {
        let setting = setting_of(given, flag);
        notices.push(Notice::Warning(format!("{setting} is empty: {effect}; give it a value or remove it")));
    }
}

fn is_same_list(one: &Given, other: &Given) -> bool {
    matches!(one.origin, Origin::FileItem(_)) && one.origin == other.origin
}
