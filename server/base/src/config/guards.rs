//! Rules common to all security settings ("guards"): a restriction that is set anywhere is in effect or
//! the start fails, and a blank allow-list allows nothing.
//!
//! Whether a listener can enforce a restriction is checked in `tls`. Empty environment variables, and file
//! values that etcd treats as unset, are filtered out earlier, except for [`CLIENT_CA`].

use std::sync::LazyLock;

use clap::CommandFactory as _;
use sorted::DynSort as _;

use super::allowed::Allowed;
use super::argv::closest;
use super::flags::Flags;
use super::given::{Given, Origin, broken_rule, setting_of};
use super::notice::Notice;
use crate::errors::ConfigError;

/// Flags for which each value adds a restriction, so that a later value must not replace an earlier value.
pub(super) const DENY_LISTS: [&str; 3] = ["client-crl-file", "peer-crl-file", EXCLUSIONS];
pub(super) const EXCLUSIONS: &str = "value-compression-exclude";
/// The flag whose empty value would open a TLS port to all clients, and so does not count as unset.
pub(super) const CLIENT_CA: &str = "trusted-ca-file";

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

/// Warns of security flags that are overridden by another value.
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
    Ok(())
}

/// Checks that `given`, the settings in effect, have every restriction in `written`. The flags of `written` are
/// names in any spelling. `remedy` is for a restriction that is no key of the configuration file.
///
/// # Errors
/// [`ConfigError::Unsupported`], naming the first that has no effect.
pub(super) fn check_in_effect(written: &[Given], given: &[Given], remedy: &str) -> Result<(), ConfigError> {
    for one in written {
        let Some(flag) = meant(&one.flag).filter(|flag| restricts(flag, &one.value)) else { continue };
        let is_in_effect = match flag {
            // A CA file alone makes a port require certificates.
            "client-cert-auth" => is_restricted(given, flag) || is_restricted(given, CLIENT_CA),
            "peer-client-cert-auth" => {
                is_restricted(given, flag) || is_restricted(given, "peer-trusted-ca-file")
            }
            EXCLUSIONS => one.value.split(',').all(|prefix| {
                given.iter().any(|it| it.flag == flag && it.value.split(',').any(|it| it == prefix))
            }),
            _ => is_restricted(given, flag),
        };
        if !is_in_effect {
            let remedy = match one.origin {
                Origin::File(_) | Origin::FileItem(_) => {
                    "check the key's spelling and section, and set it once"
                }
                _ => remedy,
            };
            let reason = format!("this restriction would have no effect; to set --{flag}, {remedy}");
            return Err(ConfigError::Unsupported { setting: one.setting(), reason });
        }
    }
    Ok(())
}

/// The flags on a command line that were parsed as the value of the preceding flag.
pub(super) fn swallowed(line: &[Given]) -> impl Iterator<Item = Given> {
    line.iter().filter_map(|one| {
        let word = one.value.strip_prefix("--")?;
        let (flag, value) = word.split_once('=').unwrap_or((word, "true"));
        Some(Given { flag: flag.to_owned(), value: value.to_owned(), origin: Origin::CommandLine })
    })
}

/// Whether the last value of `flag` is a restriction.
pub(super) fn is_restricted(given: &[Given], flag: &str) -> bool {
    names(given, flag).is_some_and(|names| restricts(flag, &names.join(",")))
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

/// Whether `value` makes the guard `flag` stricter than its default.
fn restricts(flag: &str, value: &str) -> bool {
    let value = value.trim_matches([' ', ',']);
    let is_any = |words: [&str; 6]| words.iter().any(|word| value.eq_ignore_ascii_case(word));
    match flag {
        "auth-token"
        | "cors"
        | "discovery-insecure-skip-tls-verify"
        | "peer-skip-client-san-verification" => false,
        "client-cert-auth" | "peer-client-cert-auth" => is_any(["true", "t", "1", "yes", "y", "on"]),
        "discovery-insecure-transport" => is_any(["false", "f", "0", "no", "n", "off"]),
        "host-whitelist" => !value.is_empty() && Allowed::from_names(value) != Allowed::All,
        "tls-min-version" => value.ends_with('3'),
        _ => !value.is_empty(),
    }
}

/// The guard that `name` stands for: a flag, a variable without its prefix, or a key with its sections. It may
/// be misspelled, or in the wrong section.
fn meant(name: &str) -> Option<&'static str> {
    /// Parts of names, with the flag for clients and the flag for peers.
    const PARTS: [(&str, [&str; 2]); 9] = [
        ("certauth", ["client-cert-auth", "peer-client-cert-auth"]),
        ("trustedca", [CLIENT_CA, "peer-trusted-ca-file"]),
        ("securitycafile", [CLIENT_CA, "peer-trusted-ca-file"]),
        ("crlfile", ["client-crl-file", "peer-crl-file"]),
        ("allowedcn", ["client-cert-allowed-cn", "peer-cert-allowed-cn"]),
        ("allowedhostname", ["client-cert-allowed-hostname", "peer-cert-allowed-hostname"]),
        ("hostwhitelist", ["host-whitelist"; 2]),
        ("ciphersuite", ["cipher-suites"; 2]),
        ("tlsminversion", ["tls-min-version"; 2]),
    ];
    static FLAGS: LazyLock<Vec<String>> = LazyLock::new(|| {
        Flags::command().get_arguments().filter_map(|it| it.get_long().map(str::to_owned)).collect()
    });
    let name = name.to_ascii_lowercase().replace('_', "-");
    let nearest = closest(FLAGS.iter().map(String::as_str), name.rsplit('.').next()?);
    // Not the revocation files: names with `ca` or `crt` are too close to those.
    let guard = OTHERS.into_iter().chain([EXCLUSIONS]).find(|flag| Some(*flag) == nearest);
    let words = format!("{name}.{}", guard.unwrap_or_default()).replace('-', "");
    let (is_peer, words) = (words.contains("peer"), words.replace('.', ""));
    PARTS
        .iter()
        .find(|(part, _)| words.contains(part))
        .map(|(_, flags)| flags[usize::from(is_peer)])
        .or(guard)
}

fn is_same_list(one: &Given, other: &Given) -> bool {
    matches!(one.origin, Origin::FileItem(_)) && one.origin == other.origin
}
