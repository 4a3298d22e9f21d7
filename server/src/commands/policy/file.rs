//! Reads a policy from YAML or JSON.
//!
//! The file has the fields of [`Policy`], but sizes may have units. It is deserialized directly from the text, so that errors name the
//! field and the line.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fmt, io};

use raft::policy::{Policy, RateLimit, Rule, Weights};
use serde::de::{self, DeserializeOwned, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use server::config::{parse_size, pasted_text_hint, read_text};

/// Largest file, MiB: room for the largest policy with indentation and comments.
const FILE_MIB_MAX: u64 = 4;

const NO_VALUE: &str = "no value; give one or remove the field";

/// Reads and validates the policy at `path`, or on stdin for `-`.
///
/// # Errors
/// The file's name and what is wrong with it.
#[expect(clippy::disallowed_methods, reason = "the policy file is no part of the store")]
pub(super) fn read(path: &Path) -> Result<Policy, String> {
    let (name, text) = if path == Path::new("-") {
        ("stdin".to_owned(), read_text(io::stdin(), FILE_MIB_MAX))
    } else {
        (path.display().to_string(), std::fs::File::open(path).and_then(|file| read_text(file, FILE_MIB_MAX)))
    };
    let text = text.map_err(|error| format!("cannot read {name}: {error}"))?;
    parse(&text).map_err(|reason| match pasted_text_hint(&text) {
        Some(hint) => format!("invalid policy in {name}: {reason} ({hint})"),
        None => format!("invalid policy in {name}: {reason}"),
    })
}

pub(super) fn parse(text: &str) -> Result<Policy, String> {
    let file: PolicyFile =
        document(text)?.ok_or("it is empty; to restore the default policy, run `keelson policy reset`")?;
    // A section without a value counts as omitted, as when all its entries are commented out.
    let written = document::<BTreeMap<String, Option<Filled>>>(text)?.unwrap_or_default();
    let is_section = |name: &str| ["rules", "weights", "rate_limits", "quotas"].contains(&name);
    if let Some((name, _)) = written.iter().find(|(name, value)| value.is_none() && !is_section(name)) {
        return Err(format!("{name}: {NO_VALUE}"));
    }
    let mut fields = serde_json::json!(file);
    fields.as_object_mut().expect("a struct").retain(|_, value| !value.is_null());
    let policy: Policy = serde_json::from_value(fields).expect("the same fields");
    policy.check()?;
    Ok(policy)
}

/// The only document of `text` that is not empty.
fn document<T: DeserializeOwned>(text: &str) -> Result<Option<T>, String> {
    // YAML parses nearly all JSON, and has the better errors, but rejects escaped surrogate pairs.
    if let Ok(document) = serde_json::from_str(text) {
        return Ok(document);
    }
    let mut found = None;
    for document in serde_norway::Deserializer::from_str(text) {
        if let Some(next) = Option::<T>::deserialize(document).map_err(|error| error.to_string())?
            && found.replace(next).is_some()
        {
            return Err("it has several YAML documents; merge them into one".to_owned());
        }
    }
    Ok(found)
}

/// [`Policy`] as it is written.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a mapping with fields such as `rules` and `quotas`")]
struct PolicyFile {
    rules: Option<Vec<Rule>>,
    weights: Option<Weights>,
    rate_limits: Option<Vec<RateLimit>>,
    quotas: Option<Vec<QuotaEntry>>,
    write_window_bytes: Option<Size>,
    queue_bytes: Option<Size>,
    reserve_percent: Option<u32>,
}

/// [`raft::policy::Quota`] as it is written.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a mapping with `prefix` and limits such as `hard_bytes`")]
struct QuotaEntry {
    prefix: String,
    soft_bytes: Option<Size>,
    hard_bytes: Option<Size>,
    soft_keys: Option<u64>,
    hard_keys: Option<u64>,
}

/// Bytes, written as a number or with a unit.
#[derive(Serialize)]
struct Size(u64);

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Size, D::Error> {
        deserializer.deserialize_any(SizeVisitor)
    }
}

struct SizeVisitor;

impl Visitor<'_> for SizeVisitor {
    type Value = Size;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a number of bytes, or a size like 10GiB")
    }

    fn visit_u64<E>(self, bytes: u64) -> Result<Size, E> {
        Ok(Size(bytes))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Size, E> {
        parse_size(text).map(Size).map_err(|error| E::custom(format_args!("{text:?}: {error}")))
    }
}

/// Any value without a null in it. A blank `prefix:` would otherwise mean all keys, and a blank `hard_bytes:` no limit.
struct Filled;

impl<'de> Deserialize<'de> for Filled {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Filled, D::Error> {
        deserializer.deserialize_any(Filled)
    }
}

impl<'de> Visitor<'de> for Filled {
    type Value = Filled;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("text, an integer, a list or a mapping")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Filled, E> {
        Err(E::custom(NO_VALUE))
    }

    fn visit_u64<E>(self, _: u64) -> Result<Filled, E> {
        Ok(Filled)
    }

    fn visit_str<E>(self, _: &str) -> Result<Filled, E> {
        Ok(Filled)
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut items: A) -> Result<Filled, A::Error> {
        while items.next_element::<Filled>()?.is_some() {}
        Ok(Filled)
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut entries: A) -> Result<Filled, A::Error> {
        while entries.next_entry::<String, Filled>()?.is_some() {}
        Ok(Filled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_is_read_however_it_is_written() {
        let want: Policy =
            serde_json::from_str(r#"{"quotas":[{"prefix":"/😀","hard_bytes":1024}]}"#).unwrap();
        for (text, why) in [
            ("quotas:\n- prefix: /😀\n  hard_bytes: 1KiB\n", "a unit"),
            (
                "---\r\nquotas: [{prefix: /😀, hard_bytes: 1024}]\r\n---\r\n",
                "CRLF, and an empty second document",
            ),
            (
                "rate_limits:\n# - {user: a}\nquotas: [{prefix: /😀, hard_bytes: 1 Ki}]",
                "a list that is commented out",
            ),
            ("{\n\t\"quotas\": [{\"prefix\": \"/\\ud83d\\ude00\", \"hard_bytes\": \"1Ki\"}]\n}", "JSON"),
        ] {
            assert_eq!(parse(text).as_ref(), Ok(&want), "{why}");
        }
    }

    #[test]
    fn errors_name_the_field_and_the_line() {
        for (text, parts) in [
            ("", &["keelson policy reset"][..]),
            ("# nothing\n---\n", &["keelson policy reset"]),
            ("- a", &["expected a mapping"]),
            ("quotas: []\n---\nrules: []", &["several YAML documents"]),
            ("quotas: []\nquotas: []", &["duplicate field `quotas`"]),
            ("quotas:\n- prefix: a\n  hard_byte: 1", &["quotas[0]", "`hard_byte`", "line 3"]),
            ("quotas:\n- prefix: a\n  hard_bytes: 1,5GiB", &["quotas[0].hard_bytes", "1,5GiB", "line 3"]),
            ("quotas:\n- prefix: a\n  hard_bytes: -1", &["quotas[0].hard_bytes", "line 3"]),
            ("quotas:\n- prefix:\n  hard_keys: 1", &["quotas[0].prefix", "no value", "line 2"]),
            ("quotas:\n- prefix: a\n  hard_keys:", &["quotas[0].hard_keys", "no value", "line 3"]),
            ("{\"rules\": [\n{\"class\": \"first\"}]}", &["rules[0].class", "`system`", "line 2"]),
            ("weights: {lists: 0}", &["the weight of class lists is 0"]),
        ] {
            let error = parse(text).expect_err(text);
            assert!(parts.iter().all(|part| error.contains(part)), "{text}: {error}");
        }
    }
}
