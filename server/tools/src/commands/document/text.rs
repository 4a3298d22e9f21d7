//! Prints a policy as YAML that can be read back: one line for each entry of a list, and sizes and periods
//! with units.
//!
//! Prefixes and user names are always quoted, with invisible characters escaped. YAML libraries print some of
//! those as they are.

use serde::Serialize;
use sorted::VecSet;
use yaml::Node;

/// The formatted value of a policy's top-level field: a single value or a list.
enum Field {
    One(String),
    List(Vec<String>),
}

/// Formats a whole policy as YAML.
pub(crate) fn yaml(policy: &impl Serialize) -> String {
    let print = |(name, field)| match field {
        Field::One(value) => format!("{name}: {value}\n"),
        // Without `[]`, so that entries can be added below. For these two that would mean the default.
        Field::List(entries) if entries.is_empty() && (name == "rules" || name == "boundaries") => {
            format!("{name}: []\n")
        }
        Field::List(entries) => {
            entries.iter().fold(format!("{name}:\n"), |text, entry| text + "- " + entry + "\n")
        }
    };
    fields(policy).into_iter().map(print).collect()
}

/// Diffs two policies: the removed settings, marked with `-`, then the added settings, marked with `+`.
pub(crate) fn changes<P: Serialize>(old: &P, new: &P) -> Vec<String> {
    let (old, new) = (lines(old), lines(new));
    let mut changes = Vec::new();
    for (sign, own, other) in [('-', &old, &new), ('+', &new, &old)] {
        let other: VecSet<&String> = other.iter().collect();
        changes.extend(own.iter().filter(|line| !other.contains(line)).map(|line| format!("{sign} {line}")));
    }
    changes
}

/// Formats the output of a command that sets a policy: the `changes`, then a line that says whether they were
/// applied.
pub(crate) fn outcome(changes: &[String], dry_run: bool) -> String {
    let outcome = match (changes.is_empty(), dry_run) {
        (true, _) => "No changes.",
        (false, true) => "Dry run: the policy was not changed.",
        (false, false) => "The policy was changed.",
    };
    changes.iter().map(String::as_str).chain([outcome]).flat_map(|line| [line, "\n"]).collect()
}

/// Formats a policy as one line per setting. Rules are numbered, since their order matters.
fn lines(policy: &impl Serialize) -> Vec<String> {
    let lines = |(name, field): (String, Field)| match field {
        Field::One(value) => vec![format!("{name}: {value}")],
        Field::List(rules) if name == "rules" => {
            rules.iter().zip(1..).map(|(rule, number)| format!("rule {number}: {rule}")).collect()
        }
        Field::List(entries) => entries.iter().map(|entry| format!("{name}: {entry}")).collect(),
    };
    fields(policy).into_iter().flat_map(lines).collect()
}

/// The fields of the policy, by name.
fn fields(policy: &impl Serialize) -> Vec<(String, Field)> {
    let Node::Mapping(fields) = tree(policy) else { unreachable!("a policy is a struct") };
    let field = |(name, value): &(String, Node)| {
        let field = match value {
            Node::List(entries) => Field::List(entries.iter().map(|entry| flow(name, entry)).collect()),
            value => Field::One(flow(name, value)),
        };
        (name.to_owned(), field)
    };
    fields.iter().map(field).collect()
}

/// Formats a part of a policy on one line, in YAML's flow style.
pub(crate) fn inline(part: &impl Serialize) -> String {
    flow("", &tree(part))
}

/// A double-quoted YAML string.
pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", escaped(&text.replace('\\', "\\\\").replace('"', "\\\"")))
}

/// Replaces control characters and other invisible characters in `text` with YAML escapes.
pub(crate) fn escaped(text: &str) -> String {
    let escape = |letter: char| match u32::from(letter) {
        0x20..=0x7e => letter.to_string(),
        _ if letter.escape_debug().len() == 1 => letter.to_string(),
        code @ ..=0xffff => format!("\\u{code:04x}"),
        code => format!("\\U{code:08x}"),
    };
    text.chars().map(escape).collect()
}

/// Formats a size in the largest binary unit that divides it exactly.
fn size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let unit = units.into_iter().find(|(shift, _)| bytes != 0 && bytes.trailing_zeros() >= *shift);
    unit.map_or(bytes.to_string(), |(shift, unit)| format!("{}{unit}", bytes >> shift))
}

/// Formats a duration in the largest unit that divides it exactly.
fn period(seconds: u64) -> String {
    let unit =
        [(3600, "h"), (60, "m")].into_iter().find(|(each, _)| seconds != 0 && seconds.is_multiple_of(*each));
    unit.map_or(format!("{seconds}s"), |(each, unit)| format!("{}{unit}", seconds / each))
}

/// Converts `part` to a YAML tree, which unlike `serde_json::Value` keeps the order of the fields.
fn tree(part: &impl Serialize) -> Node {
    serde_json::from_str(&super::to_json(part)).expect("JSON")
}

/// The value of the field `name` in YAML's flow style.
fn flow(name: &str, value: &Node) -> String {
    match value {
        Node::Text(word) if matches!(name, "class" | "methods") => word.clone(),
        Node::Text(text) => quoted(text),
        Node::Bool(is_on) => is_on.to_string(),
        Node::Integer(number) => match u64::try_from(*number).ok() {
            Some(bytes) if name.ends_with("_bytes") => size(bytes),
            Some(seconds) if name.ends_with("_seconds") => period(seconds),
            _ => number.to_string(),
        },
        Node::List(items) => {
            format!("[{}]", items.iter().map(|item| flow(name, item)).collect::<Vec<_>>().join(", "))
        }
        Node::Mapping(fields) => {
            let field = |(name, value): &(String, Node)| format!("{name}: {}", flow(name, value));
            format!("{{{}}}", fields.iter().map(field).collect::<Vec<_>>().join(", "))
        }
        other => unreachable!("a policy has no {other:?}"),
    }
}
