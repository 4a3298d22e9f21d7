//! Generates flags.md from `keelson --help`.

use super::{check_page, code, header, help, row};

const INTRODUCTION: &str = "\
# Server flags

All flags of the `keelson` server, as listed by `keelson --help`. For `keelson backup` and the other tools, see
[Subcommands](subcommands.md).
";

const EFFECT: &str = "\
Flags marked **no effect** are accepted so that existing etcd configurations work. Setting one to a non-default value logs a warning.
All other flags take effect. The section [Keelson](#keelson) lists the flags that etcd does not have.
";

#[test]
fn the_flags_page_is_up_to_date() {
    let help = help(&[]);
    let (usage, rest) = help.split_once("\nCommands (").expect("a list of commands");
    let syntax = usage.rsplit("\n\n").next().expect("a paragraph on syntax");
    let mut page = format!("{INTRODUCTION}\n{syntax}\n{EFFECT}");
    for section in rest.split("\n\n").skip(1) {
        let (title, flags) = section.split_once(':').expect("a section title");
        page += &format!("\n## {title}\n\n");
        page += &header(&["Flag", "Default", "Environment variable", "Description"]);
        page.extend(flags.split("\n  --").skip(1).map(flag_row));
    }
    assert_eq!(page.matches("\n| `--").count(), help.matches("\n  --").count(), "one row per flag");
    assert!(page.contains("**No effect**"), "--help marks flags without effect differently now");
    check_page("flags.md", &page);
}

/// Converts `NAME 'DEFAULT'` and the indented description below it.
fn flag_row(entry: &str) -> String {
    let (first_line, description) = entry.split_once('\n').expect("a description");
    let (name, default) = first_line.split_once(' ').expect("a default");
    let description = description.split_whitespace().collect::<Vec<_>>().join(" ");
    let suffix = name.to_ascii_uppercase().replace('-', "_");
    let (description, variable) = match description.strip_suffix(&format!(" [KEELSON_{suffix}]")) {
        Some(description) => (description, format!("KEELSON_{suffix}")),
        // As in etcd, ETCD_VERSION sets nothing.
        None if name == "version" => (&*description, String::new()),
        None => (&*description, format!("ETCD_{suffix}")),
    };
    let description = description.replace("No effect in Keelson", "**No effect** in Keelson");
    row(&[&format!("`--{name}`"), &code(default.trim_matches('\'')), &code(&variable), &description])
}
