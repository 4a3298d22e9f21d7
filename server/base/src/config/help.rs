//! What the program says about itself: usage, help, version.

use std::fmt::Write;

use clap::CommandFactory;
use sorted::DynSort as _;

use super::environment::variable_of;
use super::flags::Flags;
use super::support::no_effect_reason;

/// The subcommands of the binary, each with a line of help.
pub const COMMANDS: &[(&str, &str)] = &[
    ("doctor", "Show what is wrong with the cluster, and what to do"),
    ("backup", "Back up a running member, incrementally"),
    ("restore", "Restore a data directory or a key prefix from a backup, at any revision or time"),
    ("recover", "Make the stopped survivor of a lost quorum a cluster of one"),
    ("salvage", "Create a data directory from the intact parts of a corrupt one"),
    ("import", "Create a data directory from an etcd snapshot or data directory"),
    ("migrate", "Create a data directory from a running etcd"),
    ("mirror", "Replicate a running cluster to an etcd or another Keelson"),
    ("diff", "List the keys that changed between two revisions"),
    ("du", "Show what takes the space, by prefix and by Kubernetes resource and namespace"),
    ("history", "List the versions of a key, with revision, time and size"),
    ("top", "Show who loads the cluster, which watchers lag, and recent events"),
    ("ranges", "Show or change ranges of keys, and the policy that manages them"),
    ("groups", "Show raft groups and their leaders, or change them"),
    ("sets", "Show, add, drain or remove replica sets, and follow moves between them"),
    ("policy", "Show or change request classes, rate limits and quotas by prefix"),
    ("versions", "Show the cluster version and the release of each member"),
    ("check", "Check an offline data directory or backups for corruption"),
    ("inspect", "Show the contents of an offline data directory"),
];

/// The release of etcd whose API and flags this is.
pub(crate) const ETCD_VERSION: &str = crate::protocol::version::ETCD;

/// The release of Keelson.
pub const KEELSON_VERSION: &str = env!("CARGO_PKG_VERSION");

/// The commit that it was built from: `dev` in a development build, `unknown` without git.
pub const KEELSON_COMMIT: &str = include_str!(concat!(env!("OUT_DIR"), "/commit"));

/// The text of `--version`; the first line is what tools parse.
pub(crate) fn version() -> String {
    format!(
        "etcd Version: {ETCD_VERSION}\nKeelson Version: {KEELSON_VERSION}\nOS/Arch: {}/{}\nKeelson Commit: {KEELSON_COMMIT}\n",
        std::env::consts::OS,
        std::env::consts::ARCH
    )
}

const INTRODUCTION: &str = "\
Start a member:  keelson --name NAME --data-dir /var/lib/keelson

By default it serves the etcd API on http://localhost:2379, to local clients only.

Keelson accepts etcd's flags. `-name x`, `--name x` and `--name=x` are equivalent; a boolean flag takes a value only
after `=`. Each flag has an environment variable, such as ETCD_DATA_DIR for --data-dir; those of Keelson's own flags
start with KEELSON_ or ETCD_. A flag overrides its variable. With --config-file, other flags and variables are ignored.
Sizes accept units (8GiB, 16Mi, 1.5GB). Durations are written as 500ms, 1h30m or 7d.

Commands (run `keelson help COMMAND` for the flags of each):
";

/// The flags that a first cluster needs, each with its kind of value and a line of help.
const FIRST_FLAGS: [(&str, &str); 20] = [
    ("name NAME", "Name of this member"),
    ("data-dir DIR", "Directory for its data"),
    ("listen-client-urls URLS", "Where it listens for clients"),
    ("advertise-client-urls URLS", "Where clients reach it"),
    ("listen-peer-urls URLS", "Where it listens for the other members"),
    ("initial-advertise-peer-urls URLS", "Where the other members reach it"),
    ("initial-cluster NAME=URL,...", "All members, with their peer URLs"),
    ("initial-cluster-state STATE", "new to found a cluster, existing to join one"),
    ("initial-cluster-token TOKEN", "A name that is unique to this cluster"),
    ("cert-file FILE", "Certificate of the client port"),
    ("key-file FILE", "Its private key"),
    ("trusted-ca-file FILE", "CA of the clients' certificates"),
    ("client-cert-auth", "Authenticate clients by their certificates"),
    ("peer-cert-file FILE", "Certificate of the peer port"),
    ("peer-key-file FILE", "Its private key"),
    ("peer-trusted-ca-file FILE", "CA of the members' certificates"),
    ("peer-client-cert-auth", "Authenticate members by their certificates"),
    ("quota-backend-bytes SIZE", "Limit of the database's size"),
    ("auto-compaction-retention TIME", "How long history is kept"),
    ("config-file FILE", "Read all settings from this YAML file instead"),
];

/// The text of `-h`.
pub(crate) fn brief() -> String {
    let mut text =
        introduction() + "\nFlags for a first cluster (`keelson --help` lists all, with their defaults):\n";
    for (flag, about) in FIRST_FLAGS {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "  --{flag:<34}{about}");
    }
    text
}

fn introduction() -> String {
    COMMANDS
        .iter()
        .fold(INTRODUCTION.to_owned(), |text, (name, about)| text + &format!("  {name:<10}{about}\n"))
}

/// The text of `--help`.
pub(crate) fn help() -> String {
    let mut text = introduction();
    let command = Flags::command();
    let mut sections: Vec<&str> = Vec::new();
    for section in command.get_arguments().filter_map(clap::Arg::get_help_heading) {
        if !sections.contains(&section) {
            sections.push(section);
        }
    }
    // Keelson's own section closes the list, after those that etcd's users know.
    sections.dyn_sort_by_key(|section| *section == super::flags::OWN_SECTION);
    for section in sections {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "\n{section}:");
        for argument in
            command.get_arguments().filter(|argument| argument.get_help_heading() == Some(section))
        {
            describe(&mut text, argument);
        }
    }
    text
}

fn describe(text: &mut String, argument: &clap::Arg) {
    let Some(flag) = argument.get_long() else { return };
    let default =
        argument.get_default_values().first().and_then(|default| default.to_str()).unwrap_or_default();
    let mut words = argument.get_help().map(ToString::to_string).unwrap_or_default();
    if !words.ends_with('.') {
        words.push('.');
    }
    if let Some(reason) = no_effect_reason(flag) {
        let _ = write!(words, " No effect in Keelson: {reason}.");
    }
    if let Some(variable) = variable_of(argument).filter(|variable| variable.starts_with("KEELSON_")) {
        let _ = write!(words, " [{variable}]");
    }
    let _ = writeln!(text, "  --{flag} '{default}'");
    for line in wrap(&words, 112) {
        let _ = writeln!(text, "    {line}");
    }
}

/// Breaks `words` into lines of at most `width` characters, where words allow it.
fn wrap(words: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in words.split_whitespace() {
        let last = lines.last_mut().expect("never empty");
        if !last.is_empty() && last.chars().count() + 1 + word.chars().count() > width {
            lines.push(word.to_owned());
        } else {
            if !last.is_empty() {
                last.push(' ');
            }
            last.push_str(word);
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_names_every_flag_and_teaches_a_start() {
        let text = help();
        assert!(text.starts_with("Start a member:  keelson --name NAME --data-dir"), "{text}");
        for argument in Flags::command().get_arguments() {
            let flag = argument.get_long().expect("every flag has a long name");
            assert!(text.contains(&format!("\n  --{flag} '")), "--{flag}");
            assert!(argument.get_help().is_some(), "--{flag} has no help");
            assert!(argument.get_help_heading().is_some(), "--{flag} has no section");
        }
        let order: Vec<usize> = [
            "\nMember:",
            "\nClustering:",
            "\nSecurity:",
            "\nAuth:",
            "\nMonitoring:",
            "\nLogging:",
            "\nFeatures:",
            "\nUnsafe:",
            "\nKeelson:",
        ]
        .iter()
        .map(|section| text.find(section).expect(section))
        .collect();
        assert!(order.is_sorted(), "{order:?}");
        assert!(text.lines().all(|line| line.chars().count() <= 120), "wrapped");
    }

    #[test]
    fn brief_help_has_real_flags_and_every_command() {
        let (brief, all) = (brief(), help());
        for (flag, _) in FIRST_FLAGS {
            let name = flag.split(' ').next().expect("a name");
            assert!(all.contains(&format!("\n  --{name} '")), "--{name} is no flag");
        }
        assert_eq!(brief.matches("\n  --").count(), 20);
        assert!(COMMANDS.iter().all(|(name, _)| brief.contains(&format!("\n  {name} "))), "{brief}");
        assert!(brief.lines().count() < 60, "{brief}");
    }

    #[test]
    fn version_begins_with_what_tools_parse() {
        let version = version();
        let lines: Vec<&str> = version.lines().collect();
        assert_eq!(lines[0], "etcd Version: 3.7.3");
        assert_eq!(lines[1], format!("Keelson Version: {KEELSON_VERSION}"));
    }

    #[test]
    fn words_are_wrapped() {
        for (words, want) in [
            ("", vec![""]),
            ("a b", vec!["a b"]),
            ("aaa bbb ccc", vec!["aaa", "bbb", "ccc"]),
            ("toolong a b", vec!["toolong", "a b"]),
        ] {
            assert_eq!(wrap(words, 4), want, "{words:?}");
        }
    }
}
