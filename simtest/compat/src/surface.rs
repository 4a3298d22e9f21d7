//! Reads `surface.txt`, the documented interfaces of the last release: one per line, after a word for its kind.

/// The rest of the lines of one kind. Panics if there are none.
pub fn listed(kind: &str) -> Vec<&'static str> {
    let lines = include_str!("../surface.txt").lines();
    let lines: Vec<_> = lines.filter_map(|line| line.strip_prefix(kind)?.strip_prefix(' ')).collect();
    assert!(!lines.is_empty(), "no {kind} is listed");
    lines
}

/// Panics unless `binary` has every subcommand and flag that it had in the last release.
///
/// `help` returns the output of a command line, which starts with `binary` and ends with `--help`.
pub fn assert_commands_exist(binary: &str, help: impl Fn(&[&str]) -> String) {
    let (flags, mut checked) = (listed("flag"), 0);
    for command in listed("command").into_iter().filter(|it| it.split(' ').next() == Some(binary)) {
        let help = help(&command.split(' ').chain(["--help"]).collect::<Vec<_>>());
        assert!(help.contains(command), "{command} is gone: {help}");
        let declared = declared_flags(&help);
        for (_, flag) in flags.iter().filter_map(|line| line.rsplit_once(' ')).filter(|it| it.0 == command) {
            assert!(declared.contains(&flag), "{command} {flag} is gone");
            checked += 1;
        }
    }
    assert!(checked > 0, "no flag of {binary} is listed");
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
