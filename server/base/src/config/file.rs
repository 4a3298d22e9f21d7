//! The configuration file: YAML, or JSON, which is YAML.
//!
//! LAYOUT: one mapping. Keys are the flags' names in any case; a value has the flag's type, a duration without a
//! unit is nanoseconds, lists of URLs are one text with commas. The keys in `NESTED` hold mappings of their own.
//! A key that no flag has is ignored, as by etcd, but not without a warning. So is all but the last value of a repeated key.
//! `guards` rejects a restriction that is lost in this way.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use clap::CommandFactory;
use sorted::{DynSort as _, VecMap, VecSet};

use super::flags::Flags;
use super::given::{Given, Origin};
use super::guards;
use super::notice::Notice;
use super::yaml::{self, Node};
use crate::errors::ConfigError;
use crate::values::{Kind, Signed, kind_of};

/// Keys of the mappings inside the file, by the keys that lead there, with the flag that each one is.
const NESTED: [(&str, &[(&str, &str)]); 9] = [
    // etcd also takes the names of its Go fields. It has no other way to name a revocation list in a file.
    (
        "clienttlsinfo",
        &[
            ("crlfile", "client-crl-file"),
            ("allowedcn", "client-cert-allowed-cn"),
            ("allowedhostname", "client-cert-allowed-hostname"),
        ],
    ),
    (
        "peertlsinfo",
        &[
            ("crlfile", "peer-crl-file"),
            ("allowedcn", "peer-cert-allowed-cn"),
            ("allowedhostname", "peer-cert-allowed-hostname"),
        ],
    ),
    (
        "client-transport-security",
        &[
            ("cert-file", "cert-file"),
            ("key-file", "key-file"),
            ("client-cert-file", "client-cert-file"),
            ("client-key-file", "client-key-file"),
            ("client-cert-auth", "client-cert-auth"),
            ("trusted-ca-file", "trusted-ca-file"),
            ("auto-tls", "auto-tls"),
            ("allowed-cn", "client-cert-allowed-cn"),
            ("allowed-hostname", "client-cert-allowed-hostname"),
        ],
    ),
    (
        "peer-transport-security",
        &[
            ("cert-file", "peer-cert-file"),
            ("key-file", "peer-key-file"),
            ("client-cert-file", "peer-client-cert-file"),
            ("client-key-file", "peer-client-key-file"),
            ("client-cert-auth", "peer-client-cert-auth"),
            ("trusted-ca-file", "peer-trusted-ca-file"),
            ("auto-tls", "peer-auto-tls"),
            ("allowed-cn", "peer-cert-allowed-cn"),
            ("allowed-hostname", "peer-cert-allowed-hostname"),
            ("skip-client-san-verification", "peer-skip-client-san-verification"),
        ],
    ),
    ("socket-options", &[("reuse-port", "socket-reuse-port"), ("reuse-address", "socket-reuse-address")]),
    ("discovery-config", &[("token", "discovery-token")]),
    (
        "discovery-config.client",
        &[
            ("endpoints", "discovery-endpoints"),
            ("dial-timeout", "discovery-dial-timeout"),
            ("request-timeout", "discovery-request-timeout"),
            ("keepalive-time", "discovery-keepalive-time"),
            ("keepalive-timeout", "discovery-keepalive-timeout"),
        ],
    ),
    (
        "discovery-config.client.secure",
        &[
            ("cert", "discovery-cert"),
            ("key", "discovery-key"),
            ("cacert", "discovery-cacert"),
            ("insecure-transport", "discovery-insecure-transport"),
            ("insecure-skip-tls-verify", "discovery-insecure-skip-tls-verify"),
        ],
    ),
    ("discovery-config.client.auth", &[("username", "discovery-user"), ("password", "discovery-password")]),
];

/// What each flag takes, by its name.
static KINDS: LazyLock<VecMap<String, Kind>> = LazyLock::new(|| {
    let kind = |argument: &clap::Arg| Some((argument.get_long()?.to_owned(), kind_of(argument)));
    Flags::command().get_arguments().filter_map(kind).collect()
});

/// The settings that `text`, the content of a configuration file, makes, and notices of keys it ignores.
///
/// # Errors
/// [`ConfigError::Invalid`] if it is no mapping, or a value has not the type its flag takes.
pub(crate) fn settings(text: &str, notices: &mut Vec<Notice>) -> Result<Vec<Given>, ConfigError> {
    let document = yaml::parse(text, notices)?;
    let entries = entries("the configuration file", &document, notices).map_err(|error| {
        ConfigError::Invalid { message: error.to_string(), hint: ::yaml::pasted_text_hint(text) }
    })?;
    let mut settings = Vec::new();
    if let Node::Mapping(written) = &document {
        // No value of a deny-list is dropped, even if its key is repeated.
        for (key, value) in written.iter().filter(|(_, value)| *value != Node::Null) {
            if let Some(flag) = guards::DENY_LISTS.iter().find(|flag| key.eq_ignore_ascii_case(flag)) {
                add(&mut settings, flag, key.clone(), value)?;
            }
        }
    }
    for (key, value) in &entries {
        let name = key.trim().to_ascii_lowercase();
        if *value == Node::Null && name != guards::CLIENT_CA {
            continue;
        }
        if let Some(flags) = nested_flags(&name) {
            add_nested(&mut settings, (&name, key), flags, value, notices)?;
            continue;
        }
        match name.as_str() {
            "version" | "config-file" => notices.push(unknown(key)),
            // etcd validates these on the command line only; its own sample file has a value that it rejects there.
            "discovery-fallback" | "v2-deprecation" => {
                notices.push(Notice::Warning(format!(
                    "{key} in the configuration file is obsolete; it is ignored"
                )));
            }
            flag if KINDS.contains_key(flag) => add(&mut settings, flag, key.clone(), value)?,
            _ => notices.push(unknown(key)),
        }
    }
    // A guard may be set both at the top and in a section, where alone etcd reads it. So the section wins, unless its value is empty.
    let rank = |one: &Given| match &one.origin {
        Origin::File(_) if one.value.is_empty() => 0,
        Origin::File(key) | Origin::FileItem(key) if key.contains('.') => 2,
        _ => 1,
    };
    settings.dyn_sort_by_key(|one| guards::is_guard(&one.flag).then(|| rank(one)));
    Ok(settings)
}

/// Every value in `text` as it was written, with its key and sections as the flag. That includes unknown and
/// repeated keys, and later documents.
pub(super) fn written(text: &str) -> Vec<Given> {
    /// Longer keys resemble no setting, and would be copied for each of their values.
    const KEY_BYTES_MAX: usize = 128;
    fn collect(key: &str, node: &Node, written: &mut Vec<Given>) {
        let value = match node {
            _ if key.len() > KEY_BYTES_MAX => return,
            Node::Null => return,
            Node::Bool(on) => on.to_string(),
            Node::Text(text) => text.clone(),
            Node::Integer(number) => number.to_string(),
            Node::Float(number) => number.to_string(),
            Node::List(items) => return items.iter().for_each(|item| collect(key, item, written)),
            Node::Mapping(entries) if !entries.is_empty() => {
                // Overriding a merged value is deliberate.
                for (inner, node) in entries.iter().filter(|(inner, _)| inner != "<<") {
                    collect(format!("{key}.{}", inner.escape_debug()).trim_start_matches('.'), node, written);
                }
                return;
            }
            _ => "{}".to_owned(),
        };
        written.push(Given { flag: key.to_owned(), value, origin: Origin::File(key.to_owned()) });
    }
    let mut written = Vec::new();
    ::yaml::documents(text).map_while(Result::ok).for_each(|document| collect("", &document, &mut written));
    written
}

fn unknown(key: &str) -> Notice {
    Notice::Warning(format!("unknown key {} in the configuration file; it is ignored", key.escape_debug()))
}

fn nested_flags(path: &str) -> Option<&'static [(&'static str, &'static str)]> {
    NESTED.iter().find(|(known, _)| *known == path).map(|(_, flags)| *flags)
}

/// Adds the settings of a mapping: `path` leads there, in lower case and as it was written.
fn add_nested(
    settings: &mut Vec<Given>,
    path: (&str, &str),
    flags: &[(&str, &str)],
    value: &Node,
    notices: &mut Vec<Notice>,
) -> Result<(), ConfigError> {
    for (key, value) in &entries(path.0, value, notices)? {
        let name = key.trim().to_ascii_lowercase();
        let (deeper, written) = (format!("{}.{name}", path.0), format!("{}.{key}", path.1));
        if *value == Node::Null && name != guards::CLIENT_CA {
            continue;
        }
        if let Some(inner) = nested_flags(&deeper) {
            add_nested(settings, (&deeper, &written), inner, value, notices)?;
            continue;
        }
        match flags.iter().find(|(known, _)| *known == name) {
            // These fields are strings in Go, and unset if empty.
            Some(_) if path.0.ends_with("tlsinfo") && *value == Node::Text(String::new()) => {}
            Some((_, flag)) => add(settings, flag, written, value)?,
            None => notices.push(unknown(&written)),
        }
    }
    Ok(())
}

/// The entries of a mapping, each key once; an empty document is an empty mapping.
fn entries(what: &str, value: &Node, notices: &mut Vec<Notice>) -> Result<Vec<(String, Node)>, ConfigError> {
    let mut repeated = Vec::new();
    let mut entries = match value {
        Node::Null => Vec::new(),
        Node::Mapping(entries) => yaml::resolve(entries, &mut repeated),
        other => return Err(wrong_type(what, "a mapping", other)),
    };
    // Of keys that differ in case only, etcd takes the one that sorts last.
    let mut spellings = BTreeMap::new();
    for key in entries.iter().map(|(key, _)| key.clone()).collect::<VecSet<_>>() {
        repeated.extend(spellings.insert(key.to_ascii_lowercase(), key));
    }
    // But it merges sections.
    let mut sections: Vec<_> = entries.iter().collect();
    sections.dyn_sort_by_key(|(key, _)| key);
    let mut merged = BTreeMap::<_, Vec<_>>::new();
    for (key, value) in sections {
        if let Node::Mapping(inner) = value {
            merged.entry(key.to_ascii_lowercase()).or_default().extend_from_slice(inner);
        }
    }
    entries.retain(|(key, _)| spellings[&key.to_ascii_lowercase()] == *key);
    for (key, value) in &mut entries {
        if let (Some(inner), Node::Mapping(_) | Node::Null) =
            (merged.remove(&key.to_ascii_lowercase()), &value)
        {
            *value = Node::Mapping(inner);
        }
    }
    repeated.retain(|key| key != guards::EXCLUSIONS);
    for key in repeated {
        notices.push(Notice::Warning(format!(
            "key {key} is repeated in {what}; only one value is used, as in etcd"
        )));
    }
    Ok(entries)
}

/// Adds the setting in the command line's notation.
fn add(settings: &mut Vec<Given>, flag: &str, key: String, value: &Node) -> Result<(), ConfigError> {
    let text = match (KINDS[flag], value) {
        (_, Node::Null) => String::new(),
        (Kind::Switch, Node::Bool(on)) => on.to_string(),
        // YAML 1.1, which etcd reads, has these as booleans; YAML 1.2 as text.
        (Kind::Switch, Node::Text(word)) => match word.to_ascii_lowercase().as_str() {
            "yes" | "on" | "y" => "true".to_owned(),
            "no" | "off" | "n" => "false".to_owned(),
            _ => return Err(wrong_type(&key, "true or false", value)),
        },
        (Kind::Switch, _) => return Err(wrong_type(&key, "true or false", value)),
        // The flag's parser knows sizes with units, and the numbers of YAML 1.1.
        (Kind::Number, Node::Text(text)) => whole(value).unwrap_or_else(|| text.clone()),
        (Kind::Number, _) => whole(value).ok_or_else(|| wrong_type(&key, "an integer", value))?,
        (Kind::Duration, _) => match (whole(value), value) {
            (Some(nanoseconds), _) => format!("{nanoseconds}ns"),
            (None, Node::Text(text)) => text.clone(),
            _ => {
                return Err(wrong_type(
                    &key,
                    "a duration like 10m, or an integer number of nanoseconds",
                    value,
                ));
            }
        },
        // Unlike a list with an empty name, this is unset in etcd.
        (Kind::List, Node::List(items)) if items.is_empty() && guards::is_guard(flag) => return Ok(()),
        // A common name can have a comma.
        (Kind::List, Node::List(items)) if flag.ends_with("-allowed-cn") => {
            let item = |name: &str| Given {
                flag: flag.to_owned(),
                value: name.to_owned(),
                origin: Origin::FileItem(key.clone()),
            };
            settings.extend(words(&key, items)?.into_iter().map(item));
            return Ok(());
        }
        (Kind::List, Node::List(items)) => words(&key, items)?.join(","),
        (Kind::List | Kind::Text, Node::Text(text)) => text.clone(),
        (Kind::List, _) => return Err(wrong_type(&key, "a list of strings", value)),
        (Kind::Text, Node::Integer(number)) if flag == "auto-compaction-retention" => number.to_string(),
        (Kind::Text, _) => return Err(wrong_type(&key, "a quoted string", value)),
    };
    // In a file, though not on the command line, etcd takes these for "the default".
    let is_unset = matches!(
        (flag, text.as_str()),
        ("initial-cluster-state" | "log-outputs" | "host-whitelist", "") | ("self-signed-cert-validity", "0")
    );
    if !is_unset {
        settings.push(Given { flag: flag.to_owned(), value: text, origin: Origin::File(key) });
    }
    Ok(())
}

/// The value as a decimal integer, if YAML 1.1 takes it for a number without a fraction.
fn whole(value: &Node) -> Option<String> {
    match value {
        Node::Integer(number) => Some(number.to_string()),
        // Up to 2^53 a float without fraction is exact.
        Node::Float(float) => {
            (float.fract() == 0.0 && float.abs() <= 9_007_199_254_740_992.0).then(|| format!("{float:.0}"))
        }
        // Any other number in text was quoted; as a duration, `"5"` hardly means nanoseconds.
        Node::Text(text) if text.contains('_') || text.starts_with('0') => {
            text.replace('_', "").parse().ok().map(|Signed(number)| number.to_string())
        }
        _ => None,
    }
}

fn words<'a>(key: &str, items: &'a [Node]) -> Result<Vec<&'a str>, ConfigError> {
    let texts = items.iter().map(|item| match item {
        Node::Text(text) => Ok(text.as_str()),
        other => Err(wrong_type(key, "a list of strings", other)),
    });
    texts.collect()
}

fn wrong_type(what: &str, wanted: &str, got: &Node) -> ConfigError {
    let got = match got {
        Node::Null => "nothing",
        Node::Bool(_) => "a boolean",
        Node::Integer(_) | Node::Float(_) => "a number",
        Node::Text(_) => "text",
        Node::List(_) => "a list",
        Node::Mapping(_) => "a mapping",
        _ => "another type",
    };
    ConfigError::invalid(format!("configuration file: {what} must be {wanted}, not {got}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_become_flags() {
        for (text, want, warned, why) in [
            ("", "", 0, "an empty file"),
            ("name: a\ndata-dir: /d\nname: b", "data-dir=/d name=b", 1, "the last of a repeated key"),
            ("name: a\nNAME: b", "name=a", 1, "lower case wins, as in etcd"),
            ("name: a\nname:", "", 1, "even if it is empty"),
            (
                "socket-options: {reuse-port: true}\nsocket-options: {reuse-address: true}",
                "socket-reuse-address=true",
                1,
                "a repeated mapping replaces the first",
            ),
            (
                "client-transport-security: &tls {cert-file: /c, key-file: /k}\npeer-transport-security: {<<: *tls, key-file: /p}",
                "cert-file=/c key-file=/k peer-cert-file=/c peer-key-file=/p",
                0,
                "a merge key",
            ),
            ("<<: [{name: a}, {name: b}]", "name=a", 0, "the first merged mapping wins"),
            ("name: a\n---\nname: b", "name=a", 1, "only the first document"),
            ("---\nname: a\n---\n", "name=a", 0, "an empty second document"),
            ("name: !unsafe a", "name=a", 0, "tags are ignored"),
            ("1: x", "", 1, "a number is an unknown key"),
            ("name\u{a0}: a", "name=a", 0, "a no-break space is no part of a key"),
            ("quota-backend-bytes: 8_589_934_592", "quota-backend-bytes=8589934592", 0, "YAML 1.1"),
            ("election-timeout: 02000", "election-timeout=1024", 0, "octal in YAML 1.1"),
            ("quota-backend-bytes: 8GiB", "quota-backend-bytes=8GiB", 0, "a size"),
            ("corrupt-check-time: 5_000_000_000", "corrupt-check-time=5000000000ns", 0, "YAML 1.1"),
            ("scrub-interval: 7d", "scrub-interval=7d", 0, "a duration with a unit"),
            ("auto-compaction-retention: 5", "auto-compaction-retention=5", 0, "without quotes"),
            ("log-outputs: stderr", "log-outputs=stderr", 0, "a list as on the command line"),
            ("log-outputs: []\ninitial-cluster-state: ''", "", 0, "empty means the default"),
            ("discovery-fallback: proxy\nv2-deprecation: not-yet", "", 2, "obsolete"),
            ("name: a\ndata-dir: /d", "name=a data-dir=/d", 0, "texts"),
            ("NAME: a", "name=a", 0, "any case"),
            (r#"{"name":"a"}"#, "name=a", 0, "JSON"),
            ("name:", "", 0, "no value is the default"),
            ("name: yes", "name=yes", 0, "YAML 1.2 has no such boolean"),
            ("pre-vote: no", "pre-vote=false", 0, "but a switch takes it"),
            ("pre-vote: true", "pre-vote=true", 0, "boolean"),
            ("election-timeout: 2000.0", "election-timeout=2000", 0, "a float without fraction"),
            ("quota-backend-bytes: -1", "quota-backend-bytes=-1", 0, "negative"),
            (
                "watch-progress-notify-interval: 5000000000",
                "watch-progress-notify-interval=5000000000ns",
                0,
                "nanoseconds",
            ),
            ("log-outputs: [stderr, /a]", "log-outputs=stderr,/a", 0, "list"),
            ("no-such-key: 1\nname: a", "name=a", 1, "unknown keys are ignored"),
            ("version: true\nconfig-file: x", "", 2, "flags about the program mean nothing here"),
            ("client-transport-security: {cert-file: /c, bogus: 1}", "cert-file=/c", 1, "nested"),
            (
                "peer-transport-security: {auto-tls: true, allowed-cn: [a]}",
                "peer-auto-tls=true peer-cert-allowed-cn=a",
                0,
                "nested",
            ),
            ("peer-transport-security:", "", 0, "an empty nested mapping"),
            ("socket-options: {reuse-port: true}", "socket-reuse-port=true", 0, "etcd's name for it"),
            (
                "discovery-config: {token: t, client: {endpoints: [a, b], secure: {cert: /c}, auth: {username: u}, x: 1}}",
                "discovery-token=t discovery-endpoints=a,b discovery-cert=/c discovery-user=u",
                1,
                "deeper",
            ),
        ] {
            let mut notices = Vec::new();
            let settings = settings(text, &mut notices).expect(text);
            let got: Vec<String> = settings.iter().map(|one| format!("{}={}", one.flag, one.value)).collect();
            assert_eq!(got.join(" "), want, "{text}: {why}");
            assert_eq!(notices.len(), warned, "{text}: {why}: {notices:?}");
        }
    }

    #[test]
    fn types_are_demanded_as_etcd_demands_them() {
        for (text, want) in [
            ("[1, 2]", "must be a mapping, not a list"),
            ("name: x\n foo: [", "neither YAML nor JSON"),
            ("```yaml\nname: a\n```", "line 1 is a Markdown code fence"),
            ("name:\u{a0}a\ndata-dir: /d", "line 1 has a no-break space"),
            ("name:\u{a0}a", "line 1 has a no-break space"),
            ("socket-options:\n\treuse-port: true", "line 2 is indented with a tab"),
            ("name: 5", "name must be a quoted string, not a number"),
            ("election-timeout: 1.5", "an integer"),
            ("watch-progress-notify-interval: 0.5", "a duration like 10m"),
            ("pre-vote: \"false\"", "pre-vote must be true or false, not text"),
            ("pre-vote: 1", "pre-vote must be true or false, not a number"),
            ("log-outputs: [1]", "log-outputs must be a list of strings"),
            ("feature-gates: {InitialCorruptCheck: true}", "must be a quoted string, not a mapping"),
            ("peer-transport-security: 3", "peer-transport-security must be a mapping"),
        ] {
            let error = settings(text, &mut Vec::new()).expect_err(text);
            assert_eq!(error.exit_code(), 1, "{text}");
            assert!(error.to_string().contains(want), "{text}: {error}");
        }
    }
}
