//! Checks the direction of imports that the crate's documentation states.

use std::path::Path;

/// The public paths of the tools, which the crate root re-exports.
const TOOL_ALIASES: [&str; 6] = ["backup", "diff", "follow", "import", "migrate", "mirror"];
/// The modules of `serve`, lowest first.
const SERVE: [&str; 6] = ["startup", "request", "connection", "member", "shard", "home"];

/// The library's files below `directory` as module paths, each with its code without comments and tests.
fn modules(directory: &Path, parent: &[String], found: &mut Vec<(Vec<String>, String)>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let file = entry.unwrap().path();
        let name = file.file_stem().unwrap().to_str().unwrap();
        if name.ends_with("tests") || ["commands", "fuzz", "layers", "lib", "main"].contains(&name) {
            continue;
        }
        let mut path = parent.to_vec();
        path.extend((name != "mod").then(|| name.to_owned()));
        if file.is_dir() {
            modules(&file, &path, found);
        } else if file.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&file).unwrap();
            let lines = text.lines().take_while(|line| *line != "mod tests {");
            found.push((path, lines.filter(|line| !line.trim_start().starts_with("//")).collect()));
        }
    }
}

/// Whether `code`, in module `from`, names module `to` by a path from `crate` or `super`.
fn imports(from: &[String], code: &str, to: &[&str]) -> bool {
    let (name, parent) = to.split_last().unwrap();
    let mut prefixes = vec![parent.iter().fold("crate::".to_owned(), |path, part| path + part + "::")];
    if from.len() > parent.len() && from[..parent.len()] == *parent {
        prefixes.push("super::".repeat(from.len() - parent.len()));
    }
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    prefixes.iter().flat_map(|prefix| code.split(prefix.as_str()).skip(1)).any(|rest| {
        let list = rest.strip_prefix('{').and_then(|list| list.split(';').next());
        let paths = list.map_or(vec![rest], |list| list.split(',').collect());
        paths.iter().any(|path| path.trim_start().split(|c| !is_word(c)).next() == Some(name))
    })
}

#[test]
fn imports_go_one_way() {
    let mut found = Vec::new();
    modules(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), &[], &mut found);
    let mut tool_users = Vec::new();
    for (from, code) in &found {
        let name = from.join("::");
        assert!(from[0] == "serve" || !imports(from, code, &["serve"]), "{name} imports serve");
        if from[0] != "tools" && TOOL_ALIASES.iter().chain(&["tools"]).any(|to| imports(from, code, &[to])) {
            tool_users.push(name.clone());
        }
        let layer = SERVE.iter().position(|layer| name.starts_with(&format!("serve::{layer}")));
        for above in layer.map_or(&[][..], |layer| &SERVE[layer + 1..]) {
            assert!(!imports(from, code, &["serve", above]), "{name} imports serve::{above}");
        }
    }
    tool_users.sort();
    assert_eq!(tool_users, ["serve", "serve::startup::switch"], "modules that import a tool");
}
