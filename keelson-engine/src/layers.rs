//! Checks that each top-level module, tests included, imports only the modules below it.

use std::path::{Path, PathBuf};

/// The crate's top-level modules, lowest layer first.
const LAYERS: [&str; 23] = [
    "error",
    "types",
    "keep",
    "disk",
    "cached",
    "damages",
    "log",
    "encoding",
    "batch",
    "compression",
    "run",
    "values",
    "bulk",
    "table",
    "mvcc",
    "merge",
    "space",
    "manifest",
    "mixture",
    "file_names",
    "check",
    "engine",
    "db",
];

/// Whether a source line refers to a module that is neither `layer` nor below it. Its file is `depth` modules
/// below the crate's root.
fn is_violation(layer: &str, depth: usize, line: &str) -> bool {
    let level = |name: &str| LAYERS.iter().position(|layer| *layer == name);
    // The root re-exports items of every layer, so each path must name its layer.
    let goes_up = line.split("crate::").skip(1).any(|path| {
        let name = path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
        level(name).is_none_or(|to| Some(to) > level(layer))
    });
    !line.trim_start().starts_with("//") && (goes_up || line.contains(&"super::".repeat(depth)))
}

fn files(path: PathBuf) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path];
    }
    path.read_dir().unwrap().flat_map(|entry| files(entry.unwrap().path())).collect()
}

#[test]
fn no_layer_imports_one_above_it() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let (mut found, mut seen) = (Vec::new(), std::collections::BTreeSet::new());
    for file in files(root.clone()) {
        let module = file.strip_prefix(&root).unwrap().with_extension("");
        let names: Vec<_> =
            module.iter().map(|name| name.to_str().unwrap()).filter(|name| *name != "mod").collect();
        if matches!(names[..], ["lib" | "layers"]) {
            continue;
        }
        seen.insert(names[0].to_owned());
        let mut depth = names.len();
        for line in std::fs::read_to_string(&file).unwrap().lines() {
            depth += usize::from(line.ends_with("mod tests {"));
            if is_violation(names[0], depth, line) {
                found.push(format!("{}: {line}", module.display()));
            }
        }
    }
    assert_eq!(seen, LAYERS.map(str::to_owned).into(), "LAYERS must list the top-level modules");
    assert!(found.is_empty(), "imports that break the layering:\n{}", found.join("\n"));
}

#[test]
fn each_way_of_importing_upward_is_detected() {
    for (line, want, why) in [
        ("use crate::disk::Disk;", false, "downward"),
        ("use super::Log;", false, "its own layer"),
        ("/// See [`crate::Engine`].", false, "a link in a comment"),
        ("use crate::engine::Engine;", true, "upward"),
        ("    crate::db::Db::open(path)", true, "an inline path"),
        ("use crate::Engine;", true, "through the root"),
        ("use crate::{disk::Disk, db::Db};", true, "in a list"),
        ("use super::super::db::Db;", true, "a relative path"),
    ] {
        assert_eq!(is_violation("log", 2, line), want, "{why}");
    }
}
