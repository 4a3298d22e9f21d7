//! Tests the layering of the server's crates: every file must belong to a layer, and must not import from a
//! higher one. The rule applies to test code too.

use std::path::{Path, PathBuf};

/// The layers of each crate, lowest first. A module belongs to the first layer that contains it.
const CRATES: [(&str, &str); 3] = [
    (
        "base",
        "mutate util errors values runtime logging net descriptors data_dir tls protocol bolt health auth client \
         discovery config peers settings wal import recover",
    ),
    (
        "member",
        "metrics api gateway http serve::startup serve::request serve::connection serve::member serve::shard \
         serve::directory_checks serve::listeners serve::launch serve::home serve",
    ),
    ("tools", "exporter scan leases accounts kube follow diff backup migrate mirror salvage doctor commands"),
];

fn level(path: &[&str]) -> Option<usize> {
    let mut layers = CRATES.iter().flat_map(|(_, layers)| layers.split(' '));
    layers.position(|layer| path.starts_with(&layer.split("::").collect::<Vec<_>>()))
}

/// The paths that the path or `use` tree at the start of `text` names.
fn paths(text: &str) -> Vec<Vec<&str>> {
    let text = text.trim_start();
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_' && c != ':').unwrap_or(text.len());
    let prefix: Vec<&str> = text[..end].split_terminator("::").collect();
    let Some(list) = text[end..].strip_prefix('{') else { return vec![prefix] };
    let (mut tails, mut depth) = (paths(list), 0);
    for (at, c) in list.char_indices() {
        match (c, depth) {
            ('}', 0) => break,
            (',', 0) => tails.extend(paths(&list[at + 1..])),
            ('{', _) => depth += 1,
            ('}', _) => depth -= 1,
            _ => {}
        }
    }
    tails.iter().filter(|tail| !tail.is_empty()).map(|tail| [&prefix[..], tail].concat()).collect()
}

/// What the `source` of `module` imports from a higher layer, or through a re-export of the root, which could
/// hide one.
fn violations(module: &[&str], source: &str) -> Vec<String> {
    let lines: Vec<&str> = source.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let code = lines.join("\n");
    let tests_start = code.find("mod tests {").unwrap_or(code.len());
    let starts = code.match_indices("crate::").chain(code.match_indices("super::"));
    let mut found = Vec::new();
    if code.contains("server_base::") {
        found.push(format!("{} names server_base; import its layers in lib.rs", module.join("::")));
    }
    for (at, _) in starts.filter(|(at, _)| !code[..*at].ends_with("::") && !code[..*at].ends_with("pub(in "))
    {
        for path in paths(&code[at..]) {
            let mut target = module.to_vec();
            target.extend((at > tests_start).then_some("tests"));
            for name in path {
                match name {
                    "crate" => target.clear(),
                    "super" => target.truncate(target.len() - 1),
                    _ => target.push(name),
                }
            }
            if level(&target).is_none_or(|to| Some(to) > level(module)) {
                found.push(format!("{} imports {}", module.join("::"), target.join("::")));
            }
        }
    }
    found
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

#[test]
fn no_layer_imports_one_above_it() {
    let mut found = Vec::new();
    for (directory, _) in CRATES {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory).join("src");
        for file in files(&root) {
            let name = file.strip_prefix(&root).unwrap().to_str().unwrap().strip_suffix(".rs");
            let Some(name) = name.filter(|name| *name != "lib") else { continue };
            let module: Vec<&str> = name.trim_end_matches("/mod").split('/').collect();
            assert!(level(&module).is_some(), "give {name} its place in CRATES");
            found.extend(violations(&module, &std::fs::read_to_string(&file).unwrap()));
        }
    }
    assert!(found.is_empty(), "imports that break the layering:\n{}", found.join("\n"));
}

#[test]
fn the_member_and_the_tools_do_not_depend_on_each_other() {
    assert!(!include_str!("../member/Cargo.toml").contains("server-tools"));
    assert!(!include_str!("../tools/Cargo.toml").contains("server-member"));
}

#[test]
fn each_way_of_importing_upward_is_detected() {
    for (source, want, why) in [
        ("use crate::{\n api::{Context, Readers},\n tls,\n};", 0, "downward"),
        ("/// See [`crate::serve::Member`].", 0, "a link in a comment"),
        ("mod tests { use super::super::tap; }", 0, "its own layer"),
        ("let shard = crate::serve::shard::new();", 1, "an inline path"),
        ("use crate::{api::{Context, Readers}, serve::home};", 1, "in a list"),
        ("use super::super::member::Member;", 1, "a relative path"),
        ("mod tests { use crate::serve::Member; }", 1, "in a test"),
        ("use crate::pb;", 1, "through the root"),
        ("use server_base::tls;", 1, "through the lower crate"),
    ] {
        assert_eq!(violations(&["serve", "request", "front"], source).len(), want, "{why}");
    }
}
