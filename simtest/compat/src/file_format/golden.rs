//! Compares the tagged unions of the pages with `raft/tests/golden/`, whose lines are `TYPE HEX JSON`.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::decode::{Value, decode};
use super::pages::Pages;

/// The lines of all format versions.
pub(super) fn load() -> String {
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../raft/tests/golden")).unwrap();
    let paths =
        files.map(|file| file.unwrap().path()).filter(|path| path.extension() == Some("txt".as_ref()));
    paths.map(|path| std::fs::read_to_string(path).unwrap()).collect()
}

/// Every line must decode to the name and the values of its JSON, and every tag of the pages must have a
/// line.
pub(super) fn check(pages: &Pages, golden: &str) {
    for (kind, union) in [("Note", "Note"), ("AuthChange", "Auth change"), ("Access", "Access")] {
        let mut tags = BTreeSet::new();
        for line in golden.lines().filter_map(|line| line.strip_prefix(kind)?.strip_prefix(' ')) {
            let (hex, json) = line.split_once(' ').unwrap();
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
            let bytes: Bytes = (0..hex.len()).step_by(2).map(byte).collect();
            let value = decode(pages, union, &bytes);
            assert_eq!(json.split('"').nth(1), Some(value.name()), "{union} with tag {}", bytes[0]);
            assert_eq!(scalars(&value), json_scalars(json), "{line}");
            tags.insert(bytes[0]);
        }
        let documented = pages.unions[union].iter().map(|variant| variant.tag);
        assert_eq!(documented.collect::<Vec<_>>(), Vec::from_iter(tags), "tags of {union}");
    }
}

/// The values in order, spelled as in JSON. Lengths are framing, which the JSON does not have.
fn scalars(value: &Value) -> Vec<String> {
    match value {
        Value::Integer(number) => vec![number.to_string()],
        Value::Bytes(bytes) => vec![format!("\"{}\"", bytes.escape_ascii())],
        Value::Json(text) => json_scalars(text),
        Value::List(items) => items.iter().flat_map(scalars).collect(),
        Value::Absent => vec!["null".to_owned()],
        Value::Fields(name, fields) if fields.is_empty() => vec![format!("\"{name}\"")],
        Value::Fields(_, fields) => fields
            .iter()
            .filter(|(name, _)| !name.ends_with("_len"))
            .flat_map(|(_, value)| scalars(value))
            .collect(),
    }
}

/// The values in the order of the text, which `serde_json::Value` does not keep. No golden string has a
/// bracket or a comma.
fn json_scalars(json: &str) -> Vec<String> {
    let words = json.split(['{', '}', '[', ']', ',']);
    let values = words.map(|word| word.split_once("\":").map_or(word, |(_, value)| value));
    // A Boolean is the byte 0 or 1.
    let spelled = values.map(|value| match value {
        "false" => "0",
        "true" => "1",
        other => other,
    });
    spelled.filter(|value| !value.is_empty()).map(str::to_owned).collect()
}
