//! Reads the policy files that operators edit: YAML or JSON, in which sizes and durations may have units.
//! [`text`] prints them.
//!
//! Each policy has a struct that describes its file. That is deserialized directly from the text, so that
//! errors name the field and the line.

pub(super) mod text;
mod units;

use std::collections::BTreeMap;
use std::path::Path;
use std::{fmt, io};

use serde::de::{self, DeserializeOwned, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use yaml::{pasted_text_hint, read_text};

use super::Failure;
pub(super) use units::{Seconds, Size};

/// Maximum size of a policy file, in MiB. It leaves room for the largest policy with indentation and
/// comments.
const FILE_MIB_MAX: u64 = 4;

const NO_VALUE: &str = "no value; give one or remove the field";

/// Reads the file at `path`, or stdin for `-`, and parses it.
///
/// # Errors
/// If the file cannot be read or parsed. The message names the file and the cause.
#[expect(clippy::disallowed_methods, reason = "the policy file is no part of the store")]
pub(super) fn read<T>(path: &Path, parse: impl FnOnce(&str) -> Result<T, String>) -> Result<T, Failure> {
    let (name, text) = if path == Path::new("-") {
        ("stdin".to_owned(), read_text(io::stdin(), FILE_MIB_MAX))
    } else {
        (path.display().to_string(), std::fs::File::open(path).and_then(|file| read_text(file, FILE_MIB_MAX)))
    };
    let failed = |reason: String| Failure::failed(&text::escaped(&reason));
    let text = text.map_err(|error| failed(format!("cannot read {name}: {error}")))?;
    parse(&text).map_err(|reason| match pasted_text_hint(&text) {
        Some(hint) => failed(format!("invalid policy in {name}: {reason} ({hint})")),
        None => failed(format!("invalid policy in {name}: {reason}")),
    })
}

/// Parses `text` as a `File`, and returns the fields that it sets as JSON. A field listed in `sections` may
/// be blank, as when all its entries are commented out, and then counts as omitted. `reset` is the command
/// that restores the default policy, for the error message.
pub(super) fn fields<File: Serialize + DeserializeOwned>(
    text: &str,
    sections: &[&str],
    reset: &str,
) -> Result<Map<String, Value>, String> {
    let file: File = document(text)?
        .ok_or_else(|| format!("it is empty; to restore the default policy, run `{reset}`"))?;
    let written = document::<BTreeMap<String, Option<Filled>>>(text)?.unwrap_or_default();
    let is_blank =
        |(name, value): &(&String, &Option<Filled>)| value.is_none() && !sections.contains(&name.as_str());
    if let Some((name, _)) = written.iter().find(is_blank) {
        return Err(format!("{name}: {NO_VALUE}"));
    }
    Ok(given(&file))
}

/// The fields of a struct that are not `None`.
pub(super) fn given(fields: &impl Serialize) -> Map<String, Value> {
    let Value::Object(mut fields) = serde_json::json!(fields) else { unreachable!("a struct") };
    fields.retain(|_, value| !value.is_null());
    fields
}

/// Serializes a policy to the JSON that is sent to the server.
pub(super) fn to_json(policy: &impl Serialize) -> String {
    serde_json::to_string(policy).expect("plain data")
}

/// Parses a policy from the JSON that the server sent.
pub(super) fn from_json<T: DeserializeOwned>(json: &str) -> Result<T, Failure> {
    serde_json::from_str(json).map_err(|error| {
        Failure::failed(&format!(
            "cannot decode the server's policy ({error}); use the server's release of keelson"
        ))
    })
}

/// Parses the single non-empty YAML document in `text`, if there is one.
fn document<T: DeserializeOwned>(text: &str) -> Result<Option<T>, String> {
    // YAML parses nearly all JSON, and has the better errors, but rejects escaped surrogate pairs.
    if let Ok(document) = serde_json::from_str(text) {
        return Ok(document);
    }
    yaml::only_document(text)
}

/// Deserializes from any value that contains no null. A blank `prefix:` would otherwise mean all keys, and a
/// blank `hard_bytes:` no limit.
struct Filled;

impl<'de> Deserialize<'de> for Filled {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Filled, D::Error> {
        deserializer.deserialize_any(Filled)
    }
}

impl<'de> Visitor<'de> for Filled {
    type Value = Filled;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("text, an integer, a boolean, a list or a mapping")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Filled, E> {
        Err(E::custom(NO_VALUE))
    }

    fn visit_bool<E>(self, _: bool) -> Result<Filled, E> {
        Ok(Filled)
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
