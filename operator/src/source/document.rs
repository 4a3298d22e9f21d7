//! Parses manifest files into untyped documents, as `kubectl` does. It accepts UTF-8 or UTF-16, and
//! concatenated JSON values or YAML 1.1 with its merge keys, booleans (`yes`, `off`) and numbers (`0644`,
//! `1_000`). It knows nothing of Kubernetes kinds.

use std::io::{self, Read};

use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::{Path, Segment};

/// Maximum size of a manifest file. The dump of a cluster with 150,000 pods is about 2 GB.
const FILE_MIB_MAX: u64 = 8 << 10;

/// Reads all of `source` as text, without its byte order mark.
///
/// # Errors
/// If it cannot be read, is too large, or is neither UTF-8 nor UTF-16.
pub(crate) fn read_text(source: impl Read) -> io::Result<String> {
    yaml::read_text(source, FILE_MIB_MAX)
}

/// Parses `text` into its documents.
///
/// # Errors
/// The number of the first document that cannot be parsed, from 1, and why.
pub(super) fn parse(text: &str) -> Result<Vec<Value>, (usize, String)> {
    // Dumps of large clusters are JSON, which the JSON parser reads much faster.
    if let Ok(values) = serde_json::Deserializer::from_str(text).into_iter().collect() {
        return Ok(values);
    }
    let documents = yaml::documents(text).zip(1..).map(|(document, number)| {
        let mut value = document.map_err(|error| match yaml::pasted_text_hint(text) {
            Some(hint) => (number, format!("{error} ({hint})")),
            None => (number, error),
        })?;
        apply_merges(&mut value);
        Ok(value)
    });
    documents.collect()
}

/// Deserializes a document as `T`.
///
/// The parser implements YAML 1.2, where `yes` and `0644` are strings. If `T` expects a boolean or a number
/// instead, they are interpreted as in YAML 1.1.
///
/// # Errors
/// The field that is wrong, and why.
pub(super) fn typed<T: DeserializeOwned>(mut object: Value) -> Result<T, String> {
    let mut converted: Option<(String, String)> = None;
    // Each iteration converts one string, so the loop terminates.
    loop {
        let error = match serde_path_to_error::deserialize(&object) {
            Ok(typed) => return Ok(typed),
            Err(error) => error,
        };
        let path = error.path().to_string();
        if let Some((_, as_written)) = converted.take().filter(|(converted, _)| *converted == path) {
            return Err(as_written);
        }
        let Some(field) = field_at(&mut object, error.path()) else { return Err(error.to_string()) };
        *field = field.as_str().and_then(yaml_1_1_scalar).ok_or_else(|| error.to_string())?;
        converted = Some((path, error.to_string()));
    }
}

fn field_at<'a>(object: &'a mut Value, path: &Path) -> Option<&'a mut Value> {
    path.iter().try_fold(object, |value, segment| match segment {
        Segment::Seq { index } => value.get_mut(*index),
        Segment::Map { key } | Segment::Enum { variant: key } => value.get_mut(key.as_str()),
        Segment::Unknown => None,
    })
}

/// Parses `text` as a boolean or number that only YAML 1.1 recognizes, such as `yes` or `0644`.
fn yaml_1_1_scalar(text: &str) -> Option<Value> {
    match text.to_ascii_lowercase().as_str() {
        "y" | "yes" | "on" => return Some(true.into()),
        "n" | "no" | "off" => return Some(false.into()),
        _ => {}
    }
    let digits = text.replace('_', "");
    let number = match digits.strip_prefix('0') {
        Some(octal) if !octal.is_empty() => i64::from_str_radix(octal, 8),
        _ if digits != text => digits.parse(),
        _ => return None,
    };
    number.ok().map(Value::from)
}

/// Replaces each `<<` with the entries of the mappings that it names; keys that are written out win.
fn apply_merges(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(apply_merges),
        Value::Object(entries) => {
            entries.values_mut().for_each(apply_merges);
            let sources = match entries.remove("<<") {
                Some(Value::Array(sources)) => sources,
                source => Vec::from_iter(source),
            };
            for source in sources {
                if let Value::Object(merged) = source {
                    for (key, value) in merged {
                        entries.entry(key).or_insert(value);
                    }
                }
            }
        }
        _ => {}
    }
}
