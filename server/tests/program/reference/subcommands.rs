//! subcommands.md, from the `--help` of each subcommand.

use server::config::COMMANDS;

use super::{check_page, header, help, row};

const INTRODUCTION: &str = "\
# Subcommands

The tools in the `keelson` binary, with the output of `keelson help COMMAND`. For the server itself, see [Server flags](flags.md).
";

const CONNECTION: &str = "\
## Connection options

Subcommands that connect to a cluster take etcdctl's options and environment variables. `migrate` uses `--from` instead of `--endpoints`.
";

#[test]
fn the_subcommands_page_is_up_to_date() {
    let reference = help(&["versions"]);
    let connection: Vec<&str> =
        options(&reference).filter(|option| option.contains("[env: ETCDCTL_")).collect();
    assert!(!connection.is_empty(), "{reference}");

    let mut page = format!("{INTRODUCTION}\n{}", header(&["Subcommand", "Purpose"]));
    for (name, about) in COMMANDS {
        page += &row(&[&format!("[`{name}`](#keelson-{name})"), about]);
    }
    page += &format!("\n{CONNECTION}\n```text\n{}```\n", connection.concat());
    for (name, _) in COMMANDS {
        page += &section(&[name], &connection);
    }
    check_page("subcommands.md", &page);
}

/// The section of `command` and those of its own subcommands, without the shared `connection` options.
fn section(command: &[&str], connection: &[&str]) -> String {
    let full = help(command);
    let own = connection.iter().fold(full.clone(), |text, option| text.replace(option, ""));
    let level = "#".repeat(command.len() + 1);
    let mut text = format!("\n{level} keelson {}\n\n```text\n{}\n```\n", command.join(" "), own.trim_end());
    if own != full {
        text += "\nAlso takes the [connection options](#connection-options).\n";
    }
    let nested = full.lines().skip_while(|line| *line != "Commands:").skip(1);
    for name in nested.map_while(|line| line.split_whitespace().next()).filter(|name| *name != "help") {
        text += &section(&[command, &[name]].concat(), connection);
    }
    text
}

/// Each long option in clap's `help`: the line with its name and the line with its description.
fn options(help: &str) -> impl Iterator<Item = &str> {
    help.match_indices("\n      --").map(|(at, _)| {
        let option = &help[at + 1..];
        &option[..option.split_inclusive('\n').take(2).map(str::len).sum()]
    })
}
