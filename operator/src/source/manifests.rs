//! Reads a cluster from YAML or JSON manifests, handwritten or from `kubectl get -o yaml`.
//!
//! Kinds that do not affect a plan are skipped, so a whole directory can be given. An object that looks like
//! a mistyped relevant kind is an error, since skipping it would silently change the plan.

use std::path::{Path, PathBuf};

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde_json::Value;

use super::clusterman;
use super::document::{self, typed};
use crate::cluster::{Cluster, Workload};
use crate::error::Error;

/// The object kinds that are read from manifests, each with its supported API version.
const KINDS: [(&str, &str); 11] = [
    ("v1", "Node"),
    ("v1", "Pod"),
    ("v1", "PersistentVolume"),
    ("policy/v1", "PodDisruptionBudget"),
    ("apps/v1", "Deployment"),
    ("apps/v1", "StatefulSet"),
    ("apps/v1", "ReplicaSet"),
    ("ops.keelson.dev/v1alpha1", "NodePolicy"),
    ("ops.keelson.dev/v1alpha1", "NodeMigration"),
    ("ops.keelson.dev/v1alpha1", "NodeDrain"),
    ("clusterman.yelp.com/v1", "NodeMigration"),
];

/// Reads files, directories (recursively), and `-` for standard input.
///
/// # Errors
/// [`Error::File`], and [`Error::Manifest`] if an object of a kind that matters cannot be understood, or a
/// path has no Kubernetes object at all.
pub fn read(paths: &[PathBuf]) -> Result<Cluster, Error> {
    let mut cluster = Cluster::default();
    for path in paths {
        let objects = if path == Path::new("-") {
            let text = document::read_text(std::io::stdin()).map_err(|source| Error::file(path, source))?;
            add_documents(&mut cluster, path, &text)?
        } else {
            add_path(&mut cluster, path)?
        };
        if objects == 0 {
            let reason = "expected YAML or JSON with apiVersion and kind".to_owned();
            return Err(Error::manifest(path, "no Kubernetes object", reason));
        }
    }
    Ok(cluster)
}

/// Adds the objects of a file or directory to `cluster`. Returns the number of Kubernetes objects found, of
/// any kind.
#[expect(clippy::disallowed_methods, reason = "manifests are no part of the store")]
fn add_path(cluster: &mut Cluster, path: &Path) -> Result<usize, Error> {
    if !path.is_dir() {
        let text = std::fs::File::open(path).and_then(document::read_text);
        return add_documents(cluster, path, &text.map_err(|source| Error::file(path, source))?);
    }
    let entries = std::fs::read_dir(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries: Vec<PathBuf> =
        entries.map_err(|source| Error::file(path, source))?.into_iter().map(|entry| entry.path()).collect();
    entries.sort();
    let mut objects = 0;
    for entry in entries {
        let is_manifest = ["yaml", "yml", "json"]
            .iter()
            .any(|wanted| entry.extension().is_some_and(|is| is.eq_ignore_ascii_case(wanted)));
        if is_manifest || entry.is_dir() {
            objects += add_path(cluster, &entry)?;
        }
    }
    Ok(objects)
}

/// Adds the objects of a text; `path` is for messages.
///
/// # Errors
/// [`Error::Manifest`].
pub fn add_text(cluster: &mut Cluster, path: &Path, text: &str) -> Result<(), Error> {
    add_documents(cluster, path, text).map(drop)
}

/// Adds the objects in `text` to `cluster`. Returns the number of Kubernetes objects found, of any kind; a
/// list counts as one.
fn add_documents(cluster: &mut Cluster, path: &Path, text: &str) -> Result<usize, Error> {
    let documents = document::parse(text)
        .map_err(|(number, reason)| Error::manifest(path, &format!("document {number}"), reason))?;
    let objects = documents
        .iter()
        .filter(|document| document["kind"].is_string() || document["items"].is_array())
        .count();
    documents.into_iter().try_for_each(|document| add(cluster, path, document))?;
    Ok(objects)
}

/// Describes an object that looks like a mistyped relevant kind; `None` if it is simply of another kind.
fn mistake(object: &Value, version: &str, kind: &str) -> Option<String> {
    if kind.is_empty() {
        return (!version.is_empty() && object["metadata"].is_object()).then(|| "it has no kind".to_owned());
    }
    if !version.is_empty() && !kind.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        return Some(format!("{kind:?} is not a valid kind"));
    }
    // Custom resources may have the names of built-in kinds; their groups have a dot.
    let group = version.split('/').next().unwrap_or_default();
    let (known_version, known_kind) = KINDS.iter().find(|(known_version, known_kind)| {
        known_kind.eq_ignore_ascii_case(kind)
            && (!group.contains('.') || known_version.starts_with(&format!("{group}/")))
    })?;
    object["metadata"]
        .is_object()
        .then(|| format!("write apiVersion: {known_version} and kind: {known_kind}"))
}

fn add(cluster: &mut Cluster, path: &Path, mut object: Value) -> Result<(), Error> {
    let text = |object: &Value, field: &str| object[field].as_str().unwrap_or_default().to_owned();
    let (version, kind) = (text(&object, "apiVersion"), text(&object, "kind"));
    if let Some(Value::Array(items)) = object.get_mut("items").map(Value::take) {
        let of = kind.strip_suffix("List").unwrap_or_default();
        for mut item in items {
            // The API server omits the kind and version of a list's items.
            if item["kind"].is_null() && item.is_object() {
                item["kind"] = of.into();
                item["apiVersion"] = version.as_str().into();
            }
            add(cluster, path, item)?;
        }
        return Ok(());
    }
    let name = format!("{kind} {}", object["metadata"]["name"].as_str().unwrap_or("without a name"));
    add_object(cluster, &version, &kind, object).map_err(|reason| Error::manifest(path, &name, reason))
}

/// Adds one object that is no list, if its kind affects plans.
fn add_object(cluster: &mut Cluster, version: &str, kind: &str, object: Value) -> Result<(), String> {
    let is_named = ["name", "generateName"]
        .iter()
        .any(|key| !matches!(object["metadata"][key].as_str(), None | Some("")));
    if !is_named && KINDS.contains(&(version, kind)) {
        return Err("metadata.name must be a text that is not empty".to_owned());
    }
    match (version, kind) {
        ("v1", "Node") => cluster.nodes.push(typed::<Node>(object)?.into()),
        ("v1", "Pod") => cluster.pods.push(typed::<Pod>(object)?.into()),
        ("v1", "PersistentVolume") => cluster.volumes.push(typed::<PersistentVolume>(object)?.into()),
        ("policy/v1", "PodDisruptionBudget") => {
            cluster.pdbs.push(typed::<PodDisruptionBudget>(object)?.into())
        }
        ("apps/v1", "Deployment") => cluster.workloads.push(typed::<Deployment>(object)?.into()),
        ("apps/v1", "StatefulSet") => cluster.workloads.push(typed::<StatefulSet>(object)?.into()),
        ("apps/v1", "ReplicaSet") => cluster.workloads.extend(Workload::from_replica_set(typed(object)?)),
        ("clusterman.yelp.com/v1", "NodeMigration") => {
            cluster.migrations.push(typed::<clusterman::Given>(object)?.try_into()?)
        }
        ("ops.keelson.dev/v1alpha1", "NodePolicy") => cluster.policies.push(typed(object)?),
        ("ops.keelson.dev/v1alpha1", "NodeMigration") => cluster.migrations.push(typed(object)?),
        ("ops.keelson.dev/v1alpha1", "NodeDrain") => cluster.drains.push(typed(object)?),
        _ if version.starts_with("ops.keelson.dev/") => {
            return Err(format!("there is no such kind in {version}"));
        }
        _ => return mistake(&object, version, kind).map_or(Ok(()), Err),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\n";

    /// Reads a directory with one file.
    fn read_file(name: &str, bytes: impl AsRef<[u8]>) -> Result<Cluster, Error> {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join(name), bytes).expect("written");
        read(&[dir.path().to_owned()])
    }

    #[test]
    fn manifests_are_read_as_kubectl_reads_them() {
        let json = r#"{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}}"#;
        let spec = "spec: {containers: [], hostNetwork: yes, nodeName: no, activeDeadlineSeconds: 3_600, \
                    volumes: [{name: v, secret: {defaultMode: 0644}}]}";
        for (text, pods, why) in [
            (format!("\u{feff}{POD}"), 1, "a byte order mark"),
            (format!("{json}\n{json}"), 2, "JSON values in a row"),
            (format!("{POD}{spec}"), 1, "booleans and numbers of YAML 1.1"),
            ("<<: {apiVersion: v1, kind: Node}\nkind: Pod\nmetadata: {name: a}".to_owned(), 1, "a merge key"),
            (format!("replicas: 3\n---\n{POD}---\n"), 1, "documents that are no objects"),
            (
                "{apiVersion: longhorn.io/v1, kind: Node, metadata: {name: a}}".to_owned(),
                0,
                "a custom resource",
            ),
            ("{apiVersion: v1, kind: List, items: []}".to_owned(), 0, "an empty list"),
        ] {
            assert_eq!(read_file("a.YAML", text).expect(why).pods.len(), pods, "{why}");
        }
        let utf_16: Vec<u8> = format!("\u{feff}{POD}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read_file("a.yaml", utf_16).expect("as PowerShell saves it").pods.len(), 1);
        let values: (bool, String, i32, i32) =
            typed(serde_json::json!(["off", "no", "0644", "1_000"])).expect("typed");
        assert_eq!(values, (false, "no".to_owned(), 0o644, 1000));
    }

    #[test]
    fn mistakes_are_named_and_not_passed_over() {
        for (text, want) in [
            (String::new(), "no Kubernetes object"),
            (POD.replace("Pod", "pod"), "kind: Pod"),
            (POD.replace("Pod", "Pod."), "not a valid kind"),
            (POD.replace("kind", "Kind"), "it has no kind"),
            (POD.replace("apiVersion", "version"), "write apiVersion: v1"),
            (
                POD.replace("v1\nkind: Pod", "policy/v1beta1\nkind: PodDisruptionBudget"),
                "apiVersion: policy/v1 and",
            ),
            (POD.replace("name: a", "name: ''"), "metadata.name"),
            (POD.replace(": v1", ":\u{a0}v1"), "line 1 has a no-break space"),
            (format!("```yaml\n{POD}```"), "line 1 is a Markdown code fence"),
            (format!("{POD}spec: {{priority: '5'}}"), "spec.priority: invalid type: string"),
            (format!("{POD}spec: {{priority: yes}}"), "spec.priority: invalid type: string \"yes\""),
        ] {
            let Err(error) = read_file("a.yaml", &text) else { panic!("{text:?} was accepted") };
            assert!(error.to_string().contains(want), "{text:?}: {error}");
        }
    }
}
