//! Converts the NodeMigrations of Clusterman, Yelp's autoscaler, to the operator's, whose node requirements
//! are nearly the same.
//!
//! A migration that has ended in Clusterman is imported as paused, so that it does not run again by accident.
//! The field `cluster` is ignored: a migration applies to the cluster that stores it.

use serde::Deserialize;

use crate::api::{
    Comparison, Desired, Expression, Labels, NodeMigration, NodeMigrationSpec, Relation, Selector, Span,
    Trait,
};

/// Clusterman's default label for a node's pool.
pub const POOL: &str = "clusterman.com/pool";

const STATUS: &str = "clusterman.yelp.com/migration_status";

#[derive(Deserialize)]
pub(super) struct Given {
    metadata: Metadata,
    spec: Spec,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
    #[serde(default)]
    labels: Labels,
}

#[derive(Deserialize)]
struct Spec {
    pool: String,
    #[serde(default)]
    label_selectors: Vec<String>,
    condition: Condition,
}

#[derive(Deserialize)]
struct Condition {
    #[serde(rename = "trait")]
    subject: String,
    operator: String,
    target: String,
}

/// The migration that Clusterman's `migrate` command creates from these arguments. `condition` is trait,
/// operator and target; a NodeMigration's trait names are accepted too.
///
/// # Errors
/// A description of an invalid argument, including one that the API server would reject later.
pub fn migration(
    name: &str,
    pool: &str,
    label_selectors: &[String],
    condition: [&str; 3],
) -> Result<NodeMigration, String> {
    let is_edge = |edge: char| edge.is_ascii_lowercase() || edge.is_ascii_digit();
    let is_label = |part: &str| {
        part.starts_with(is_edge)
            && part.ends_with(is_edge)
            && part.chars().all(|it| is_edge(it) || it == '-')
    };
    if name.len() > 253 || !name.split('.').all(is_label) {
        return Err(format!(
            "{name:?} is not a valid name: use up to 253 lowercase letters, digits, - and ."
        ));
    }
    let [subject, operator, target] = condition.map(str::to_owned);
    let migration = NodeMigration::try_from(Given {
        metadata: Metadata { name: name.to_owned(), labels: Labels::new() },
        spec: Spec {
            pool: pool.to_owned(),
            label_selectors: label_selectors.to_vec(),
            condition: Condition { subject, operator, target },
        },
    })?;
    let Desired { subject, operator, values } = &migration.spec.desired[0];
    let is_ordering = matches!(operator, Comparison::Lt | Comparison::Le | Comparison::Gt | Comparison::Ge);
    match subject {
        // No node could ever meet this requirement.
        _ if values.iter().any(|value| value.trim().is_empty()) => {
            Err("the target has an empty value".to_owned())
        }
        Trait::Age if !is_ordering => Err("an age is compared with lt, le, gt or ge".to_owned()),
        Trait::OsImage | Trait::Arch | Trait::InstanceType | Trait::Zone | Trait::Condition(_)
            if is_ordering =>
        {
            Err(format!("{subject} has no order: use eq, ne, in or notin"))
        }
        _ => Ok(migration),
    }
}

impl TryFrom<Given> for NodeMigration {
    type Error = String;

    fn try_from(given: Given) -> Result<Self, String> {
        let Given { metadata, spec } = given;
        let mut nodes = Selector::default();
        nodes.match_labels.insert(POOL.to_owned(), spec.pool);
        for selector in &spec.label_selectors {
            nodes.match_expressions.push(expression(selector)?);
        }
        let is_over =
            metadata.labels.get(STATUS).is_some_and(|status| status != "pending" && status != "inprogress");
        let spec = NodeMigrationSpec {
            policy: None,
            nodes,
            desired: vec![spec.condition.try_into()?],
            matching: crate::api::Match::All,
            max_unavailable: None,
            pause: is_over,
            undo: false,
        };
        Ok(Self::new(&metadata.name, spec))
    }
}

impl TryFrom<Condition> for Desired {
    type Error = String;

    fn try_from(given: Condition) -> Result<Self, String> {
        let subject = match given.subject.as_str() {
            "lsbrelease" => Trait::OsRelease,
            "instance_type" => Trait::InstanceType,
            "uptime" => Trait::Age,
            other => other.parse().map_err(|error| {
                format!("{error}; also Clusterman's lsbrelease, instance_type and uptime")
            })?,
        };
        let operator = match given.operator.to_ascii_lowercase().as_str() {
            "eq" => Comparison::Eq,
            "ne" => Comparison::Ne,
            "lt" => Comparison::Lt,
            "le" => Comparison::Le,
            "gt" => Comparison::Gt,
            "ge" => Comparison::Ge,
            "in" => Comparison::In,
            "notin" => Comparison::NotIn,
            other => {
                return Err(format!(
                    "unknown operator {other:?}: there are eq, ne, lt, le, gt, ge, in and notin"
                ));
            }
        };
        let values: Vec<String> = match operator {
            Comparison::In | Comparison::NotIn => {
                given.target.split(',').map(|one| one.trim().to_owned()).collect()
            }
            _ if subject == Trait::Age => vec![age(&given.target)?.to_string()],
            _ => vec![given.target],
        };
        Ok(Self { subject, operator, values })
    }
}

/// Parses an age. A number without a unit is in seconds.
fn age(text: &str) -> Result<Span, String> {
    text.parse().map(Span::from_seconds).or_else(|_| text.parse())
}

/// Parses one requirement of a label selector, in the syntax of `kubectl --selector`.
fn expression(text: &str) -> Result<Expression, String> {
    let new = |key: &str, operator, values: &[&str]| Expression {
        key: key.trim().to_owned(),
        operator,
        values: values.iter().map(|value| value.trim().to_owned()).collect(),
    };
    let among = |word: &str| {
        let (key, values) = text.split_once(word)?;
        Some((key, values.trim().strip_prefix('(')?.strip_suffix(')')?.split(',').collect::<Vec<_>>()))
    };
    let expression = if let Some((key, values)) = among(" notin ") {
        new(key, Relation::NotIn, &values)
    } else if let Some((key, values)) = among(" in ") {
        new(key, Relation::In, &values)
    } else if let Some((key, value)) = text.split_once("!=") {
        new(key, Relation::NotIn, &[value])
    } else if let Some((key, value)) = text.split_once('=') {
        new(key, Relation::In, &[value.trim_start_matches('=')])
    } else if let Some(key) = text.strip_prefix('!') {
        new(key, Relation::DoesNotExist, &[])
    } else {
        new(text, Relation::Exists, &[])
    };
    let is_key = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
    if expression.key.is_empty() || !expression.key.bytes().all(is_key) {
        return Err(format!("{text:?} is no label selector"));
    }
    Ok(expression)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(spec: &str, status: &str) -> Result<NodeMigration, String> {
        let text = format!("{{metadata: {{name: m, labels: {{{STATUS}: {status}}}}}, spec: {spec}}}");
        serde_saphyr::from_str::<Given>(&text).map_err(|error| error.to_string())?.try_into()
    }

    #[test]
    fn conditions_keep_their_meaning() {
        for (condition, want) in [
            ("{trait: uptime, operator: lt, target: 90d}", "{trait: age, operator: Lt, values: [90d]}"),
            ("{trait: uptime, operator: lt, target: '3600'}", "{trait: age, operator: Lt, values: [1h]}"),
            (
                "{trait: kernel, operator: ge, target: 5.15.0}",
                "{trait: kernel, operator: Ge, values: [5.15.0]}",
            ),
            (
                "{trait: lsbrelease, operator: eq, target: '22.04'}",
                "{trait: osRelease, operator: Eq, values: ['22.04']}",
            ),
            (
                "{trait: instance_type, operator: notin, target: 'm5.large, m5.xlarge'}",
                "{trait: instanceType, operator: NotIn, values: [m5.large, m5.xlarge]}",
            ),
        ] {
            let migration =
                read(&format!("{{pool: default, condition: {condition}}}"), "pending").expect(condition);
            let want: Desired = serde_saphyr::from_str(want).expect(want);
            assert_eq!(migration.spec.desired, [want], "{condition}");
            assert_eq!(migration.spec.nodes.match_labels[POOL], "default");
        }
        for condition in
            ["{trait: mood, operator: eq, target: good}", "{trait: uptime, operator: lt, target: long}"]
        {
            assert!(
                read(&format!("{{pool: default, condition: {condition}}}"), "pending").is_err(),
                "{condition}"
            );
        }
    }

    #[test]
    fn nodes_are_selected_as_there_and_what_is_over_there_is_paused() {
        let spec = "{pool: p, label_selectors: [a=1, b!=2, 'c in (3, 4)', d notin (5), e, '!f'], \
                    condition: {trait: kernel, operator: ge, target: '6'}}";
        let migration = read(spec, "pending").expect("it is complete");
        let labels = |text: &str| serde_saphyr::from_str::<Labels>(text).expect(text);
        for (given, want) in [
            ("{clusterman.com/pool: p, a: '1', b: '1', c: '4', e: ''}", true),
            ("{clusterman.com/pool: q, a: '1', b: '1', c: '4', e: ''}", false),
            ("{clusterman.com/pool: p, a: '1', b: '2', c: '4', e: ''}", false),
            ("{clusterman.com/pool: p, a: '1', c: '5', e: ''}", false),
            ("{clusterman.com/pool: p, a: '1', c: '4', d: '5', e: ''}", false),
            ("{clusterman.com/pool: p, a: '1', c: '4', e: '', f: ''}", false),
        ] {
            assert_eq!(migration.spec.nodes.matches(&labels(given)), want, "{given}");
        }
        for (status, is_paused) in
            [("pending", false), ("inprogress", false), ("completed", true), ("stop", true)]
        {
            assert_eq!(read(spec, status).expect("it is complete").spec.pause, is_paused, "{status}");
        }
        assert!(
            read(
                "{pool: p, label_selectors: ['a b'], condition: {trait: kernel, operator: ge, target: '6'}}",
                "x"
            )
            .is_err()
        );
    }
}
