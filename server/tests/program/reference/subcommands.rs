//! Generates subcommands.md from the `--help` of each subcommand.

use server_base::config::COMMANDS;

use super::{check_page, header, help, row};

const INTRODUCTION: &str = "\
# Subcommands

The tools in the `keelson` binary, with the output of `keelson help COMMAND`. For the server itself, see [Server flags](flags.md).
Every subcommand takes `--help`. Nested ones also take their parent's `--json` and connection options.
";

const CONNECTION: &str = "\
## Connection options

Subcommands that connect to a cluster take etcdctl's options and environment variables. `migrate` uses `--from` instead of `--endpoints`.

They use the first voter that has a leader and accepts the login, or else the first voter that responds. Learners are skipped, and an endpoint that
is silent for 2 s is not waited for. If the chosen member fails or is overloaded, a backup or a read is retried on the other endpoints, once
each. `diff`, `restore`, `migrate`, `mirror` and `--wait` keep retrying. A change such as `groups add` is sent only once, since a failed
request may have taken effect.
";

#[test]
fn the_subcommands_page_is_up_to_date() {
    let reference = help(&["versions"]);
    let connection: Vec<&str> = options(&reference)
        .filter(|option| option.contains("[env: ETCDCTL_") || option.contains("--password-file"))
        .collect();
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

/// The section of `command` and those of its own subcommands, without the options that the page states once.
fn section(command: &[&str], connection: &[&str]) -> String {
    let full = help(command);
    let own = connection.iter().fold(full.clone(), |text, option| text.replace(option, ""));
    let (connects, is_nested) = (own != full, command.len() > 1);
    let mut shared = vec!["  -h, --help"];
    if is_nested {
        shared.push("      --json");
        shared.extend(connection.iter().filter_map(|option| option.lines().next()));
        assert!(shared.iter().all(|option| full.contains(option)), "{command:?} lacks a shared option");
    }
    let own = without_options(&without_commands(&own), &shared);
    let level = "#".repeat(command.len() + 1);
    let mut text = format!("\n{level} keelson {}\n\n```text\n{}\n```\n", command.join(" "), own.trim_end());
    if connects && !is_nested {
        text += "\nAlso takes the [connection options](#connection-options).\n";
    }
    let nested = full.lines().skip_while(|line| *line != "Commands:").skip(1);
    for name in nested.map_while(|line| line.split_whitespace().next()).filter(|name| *name != "help") {
        text += &section(&[command, &[name]].concat(), connection);
    }
    text
}

/// `help` without its list of subcommands, each of which gets a section.
fn without_commands(help: &str) -> String {
    let Some((before, rest)) = help.split_once("\nCommands:\n") else { return help.to_owned() };
    let (_, after) = rest.split_once("\n\n").expect("options follow the commands");
    format!("{before}\n{after}")
}

/// `help` without the options whose first line is in `omitted`, and without their heading if none is left.
fn without_options(help: &str, omitted: &[&str]) -> String {
    let mut kept = Vec::new();
    let mut is_omitted = false;
    for line in help.lines() {
        is_omitted = omitted.contains(&line) || (is_omitted && line.starts_with("          "));
        if !is_omitted {
            kept.push(line);
        }
    }
    kept.join("\n").replace("\n\nOptions:\n\n", "\n\n").trim_end().trim_end_matches("Options:").to_owned()
}

/// Each long option in clap's `help`: the line with its name and the line with its description.
fn options(help: &str) -> impl Iterator<Item = &str> {
    help.match_indices("\n      --").map(|(at, _)| {
        let option = &help[at + 1..];
        &option[..option.split_inclusive('\n').take(2).map(str::len).sum()]
    })
}
