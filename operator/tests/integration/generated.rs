//! Files generated from the types: the CRDs in the Helm chart, and the lists of fields and flags in docs/.
//! After changing the types, regenerate them with
//! `UPDATE_GOLDENFILES=1 cargo test --test integration generated`.

use std::fmt::Write as _;
use std::path::Path;

use jiff::Timestamp;
use operator::api::{
    NodeDrain, NodeDrainStatus, NodeMigration, NodeMigrationStatus, NodePolicy, NodePolicyStatus, definitions,
};
use operator::cluster::{Cluster, Node};
use operator::steer::{Change, Limits, steer};
use serde_json::{Value, json};

fn compare(path: &str, made: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, made).expect("it can be written");
    }
    let there = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(there == made, "{} is not what the types say: see the head of this test", path.display());
}

#[test]
fn the_chart_has_the_definitions() {
    for definition in definitions() {
        let name = &definition.spec.names.plural;
        let text = yaml::to_string(&definition).expect("plain data");
        compare(&format!("charts/keelson-operator/crds/{name}.yaml"), &text);
    }
}

/// The fields that `schema` requires and `value` lacks.
fn missing(schema: &Value, value: &Value) -> Vec<String> {
    let wanted = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let mut missing: Vec<String> = wanted.filter(|name| value[*name].is_null()).map(str::to_owned).collect();
    for (name, inner) in value.as_object().into_iter().flatten() {
        missing.extend(self::missing(&schema["properties"][name], inner));
    }
    for inner in value.as_array().into_iter().flatten() {
        missing.extend(self::missing(&schema["items"], inner));
    }
    missing
}

#[test]
fn what_is_written_with_the_least_in_it_is_admitted() {
    let drain = json!({"node": "n", "causes": [{"kind": "Manual"}]});
    let drain = NodeDrain {
        status: Some(NodeDrainStatus::default()),
        ..NodeDrain::new("d", serde_json::from_value(drain).expect("a spec"))
    };
    let migration = NodeMigration {
        status: Some(NodeMigrationStatus::default()),
        ..NodeMigration::new("m", serde_json::from_value(json!({"desired": []})).expect("a spec"))
    };
    let policy = NodePolicy {
        status: Some(NodePolicyStatus::default()),
        ..NodePolicy::new("p", serde_json::from_value(json!({})).expect("a spec"))
    };
    let written =
        [serde_json::to_value(policy), serde_json::to_value(migration), serde_json::to_value(drain)];
    for (definition, written) in definitions().iter().zip(written) {
        let written = written.expect("plain data");
        let definition = serde_json::to_value(definition).expect("plain data");
        let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        assert_eq!(missing(schema, &written), Vec::<String>::new(), "{written}");
    }
}

/// A drain that the API server refused would never begin.
#[test]
fn what_is_written_with_the_most_in_it_is_admitted() {
    let values: Vec<String> = (0..100).map(|number| format!("m7i-flex.{number}xlarge")).collect();
    let desired = json!([{"trait": "label:type", "operator": "In", "values": values}]);
    let migration = |number| {
        let spec = serde_json::from_value(json!({"desired": desired})).expect("a spec");
        NodeMigration::new(&format!("m{number}"), spec)
    };
    let node = Node { name: "n".to_owned(), schedulable: true, ..Node::default() };
    let cluster =
        Cluster { nodes: vec![node], migrations: (0..20).map(migration).collect(), ..Cluster::default() };
    let limits = Limits { max_unavailable: "100%".parse().expect("a share"), may_force: false, errors: 1 };
    let changes = steer(&cluster, limits, Timestamp::UNIX_EPOCH).changes;
    let causes = changes.iter().find_map(|change| match change {
        Change::Admit(admission) => Some(&admission.causes),
        _ => None,
    });
    let causes = serde_json::to_value(causes.expect("the node goes")).expect("plain data");
    let drain = serde_json::to_value(&definitions()[2]).expect("plain data");
    let schema = &drain["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]
        ["causes"];
    let most = |schema: &Value, field: &str| schema[field].as_u64().expect(field) as usize;
    let causes = causes.as_array().expect("a list");
    assert!(causes.len() <= most(schema, "maxItems"), "{} causes", causes.len());
    for cause in causes {
        let reason = cause["reason"].as_str().expect("a text").chars().count();
        assert!(reason <= most(&schema["items"]["properties"]["reason"], "maxLength"), "{reason} characters");
    }
}

/// A short description of the values that a field accepts.
fn takes(schema: &Value) -> String {
    if let Some(values) = schema["enum"].as_array() {
        let values: Vec<&str> = values.iter().filter_map(Value::as_str).collect();
        return values.join(", ");
    }
    if schema["x-kubernetes-int-or-string"] == true {
        return "a number or `10%`".to_owned();
    }
    match (schema["type"].as_str(), schema["format"].as_str(), schema["pattern"].as_str()) {
        (Some("string"), Some("date-time"), _) => "a time".to_owned(),
        (Some("string"), _, Some(pattern)) if pattern.contains("[dhms]") => "like `1d12h`".to_owned(),
        (Some("string"), ..) => "text".to_owned(),
        (Some("boolean"), ..) => "true, false".to_owned(),
        (Some("integer"), ..) => match (schema["minimum"].as_f64(), schema["maximum"].as_f64()) {
            (Some(from), Some(to)) => format!("{from} to {to}"),
            (Some(from), None) => format!("{from} or more"),
            _ => "a number".to_owned(),
        },
        (Some("array"), ..) => match takes(&schema["items"]) {
            each if each.is_empty() => "a list".to_owned(),
            each => format!("a list: {each}"),
        },
        _ if !schema["additionalProperties"].is_null() => "keys and values".to_owned(),
        _ => String::new(),
    }
}

fn rows(table: &mut String, place: &str, schema: &Value) {
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let place = if place.is_empty() { name.clone() } else { format!("{place}.{name}") };
        let default = match &field["default"] {
            Value::Null | Value::Object(_) => String::new(),
            Value::String(text) if text.is_empty() => String::new(),
            default => format!("`{}`", default.to_string().replace('"', "")),
        };
        let text = field["description"].as_str().unwrap_or_default();
        let mut text = text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|");
        let mut nested = String::new();
        rows(&mut nested, &place, field);
        rows(&mut nested, &format!("{place}[]"), &field["items"]);
        if !nested.is_empty() && table.contains(&nested) {
            text += " Its fields are listed above.";
            nested.clear();
        }
        writeln!(table, "| `{place}` | {} | {default} | {text} |", takes(field)).expect("a string takes it");
        table.push_str(&nested);
    }
}

#[test]
fn docs_list_all_fields() {
    let mut text = "# Fields of keelson-operator's kinds\n\n\
                    Generated from the CRDs, which `kubectl explain nodepolicy.spec.budget` also shows. For concepts and examples, see\n\
                    [guide.md](guide.md).\n"
        .to_owned();
    for definition in definitions() {
        let definition = serde_json::to_value(&definition).expect("plain data");
        let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let (kind, about) = (&definition["spec"]["names"]["kind"], &schema["description"]);
        let [kind, about] = [kind, about].map(|text| text.as_str().expect("a text"));
        write!(
            text,
            "\n## {kind}\n\n{about}\n\n| `spec` | type | default | description |\n| --- | --- | --- | --- |\n"
        )
        .expect("a string takes it");
        rows(&mut text, "", &schema["properties"]["spec"]);
    }
    compare("docs/node-operator/fields.md", &text);
}

#[test]
fn docs_list_all_flags() {
    let help = |subcommand: Option<&str>| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_keelson-operator"));
        let output = command.args(subcommand).arg("--help").env_clear().output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        format!("```text\n{}```\n", String::from_utf8(output.stdout).expect("UTF-8"))
    };
    let overview = help(None);
    let mut text = format!(
        "# Flags of keelson-operator\n\nGenerated from `--help`. See also the [guide](guide.md).\n\n{overview}"
    );
    let (_, commands) = overview.split_once("Commands:\n").expect("a list of subcommands");
    for name in
        commands.lines().map_while(|line| line.split_whitespace().next()).filter(|name| *name != "help")
    {
        write!(text, "\n## {name}\n\n{}", help(Some(name))).expect("a string takes it");
    }
    compare("docs/node-operator/flags.md", &text);
}
