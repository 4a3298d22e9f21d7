//! The pages of docs/reference that are generated from the binary: from its `--help` and from its `/metrics`.
//!
//! After changing a flag, subcommand or metric, run
//! `UPDATE_GOLDENFILES=1 cargo test-all --test=program reference::`.

mod flags;
mod metrics;
mod subcommands;

use std::path::Path;

use crate::common::program::{keelson, succeeds};

const UPDATE: &str = "UPDATE_GOLDENFILES=1 cargo test-all --test=program reference::";

/// Compares docs/reference/`name` with `body`, or rewrites it if `UPDATE_GOLDENFILES` is set.
fn check_page(name: &str, body: &str) {
    let generated = format!("<!-- Generated; do not edit. To update: {UPDATE} -->\n\n{body}");
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference").join(name);
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, &generated).expect("the page is writable");
    }
    let committed = std::fs::read_to_string(&path).unwrap_or_default();
    let difference = committed.lines().zip(generated.lines()).find(|(old, new)| old != new);
    assert!(committed == generated, "docs/reference/{name} is out of date; run {UPDATE}\n{difference:#?}");
}

/// The output of `keelson COMMAND --help`, with an empty environment and no terminal.
fn help(command: &[&str]) -> String {
    succeeds(keelson(&[]).args(command).arg("--help"))
}

/// A row of a Markdown table.
fn row(cells: &[&str]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| cell.replace('|', "\\|")).collect();
    format!("| {} |\n", cells.join(" | "))
}

/// The header of a Markdown table.
fn header(columns: &[&str]) -> String {
    row(columns) + &row(&vec!["---"; columns.len()])
}

/// `text` as inline code, or an empty cell.
fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}
