//! The Helm charts keep the values of the last release. Helm rejects a value that the chart's schema lacks, and
//! ignores one that no template reads, so both are checked. What the templates render is checked by the
//! golden files in `charts/golden`.

#![allow(clippy::disallowed_methods, reason = "reads files of the repository")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::surface::listed;

const CHARTS: [&str; 2] = ["keelson", "keelson-operator"];

#[test]
fn the_schemas_accept_the_values_of_the_last_release() {
    let mut accepted = BTreeSet::new();
    for chart in CHARTS {
        let schema = std::fs::read(directory(chart).join("values.schema.json")).expect("a schema");
        let schema = serde_json::from_slice(&schema).expect("JSON");
        collect(&schema, &schema, chart, &mut accepted);
    }
    let mut gone = listed("chart-value");
    gone.retain(|line| !accepted.contains(*line));
    assert!(gone.is_empty(), "no longer accepted: {gone:?}");
}

#[test]
fn the_templates_name_the_values_of_the_last_release() {
    let mut gone = listed("chart-template");
    for chart in CHARTS {
        for file in std::fs::read_dir(directory(chart).join("templates")).expect("templates") {
            let template = std::fs::read_to_string(file.expect("an entry").path()).expect("a template");
            for rest in template.split('.').skip(1) {
                let name = rest.split(|letter: char| !letter.is_alphanumeric()).next();
                gone.retain(|path| path.split('.').next() != Some(chart) || path.rsplit('.').next() != name);
            }
        }
    }
    assert!(gone.is_empty(), "in no template: {gone:?}");
}

fn directory(chart: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../charts").join(chart)
}

/// Adds a line for each type or constant that a value at or below `path` accepts. `*` stands for any key or
/// index.
fn collect(root: &Value, schema: &Value, path: &str, lines: &mut BTreeSet<String>) {
    let schema = schema["$ref"].as_str().map_or(schema, |to| root.pointer(&to[1..]).expect("a definition"));
    let list = |keyword: &str| schema[keyword].as_array().into_iter().flatten();
    lines.extend(
        list("type").chain([&schema["type"]]).filter_map(Value::as_str).map(|it| format!("{path} {it}")),
    );
    lines.extend(list("enum").map(|it| format!("{path} {it}")));
    for choice in list("anyOf") {
        collect(root, choice, path, lines);
    }
    let named =
        schema["properties"].as_object().into_iter().flatten().map(|(name, inner)| (name.as_str(), inner));
    for (name, inner) in named.chain([("*", &schema["additionalProperties"]), ("*", &schema["items"])]) {
        if inner.is_object() {
            collect(root, inner, &format!("{path}.{name}"), lines);
        }
    }
}
