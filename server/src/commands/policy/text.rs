//! Prints a policy as YAML that `file` reads back: one line for each rule, rate limit and quota, and sizes with units.
//!
//! Prefixes and user names are always quoted, with invisible characters escaped. YAML libraries print some of those as they are.

use raft::policy::Policy;
use serde::Serialize;
use serde_norway::Value;

/// A top-level field of a policy, with its values printed.
pub(super) enum Field {
    One(String),
    List(Vec<String>),
}

/// The whole policy.
pub(super) fn yaml(policy: &Policy) -> String {
    let print = |(name, field)| match field {
        Field::One(value) => format!("{name}: {value}\n"),
        // Without `[]`, so that entries can be added below. For `rules` that would mean the default.
        Field::List(entries) if entries.is_empty() && name == "rules" => "rules: []\n".to_owned(),
        Field::List(entries) => {
            entries.iter().fold(format!("{name}:\n"), |text, entry| text + "- " + entry + "\n")
        }
    };
    fields(policy).into_iter().map(print).collect()
}

/// The fields of the policy, by name.
pub(super) fn fields(policy: &Policy) -> Vec<(String, Field)> {
    let Value::Mapping(fields) = tree(policy) else { unreachable!("a policy is a struct") };
    let field = |(name, value): (&Value, &Value)| {
        let name = name.as_str().expect("a field name");
        let field = match value {
            Value::Sequence(entries) => Field::List(entries.iter().map(|entry| flow(name, entry)).collect()),
            value => Field::One(flow(name, value)),
        };
        (name.to_owned(), field)
    };
    fields.iter().map(field).collect()
}

/// A part of a policy, on one line.
pub(super) fn inline(part: &impl Serialize) -> String {
    flow("", &tree(part))
}

/// A double-quoted YAML string.
pub(super) fn quoted(text: &str) -> String {
    format!("\"{}\"", escaped(&text.replace('\\', "\\\\").replace('"', "\\\"")))
}

/// `text` with control characters and other invisible ones as YAML escapes.
pub(super) fn escaped(text: &str) -> String {
    let escape = |letter: char| match u32::from(letter) {
        0x20..=0x7e => letter.to_string(),
        _ if letter.escape_debug().len() == 1 => letter.to_string(),
        code @ ..=0xffff => format!("\\u{code:04x}"),
        code => format!("\\U{code:08x}"),
    };
    text.chars().map(escape).collect()
}

/// A size in the largest binary unit that states it exactly.
fn size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let unit = units.into_iter().find(|(shift, _)| bytes != 0 && bytes.trailing_zeros() >= *shift);
    unit.map_or(bytes.to_string(), |(shift, unit)| format!("{}{unit}", bytes >> shift))
}

fn tree(part: &impl Serialize) -> Value {
    serde_norway::to_value(part).expect("plain data")
}

/// The value of the field `name` in YAML's flow style.
fn flow(name: &str, value: &Value) -> String {
    match value {
        Value::String(word) if matches!(name, "class" | "methods") => word.clone(),
        Value::String(text) => quoted(text),
        Value::Number(number) => {
            number.as_u64().filter(|_| name.ends_with("_bytes")).map_or(number.to_string(), size)
        }
        Value::Sequence(items) => {
            format!("[{}]", items.iter().map(|item| flow(name, item)).collect::<Vec<_>>().join(", "))
        }
        Value::Mapping(fields) => {
            let field = |(name, value): (&Value, &Value)| {
                let name = name.as_str().expect("a field name");
                format!("{name}: {}", flow(name, value))
            };
            format!("{{{}}}", fields.iter().map(field).collect::<Vec<_>>().join(", "))
        }
        other => unreachable!("a policy has no {other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::file::parse;
    use super::*;

    #[test]
    fn a_printed_policy_is_read_back_unchanged() {
        let odd = "a\"\\ #,]}\n\t\0\u{1b}[2J\u{7f}\u{85}\u{a0}\u{202e}\u{2028}\u{feff}\u{e0001}é😀";
        let full = json!({
            "rules": [{"class": "bulk", "methods": ["get"], "prefixes": [odd, ""], "users": ["null", "1"]}],
            "weights": {"lists": 7},
            "rate_limits": [{"user": odd, "prefix": "~", "requests_per_second": 1, "burst": 2}],
            "quotas": [{"prefix": odd, "soft_bytes": 0, "hard_bytes": u64::MAX, "soft_keys": 1024, "hard_keys": 2048}],
            "write_window_bytes": 65_537, "queue_bytes": 1 << 30, "reserve_percent": 0,
        });
        for fields in [json!({}), json!({"rules": []}), full] {
            let policy: Policy = serde_json::from_value(fields).unwrap();
            let text = yaml(&policy);
            assert!(text.chars().all(|letter| matches!(letter, ' '..='~' | '\n' | 'é' | '😀')), "{text:?}");
            assert_eq!(parse(&text), Ok(policy), "{text}");
        }
    }
}
