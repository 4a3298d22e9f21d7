//! Checks a node against a migration's requirements, such as a kernel or kubelet version.
//!
//! A property that the node does not report counts as unknown, and never causes a drain.

use std::cmp::Ordering;

use jiff::{SignedDuration, Timestamp};

use crate::api::{Comparison, Desired, Match, NodeMigrationSpec, Span, Trait};
use crate::cluster::Node;
use crate::version;

/// The result of checking a node against a migration's requirements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Opinion {
    /// The node meets the requirements.
    Keep,
    /// The node does not meet the requirements, for these reasons.
    Replace(Vec<String>),
    /// The requirements cannot be evaluated, for this reason.
    Unknown(String),
}

/// Checks a node against the requirements of a migration that was created at `made`.
pub(crate) fn judge(migration: &NodeMigrationSpec, made: Option<Timestamp>, node: &Node) -> Opinion {
    let mut missed = Vec::new();
    let mut unknown = None;
    let mut met = false;
    for desired in &migration.desired {
        match holds(desired, made, node) {
            Ok(None) => met = true,
            Ok(Some(reason)) => missed.push(reason),
            Err(reason) => unknown = Some(reason),
        }
    }
    match (migration.matching, unknown) {
        // These two cases are decided even if another requirement is unknown.
        (Match::All, _) if !missed.is_empty() => Opinion::Replace(missed),
        (Match::Any, _) if met => Opinion::Keep,
        (_, Some(reason)) => Opinion::Unknown(reason),
        (_, None) if missed.is_empty() => Opinion::Keep,
        (_, None) => Opinion::Replace(missed),
    }
}

/// Checks the parts of a requirement that depend on no node.
///
/// # Errors
/// A description of the mistake. An invalid requirement makes no node due.
pub(crate) fn validate(Desired { subject, operator, values }: &Desired) -> Result<(), String> {
    match (operator, &values[..]) {
        (Comparison::Exists | Comparison::DoesNotExist, _) => return Ok(()),
        (_, []) => return Err(format!("{subject} {operator:?} needs a value")),
        (Comparison::In | Comparison::NotIn, _) | (Comparison::Eq | Comparison::Ne, [_]) => {}
        (_, [value]) => _ = compare(subject, value, value)?,
        _ => return Err(format!("{subject} {operator:?} takes one value, and was given {}", values.len())),
    }
    match values.iter().find(|value| has_versions(subject) && !version::is_version(value)) {
        Some(value) => Err(format!("{subject} is compared with {value:?}, which is not a version")),
        None => Ok(()),
    }
}

/// `None` if the node meets the requirement, otherwise a description of the mismatch.
fn holds(desired: &Desired, made: Option<Timestamp>, node: &Node) -> Result<Option<String>, String> {
    let Desired { subject, operator, values } = desired;
    validate(desired)?;
    let told = read(subject, made, node)?;
    let is_among = |told: &str| values.iter().any(|value| equals(subject, told, value));
    let holds = match (operator, &told) {
        (Comparison::Exists, told) => told.is_some(),
        (Comparison::DoesNotExist, told) => told.is_none(),
        (Comparison::Ne | Comparison::NotIn, None) => true,
        (_, None) => false,
        (Comparison::In, Some(told)) => is_among(told),
        (Comparison::NotIn, Some(told)) => !is_among(told),
        (Comparison::Eq, Some(told)) => equals(subject, told, &values[0]),
        (Comparison::Ne, Some(told)) => !equals(subject, told, &values[0]),
        (order, Some(told)) => {
            let ordering = compare(subject, told, &values[0])?;
            match order {
                Comparison::Lt => ordering.is_lt(),
                Comparison::Le => ordering.is_le(),
                Comparison::Gt => ordering.is_gt(),
                _ => ordering.is_ge(),
            }
        }
    };
    Ok((!holds).then(|| {
        let told = told.map_or_else(|| "missing".to_owned(), |told| format!("{told:?}"));
        match operator {
            Comparison::Exists => format!("{subject} is missing"),
            Comparison::DoesNotExist => format!("{subject} is {told}, and shall not be there"),
            _ => format!("{subject} is {told}, and shall be {} {}", word(*operator), values.join(", ")),
        }
    }))
}

fn word(operator: Comparison) -> &'static str {
    match operator {
        Comparison::Eq => "=",
        Comparison::Ne => "other than",
        Comparison::Lt => "<",
        Comparison::Le => "<=",
        Comparison::Gt => ">",
        Comparison::Ge => ">=",
        Comparison::In => "one of",
        Comparison::NotIn => "none of",
        Comparison::Exists => "there",
        Comparison::DoesNotExist => "missing",
    }
}

/// The value that the node reports; `None` if the label, annotation or condition is absent.
fn read(subject: &Trait, made: Option<Timestamp>, node: &Node) -> Result<Option<String>, String> {
    let given = |text: &str| match text {
        "" => Err(format!("{} does not tell its {subject}", node.name)),
        text => Ok(Some(text.to_owned())),
    };
    let label = |key: &str| given(node.labels.get(key).map_or("", String::as_str));
    match subject {
        Trait::Kernel => given(&node.kernel),
        Trait::OsImage => given(&node.os_image),
        Trait::OsRelease => given(version::first_in(&node.os_image).unwrap_or("")),
        Trait::KubeletVersion => given(&node.kubelet),
        // "containerd://2.1.4"
        Trait::RuntimeVersion => given(node.runtime.split_once("://").map_or("", |(_, version)| version)),
        Trait::Arch => given(&node.arch),
        Trait::InstanceType => label("node.kubernetes.io/instance-type"),
        Trait::Zone => label("topology.kubernetes.io/zone"),
        Trait::Age => {
            // Measured at the migration's creation, so that its replacement nodes never become too old for
            // it.
            let age = made.zip(node.started()).map(|(made, started)| made.duration_since(started));
            let seconds = age.map(|age| age.max(SignedDuration::ZERO).as_secs());
            let span = seconds.and_then(|seconds| u32::try_from(seconds).ok()).map(Span::from_seconds);
            given(&span.map(|span| span.to_string()).unwrap_or_default())
        }
        Trait::Label(key) => Ok(node.labels.get(key).cloned()),
        Trait::Annotation(key) => Ok(node.annotations.get(key).cloned()),
        Trait::Condition(kind) => Ok(node.conditions.get(kind).cloned()),
    }
}

/// Whether a trait's `actual` value equals `value`. Versions are compared by component, as for `Ge` and `Le`;
/// other traits must match exactly.
fn equals(subject: &Trait, actual: &str, value: &str) -> bool {
    if has_versions(subject) { version::compare(actual, value).is_eq() } else { actual == value }
}

fn has_versions(subject: &Trait) -> bool {
    matches!(subject, Trait::Kernel | Trait::OsRelease | Trait::KubeletVersion | Trait::RuntimeVersion)
}

fn compare(subject: &Trait, told: &str, value: &str) -> Result<Ordering, String> {
    match subject {
        Trait::Age => Ok(told.parse::<Span>()?.cmp(&value.parse()?)),
        Trait::Kernel
        | Trait::OsRelease
        | Trait::KubeletVersion
        | Trait::RuntimeVersion
        | Trait::Label(_)
        | Trait::Annotation(_) => Ok(version::compare(told, value)),
        Trait::OsImage | Trait::Arch | Trait::InstanceType | Trait::Zone | Trait::Condition(_) => {
            Err(format!("{subject} has no order: use Eq, Ne, In or NotIn"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node() -> Node {
        Node {
            name: "a".to_owned(),
            created: Some("2026-12-01T00:00:00Z".parse().expect("a time")),
            kernel: "6.8.0-48-generic".to_owned(),
            os_image: "Ubuntu 24.04.1 LTS".to_owned(),
            kubelet: "v1.36.2".to_owned(),
            runtime: "containerd://2.1.4".to_owned(),
            labels: [("pool".to_owned(), "web".to_owned())].into(),
            conditions: [("Ready".to_owned(), "True".to_owned())].into(),
            ..Node::default()
        }
    }

    fn opinion(spec: &str) -> Opinion {
        let spec: NodeMigrationSpec = serde_saphyr::from_str(spec).expect(spec);
        judge(&spec, Some("2026-12-31T00:00:00Z".parse().expect("a time")), &node())
    }

    #[test]
    fn each_trait_and_comparison() {
        for (desired, want, why) in [
            ("{trait: kernel, operator: Ge, values: [6.8.0-48]}", true, "the longer one is later"),
            ("{trait: kernel, operator: Ge, values: [6.8.0-101]}", false, "numbers, not texts"),
            ("{trait: kernel, operator: Lt, values: [6.8.0-101]}", true, ""),
            ("{trait: osRelease, operator: Ge, values: ['24.04']}", true, ""),
            ("{trait: osRelease, operator: Gt, values: ['24.04.1']}", false, "the same is not above"),
            ("{trait: osImage, operator: Ne, values: [Ubuntu 24.04.1 LTS]}", false, ""),
            ("{trait: kubeletVersion, operator: Le, values: ['1.36.2']}", true, "the v means nothing"),
            ("{trait: runtimeVersion, operator: Ge, values: ['2.2']}", false, ""),
            ("{trait: age, operator: Lt, values: [30d]}", false, "exactly 30 days at the migration's begin"),
            ("{trait: age, operator: Le, values: [30d]}", true, ""),
            ("{trait: 'label:pool', operator: In, values: [db, web]}", true, ""),
            ("{trait: 'label:pool', operator: DoesNotExist}", false, ""),
            ("{trait: 'label:gone', operator: Exists}", false, ""),
            ("{trait: 'label:gone', operator: NotIn, values: [x]}", true, "what is missing is none of them"),
            ("{trait: 'label:gone', operator: Eq, values: [x]}", false, ""),
            ("{trait: 'condition:Ready', operator: Eq, values: ['True']}", true, ""),
        ] {
            let got = opinion(&format!("{{desired: [{desired}]}}"));
            assert_eq!(got == Opinion::Keep, want, "{desired}: {why}: {got:?}");
            assert!(!matches!(got, Opinion::Unknown(_)), "{desired}: {got:?}");
        }
    }

    #[test]
    fn equality_agrees_with_order_on_versions_only() {
        for (subject, actual, value, is_equal) in [
            ("kubeletVersion", "v1.31.5-gke.1023000", "1.31.5-gke.1023000", true),
            ("kubeletVersion", "v1.31.5-gke.1023000", "1.31.5", false),
            ("kubeletVersion", "v1.30.11-eks-473151a", "1.30.11-eks-473151a", true),
            ("kubeletVersion", "v1.30.11-eks-473151a", "1.30.11-eks-473151b", false),
            ("kubeletVersion", "v1.31.4+k3s1", "1.31.4+k3s1", true),
            ("kubeletVersion", "v1.31.4+k3s1", "1.31.4+k3s2", false),
            ("kernel", "6.1.100+", "6.1.100", true),
            ("osRelease", "Talos (v1.8.2)", "1.8.2", true),
            ("runtimeVersion", "containerd://1.7.23-k3s2", "v1.7.23-k3s2", true),
            ("label:v", "v1.2", "1.2", false),
            ("annotation:v", "1.02", "1.2", false),
        ] {
            let text = || actual.to_owned();
            let node = Node {
                kernel: text(),
                os_image: text(),
                kubelet: text(),
                runtime: text(),
                labels: [("v".to_owned(), text())].into(),
                annotations: [("v".to_owned(), text())].into(),
                ..node()
            };
            let is_met = |operator: &str| {
                let desired = format!("{{trait: '{subject}', operator: {operator}, values: ['{value}']}}");
                holds(&serde_saphyr::from_str(&desired).expect("valid"), None, &node)
                    .expect("known")
                    .is_none()
            };
            let want = [is_equal, is_equal, !is_equal, !is_equal];
            assert_eq!(["Eq", "In", "Ne", "NotIn"].map(is_met), want, "{subject}: {actual}, {value}");
            if !subject.contains(':') {
                assert_eq!(is_met("Ge") && is_met("Le"), is_equal, "{subject}: {actual}, {value}");
            }
        }
    }

    #[test]
    fn what_cannot_be_read_makes_no_node_due() {
        for desired in [
            "{trait: zone, operator: Eq, values: [a]}",
            "{trait: arch, operator: Ne, values: [arm64]}",
            "{trait: osImage, operator: Lt, values: [Ubuntu]}",
            "{trait: kernel, operator: Lt}",
            "{trait: kernel, operator: In}",
            "{trait: kubeletVersion, operator: Eq, values: ['']}",
            "{trait: kubeletVersion, operator: Ge, values: [latest]}",
            "{trait: kubeletVersion, operator: In, values: [1.35.1, 1.36.x]}",
            "{trait: kubeletVersion, operator: Eq, values: ['1.36.*']}",
            "{trait: age, operator: Lt, values: [old]}",
        ] {
            let got = opinion(&format!("{{desired: [{desired}]}}"));
            assert!(matches!(got, Opinion::Unknown(_)), "{desired}: {got:?}");
        }
    }

    #[test]
    fn all_or_any() {
        let (holds, misses, unknown) = (
            "{trait: kernel, operator: Ge, values: ['6']}",
            "{trait: kernel, operator: Ge, values: ['7']}",
            "{trait: zone, operator: Eq, values: [a]}",
        );
        for (matching, desired, want) in [
            ("All", [holds, holds], "Keep"),
            ("All", [holds, misses], "Replace"),
            ("All", [unknown, misses], "Replace"),
            ("All", [unknown, holds], "Unknown"),
            ("Any", [holds, misses], "Keep"),
            ("Any", [holds, unknown], "Keep"),
            ("Any", [misses, misses], "Replace"),
            ("Any", [unknown, misses], "Unknown"),
        ] {
            let got = format!(
                "{:?}",
                opinion(&format!("{{match: {matching}, desired: {desired:?}}}").replace('"', ""))
            );
            assert!(got.starts_with(want), "{matching} of {desired:?}: {got}");
        }
    }
}
