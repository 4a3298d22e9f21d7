//! Checks that imports between the layers of this crate and its two lower crates go downward only, in tests
//! too, and that one layer alone names openraft.

use std::path::{Path, PathBuf};

/// The crate's layers, lowest first.
const FLOORS: [&str; 17] = [
    "types",
    "old_formats",
    "local",
    "state",
    "replica",
    "transport",
    "consensus",
    "eval",
    "accounting",
    "admission",
    "remote",
    "read",
    "watch",
    "leader",
    "transfer",
    "cluster",
    "store",
];

/// For some layers, the names that they must not use even though the layer order would allow it.
const ABSENCES: [(&str, &[&str]); 6] = [
    ("state", &["crate::local", "tokio", "engine::disk"]),
    ("transport", &["crate::state", "crate::replica"]),
    ("eval", &["crate::local", "crate::replica", "crate::transport", "crate::consensus", "tokio"]),
    ("accounting", &["crate::consensus"]),
    ("admission", &["crate::consensus"]),
    ("transfer", &["crate::leader", "crate::watch"]),
];

/// The source directories of `raft-base`, `raft-replication` and this crate.
const ROOTS: [&str; 3] = ["base/src", "replication/src", "src"];

/// The entries of a crate's root that may use every layer.
const ROOT_FILES: [&str; 5] = ["fuzz.rs", "golden", "golden.rs", "layers.rs", "lib.rs"];

/// The layering violations in a file of the layer `floor`, `depth` directories below that layer's own.
fn violations(floor: &str, depth: usize, source: &str) -> Vec<String> {
    let level = |name: &str| FLOORS.iter().position(|floor| *floor == name);
    let absent = ABSENCES.iter().filter(|(of, _)| *of == floor).flat_map(|(_, names)| *names);
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    let is_violation = |line: &&str| {
        // The root re-exports every floor, so a path through it could hide anything: each path must name its
        // floor.
        let goes_up = line.split("crate::").skip(1).any(|path| {
            let name = path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
            name != "golden" && level(name).is_none_or(|to| Some(to) > level(floor))
        });
        // A path into a lower crate would hide its layer too. `types` only continues that of `raft-base`.
        let names_crate =
            line.contains("raft_replication::") || floor != "types" && line.contains("raft_base::");
        // One more than the file's own depth allows for its inline test module.
        let leaves_floor = line.contains(&"super::".repeat(depth + 2));
        let names_openraft = floor != "consensus" && line.contains("openraft");
        goes_up
            || names_crate
            || leaves_floor
            || names_openraft
            || absent.clone().any(|name| line.contains(name))
    };
    code.filter(is_violation).map(|line| line.trim().to_owned()).collect()
}

fn sources(directory: &Path) -> Vec<(PathBuf, String)> {
    let read = |path: PathBuf| match path.is_dir() {
        true => sources(&path),
        false => vec![(path.clone(), std::fs::read_to_string(path).expect("a source file"))],
    };
    std::fs::read_dir(directory)
        .expect("a directory")
        .flat_map(|entry| read(entry.expect("an entry").path()))
        .collect()
}

#[test]
fn no_floor_imports_one_above_it() {
    let roots = ROOTS.map(|root| Path::new(env!("CARGO_MANIFEST_DIR")).join(root));
    let (mut found, mut seen) = (Vec::new(), std::collections::BTreeSet::new());
    for (path, source) in roots.iter().flat_map(|root| sources(root)) {
        let path = roots.iter().find_map(|root| path.strip_prefix(root).ok()).expect("below a root");
        let names: Vec<&str> = path.iter().map(|name| name.to_str().expect("ASCII")).collect();
        let [floor, inside @ ..] = &names[..] else { unreachable!("a file has a name") };
        if ROOT_FILES.contains(floor) {
            continue;
        }
        assert!(!inside.is_empty(), "{floor} belongs on a floor");
        assert!(FLOORS.contains(floor), "give the directory {floor} its place in FLOORS");
        seen.insert((*floor).to_owned());
        let depth = inside.len() - usize::from(inside.last() == Some(&"mod.rs"));
        found.extend(
            violations(floor, depth, &source).into_iter().map(|line| format!("{}: {line}", path.display())),
        );
        let escape = format!("use {}", "super::".repeat(depth + 1));
        found.extend(
            source
                .lines()
                .filter(|line| line.starts_with(&escape))
                .map(|line| format!("{}: {line}", path.display())),
        );
    }
    assert_eq!(seen.len(), FLOORS.len(), "a floor is missing: {seen:?}");
    assert!(found.is_empty(), "imports that break the layering:\n{}", found.join("\n"));
}

#[test]
fn each_way_of_importing_upward_is_detected() {
    for (floor, line, is_violation, why) in [
        ("state", "use crate::types::Error;", false, "downward"),
        ("state", "use crate::state::Note;", false, "its own floor"),
        ("state", "/// See [`crate::Store`].", false, "a link in a comment"),
        ("state", "use crate::watch::Hub;", true, "upward"),
        ("state", "    let hub = crate::watch::Hub::new();", true, "an inline path"),
        ("state", "use crate::Store;", true, "through the root"),
        ("state", "use crate::{types::Error, watch::Hub};", true, "in a list"),
        ("state", "    use super::super::super::watch::Hub;", true, "a relative path"),
        ("state", "use tokio::time::Instant;", true, "a clock in the pure state"),
        ("eval", "use raft_base::local::Identity;", true, "through a lower crate"),
        ("leader", "use openraft::Raft;", true, "openraft outside consensus"),
        ("consensus", "use openraft::Raft;", false, "openraft in consensus"),
    ] {
        assert_eq!(!violations(floor, 1, line).is_empty(), is_violation, "{why}");
    }
}
