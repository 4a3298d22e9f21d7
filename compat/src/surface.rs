//! Reads the `surface.txt` of the releases: one interface per line, after a word for its kind.

#![allow(clippy::disallowed_methods, reason = "reads files of the repository for tests")]

use std::path::{Path, PathBuf};

/// The commits of all releases, oldest first.
pub const RELEASES: &[&str] = &[
    "c6e6d92", "1068678", "26b16b3", "26ac069", "5bcff03", "76b3ec2", "d0553f03", "30f283f4", "d1a992d1",
    "09fabe97",
];

/// The path of a file that was recorded for `release`.
pub fn release_file(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("releases").join(release).join(name)
}

/// The rest of the release's lines of one kind. Panics if there are none.
pub fn listed(release: &str, kind: &str) -> Vec<String> {
    let text = std::fs::read_to_string(release_file(release, "surface.txt")).expect("a recorded release");
    let start = format!("{kind} ");
    let lines: Vec<String> =
        text.lines().filter_map(|line| line.strip_prefix(&start)).map(str::to_owned).collect();
    assert!(!lines.is_empty(), "{release} lists no {kind}");
    lines
}

/// As [`listed`], for `first` and all later releases.
pub fn listed_since(first: &str, kind: &str) -> Vec<String> {
    let start = RELEASES.iter().position(|release| *release == first).expect("a recorded release");
    RELEASES[start..].iter().flat_map(|release| listed(release, kind)).collect()
}

/// Panics unless `binary` has every subcommand and flag that it had in a release.
///
/// `help` returns the output of a command line, which starts with `binary` and ends with `--help`.
pub fn assert_commands_exist(binary: &str, help: impl Fn(&[&str]) -> String) {
    let mut checked = 0;
    for release in RELEASES {
        let flags = listed(release, "flag");
        for command in listed(release, "command").iter().filter(|it| it.split(' ').next() == Some(binary)) {
            let help = help(&command.split(' ').chain(["--help"]).collect::<Vec<_>>());
            assert!(help.contains(command), "{command} of {release} is gone: {help}");
            let declared = declared_flags(&help);
            for (_, flag) in
                flags.iter().filter_map(|line| line.rsplit_once(' ')).filter(|(of, _)| of == command)
            {
                assert!(declared.contains(&flag), "{command} {flag} of {release} is gone");
                checked += 1;
            }
        }
    }
    assert!(checked > 0, "no release lists a flag of {binary}");
}

/// The flags that have an entry in a help text. Descriptions, which may mention a removed flag, are indented
/// further.
fn declared_flags(help: &str) -> Vec<&str> {
    let entries = help.lines().filter(|line| (2..=6).contains(&(line.len() - line.trim_start().len())));
    let names =
        entries.flat_map(|line| line.trim_start().split(' ').take_while(|word| word.starts_with('-')));
    names.filter_map(|name| name.split([',', '[', '=', '.']).next()).collect()
}

#[test]
fn a_mention_does_not_declare_a_flag() {
    let help = "Use --a\n  -b, --bb <N>  Like --c\n      --d[=<X>]\n          --e is the opposite\n";
    assert_eq!(declared_flags(help), ["-b", "--bb", "--d"]);
}

#[test]
fn the_documented_paths_of_the_releases_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for release in RELEASES {
        let paths = std::fs::read_to_string(release_file(release, "paths.txt")).expect("a recorded release");
        let gone: Vec<&str> = paths.lines().filter(|path| !root.join(path).exists()).collect();
        assert!(gone.is_empty(), "the manual of {release} names {gone:?}");
    }
}
