//! The permissions of what the server and its subcommands write.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::common::bolt::saved;
use crate::common::program::{Running, member, port};
use crate::common::{Connection, block_on, local, paths, served_with, settings};

/// The binary under a umask that hides nothing.
fn keelson(args: &[String]) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", "umask 0 && exec \"$0\" \"$@\"", env!("CARGO_BIN_EXE_keelson")]);
    command.args(args).env_clear().stdin(Stdio::null()).stderr(Stdio::piped());
    command
}

/// Runs a subcommand that must succeed; returns its stderr.
fn run(words: &[&str], path: &Path, more: &[String]) -> String {
    let words: Vec<String> = words.iter().map(|&word| word.to_owned()).collect();
    let output = keelson(&words).arg(path).args(more).output().expect("it runs");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{words:?}: {stderr}");
    stderr
}

fn mode(path: &Path) -> u32 {
    path.metadata().expect("it exists").permissions().mode() & 0o777
}

/// Gives a directory the modes that earlier versions left; creates it if necessary.
fn open_up(directory: &Path) {
    std::fs::create_dir_all(directory).expect("created");
    for path in paths(directory).iter().map(PathBuf::as_path).chain([directory]) {
        let mode = if path.is_dir() { 0o755 } else { 0o644 };
        std::fs::set_permissions(path, Permissions::from_mode(mode)).expect("changed");
    }
}

fn assert_private(directory: &Path) {
    assert_eq!(mode(directory), 0o700, "{directory:?}");
    let files = paths(directory);
    assert!(files.len() > 3, "{directory:?} has data");
    for file in files {
        assert_eq!(mode(&file), if file.is_dir() { 0o700 } else { 0o600 }, "{file:?}");
    }
}

#[test]
fn data_and_backups_are_private_to_their_owner() {
    let root = tempfile::tempdir().expect("a directory");
    let (data, backups, snapshot) =
        (root.path().join("data"), root.path().join("backups"), root.path().join("db"));
    let client = port();
    let args = member(root.path(), client, port());
    let endpoints = [format!("--endpoints=127.0.0.1:{client}")];
    // First an empty 0755 data directory and no backup directory; then both as an earlier version left them.
    for _ in 0..2 {
        open_up(&data);
        let (running, _) = Running::ready(&mut keelson(&args));
        assert!(!run(&["backup", "--to"], &backups, &endpoints).contains("warning"));
        let file = block_on(async { saved(Connection::new(local(client)).await).await });
        std::fs::write(&snapshot, file).expect("written");
        running.end("TERM");
        assert_private(&data);
        assert_private(&backups);
        open_up(&backups);
    }
    for (command, source) in [("restore", &backups), ("import", &snapshot)] {
        let target = root.path().join(command);
        open_up(&target.join("data"));
        run(&[command, "--from"], source, &member(&target, port(), port()));
        assert_private(&target.join("data"));
    }
    assert_eq!(mode(&backups), 0o755, "a source is only read");
}

#[test]
fn a_shared_directory_keeps_its_mode_with_a_warning() {
    let root = tempfile::tempdir().expect("a directory");
    let (data, backups) = (root.path().join("data"), root.path().join("backups"));
    let client = port();
    let args = member(root.path(), client, port());
    Running::ready(&mut keelson(&args)).0.end("TERM");
    for directory in [&data, &backups] {
        std::fs::create_dir_all(directory).expect("created");
        std::fs::write(directory.join("notes"), "").expect("written");
        open_up(directory);
    }
    let (running, lines) = Running::ready(&mut keelson(&args));
    assert!(lines.find("permissions are too open").contains("notes"));
    let stderr = run(&["backup", "--to"], &backups, &[format!("--endpoints=127.0.0.1:{client}")]);
    assert!(stderr.contains("warning: cannot restrict"), "{stderr}");
    running.end("TERM");
    for directory in [&data, &backups] {
        assert_eq!(mode(directory), 0o755);
        for file in paths(directory) {
            // The backup's checkpoint stays if the member stops before it is removed.
            let private = if file.is_dir() { 0o700 } else { 0o600 };
            assert_eq!(mode(&file), if file.ends_with("notes") { 0o644 } else { private }, "{file:?}");
        }
    }
}

#[test]
fn a_start_removes_only_what_the_server_wrote() {
    let root = tempfile::tempdir().expect("a directory");
    let (data, args) = (root.path().join("data"), member(root.path(), port(), port()));
    for (names, are_kept) in [
        ("names.sort export.tab installer.run video.seg", true),
        ("checkpoint/LOCK checkpoint/00000001.seg 00000000.sort", false),
        ("names.sort export.tab 2024.run checkpoint/CURRENT checkpoint/model.bin", true),
    ] {
        let listed = || names.split(' ').map(|name| data.join(name));
        for path in listed() {
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            std::fs::write(path, "content").expect("written");
        }
        Running::ready(&mut keelson(&args)).0.end("TERM");
        listed().for_each(|path| assert_eq!(path.exists(), are_kept, "{path:?}"));
    }
}

#[test]
fn an_embedded_server_ignores_a_change_of_the_working_directory() {
    const CHILD: &str = "OWNS_WORKING_DIRECTORY";
    // All threads share the working directory, so the test runs itself in a process of its own.
    if std::env::var_os(CHILD).is_none() {
        let mut child = Command::new(std::env::current_exe().expect("a path"));
        let output = child.arg("an_embedded_server_ignores").env(CHILD, "1").output().expect("it runs");
        return assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
    }
    let [first, second] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    std::env::set_current_dir(&first).expect("changed");
    served_with(settings(Path::new("data")), first, async |running| {
        std::env::set_current_dir(&second).expect("changed");
        let backups = second.path().join("backups");
        run(&["backup", "--to"], &backups, &[format!("--endpoints={}", running.client)]);
        assert_eq!(paths(second.path()), [backups]);
    });
}
