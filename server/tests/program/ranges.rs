//! `keelson ranges` and `keelson groups`, run against a member with three raft groups.

use std::process::Command;

use raft::Division;

use crate::common::{Running, served_with, settings};

/// What a command prints, and whether it says that it worked.
fn run(running: &Running, words: &str) -> (String, bool) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_keelson"));
    let done = command.args(words.split(' ')).arg("--endpoints").arg(running.client.to_string()).output();
    let done = done.expect("it runs");
    let text = if done.status.success() { done.stdout } else { done.stderr };
    (String::from_utf8(text).expect("text"), done.status.success())
}

#[test]
fn ranges_are_shown_and_changed_by_hand() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut settings = settings(dir.path());
    let origin = settings.bootstrap.as_mut().expect("it founds a cluster");
    origin.division = Division { groups: 3, boundaries: ["b", "c", "d"].map(str::to_owned).into() };
    served_with(settings, dir, async |running| {
        for (words, want) in [
            ("ranges move b --to 2", Ok("b              c        2      0")),
            ("ranges merge --at c", Ok("b              d        2      0")),
            ("ranges split --at bb", Ok("bb             d        2      0")),
            ("ranges", Ok("the beginning  b        0      0")),
            ("ranges --json", Ok(r#"{"group":2,"key":"bb","keys":0,"range_end":"d"}"#)),
            ("ranges merge --at b", Err("belongs to another raft group")),
            ("ranges move b --to 7", Err("no such raft group")),
            ("groups", Ok("GROUP  LEADER")),
            ("groups lead --group 1 --to 0", Ok("GROUP  LEADER")),
            ("groups lead --group 1 --to 99", Err("member")),
            ("groups lead --group 1 --to x", Err("hexadecimal")),
        ] {
            let (text, worked) = run(running, words);
            assert_eq!(worked, want.is_ok(), "{words}: {text}");
            let (Ok(part) | Err(part)) = want;
            assert!(text.contains(part), "{words}: {text}");
        }
    });
}
