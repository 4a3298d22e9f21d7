//! The subcommands of `keelson`. `check` and `inspect` read an offline data directory; `import`, `restore`,
//! `migrate` and `salvage` create one; `recover` changes one; the others are clients of a running cluster.
//!
//! Shared helpers: `document`, `endpoints`, `flags`, `output`, `progress`, `table`, `waiting`, `failure`.
//!
//! `check` and `inspect` write nothing, not even a lock file, and reject a directory that is in use. Results
//! go to stdout, as text or JSON; progress and errors go to stderr. The exit code is 0 on success, 1 for a
//! corrupt or unreadable directory, and 2 for a usage error.

mod backup;
mod backup_list;
mod backup_offline;
mod bump;
mod check;
mod diff;
mod doctor;
mod document;
mod du;
mod endpoints;
mod failure;
mod flags;
mod format1;
mod groups;
mod history;
mod identity;
mod import;
mod inspect;
mod migrate;
mod mirror;
mod moment;
pub mod output;
mod password;
mod policy;
mod progress;
mod ranges;
mod recover;
mod restore;
mod restore_keys;
mod retention;
mod salvage;
mod selection;
mod separator;
mod sets;
mod space;
mod table;
mod target;
mod top;
mod versions;
mod waiting;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use engine::disk::{DirDisk, Disk};
use failure::Failure;

use crate::util::units::bytes;

/// The usage text that follows a command-line error.
const USAGE: &str = "\
Usage: keelson check DIR [--json]     check an offline data directory, or all backups in DIR, for corruption
       keelson inspect DIR [--json]   show the contents of an offline data directory
       keelson help                   list all commands

Options:
      --json             Print the report as JSON
      --identity <FILE>  For check: also verify the data in encrypted backups, with this private key; repeatable

DIR is not modified. Exit codes: 0 intact, 1 corrupt, unreadable or in use, 2 usage error.";

/// A subcommand with its parsed arguments.
#[derive(Debug, PartialEq, Eq)]
struct Command {
    what: What,
    directory: PathBuf,
    json: bool,
    identities: Vec<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum What {
    Check,
    Inspect,
}

/// Runs the subcommand that `args` (without the binary's name) begin with; `None` if there is none.
pub fn run(args: &[OsString]) -> Option<ExitCode> {
    let what = match args.first()?.to_str()? {
        "help" => return help(args.get(1)?),
        "import" => return Some(end(import::run(&args[1..]))),
        "migrate" => return Some(end(migrate::run(&args[1..]))),
        "mirror" => return Some(end(mirror::run(&args[1..]))),
        "backup" => return Some(end(backup::run(&args[1..]))),
        "restore" => return Some(end(restore::run(&args[1..]))),
        "recover" => return Some(end(recover::run(&args[1..]))),
        "salvage" => return Some(salvage::run(&args[1..]).unwrap_or_else(|failure| end(Err(failure)))),
        "diff" => return Some(end(diff::run(&args[1..]))),
        "doctor" => return Some(doctor::run(&args[1..])),
        "du" => return Some(end(du::run(&args[1..]))),
        "history" => return Some(end(history::run(&args[1..]))),
        "ranges" => return Some(end(ranges::run(&args[1..]))),
        "groups" => return Some(end(groups::run(&args[1..]))),
        "sets" => return Some(end(sets::run(&args[1..]))),
        "policy" => return Some(end(policy::run(&args[1..]))),
        "top" => return Some(end(top::run(&args[1..]))),
        "versions" => return Some(end(versions::run(&args[1..]))),
        "check" => What::Check,
        "inspect" => What::Inspect,
        _ => return None,
    };
    let command = match parse(what, &args[1..]) {
        Ok(Some(command)) => command,
        Ok(None) => return Some(output::finish(&format!("{USAGE}\n"), ExitCode::SUCCESS)),
        Err(text) => {
            output::report(&format!("{text}\n{USAGE}"));
            return Some(ExitCode::from(2));
        }
    };
    let Command { what, directory, json, identities } = &command;
    let found = match (what, crate::backup::holds_backups(directory)) {
        (_, false) if !identities.is_empty() => Err("--identity is for encrypted backups, and the directory has none".to_owned()),
        (What::Check, false) => check::run(directory, *json).map_err(|error| error.to_string()),
        (What::Inspect, false) => inspect::run(directory, *json).map_err(|error| error.to_string()),
        (What::Check, true) => backup::check_all(directory, identities, *json).map_err(|error| error.to_string()),
        (What::Inspect, true) => {
            Err("the directory contains backups, not member data; list them with `keelson backup --list --to DIR`"
                .to_owned())
        }
    };
    Some(match found {
        Ok((text, whole)) => output::finish(&text, if whole { ExitCode::SUCCESS } else { ExitCode::FAILURE }),
        Err(error) => {
            output::report(&format!("keelson: {error}"));
            ExitCode::FAILURE
        }
    })
}

/// Implements `keelson help COMMAND`: prints the command's help, or lists the commands if it is unknown.
fn help(command: &OsString) -> Option<ExitCode> {
    let is_known = crate::config::COMMANDS.iter().any(|(name, _)| command == name);
    if is_known {
        return run(&[command.clone(), "--help".into()]);
    }
    let names: Vec<&str> = crate::config::COMMANDS.iter().map(|(name, _)| *name).collect();
    eprintln!("{command:?} is not a command; the commands are: {}", names.join(", "));
    Some(ExitCode::from(2))
}

/// Prints a subcommand's result, and returns its exit code.
fn end(result: Result<String, Failure>) -> ExitCode {
    match result {
        Ok(text) => output::finish(&text, ExitCode::SUCCESS),
        Err(Failure { text, code: 0 }) => {
            // Help shows the values of variables.
            output::finish(
                &format!("{}\n", crate::util::redact::credentials(text.trim_end())),
                ExitCode::SUCCESS,
            )
        }
        Err(Failure { text, code }) => {
            output::report(text.trim_end());
            ExitCode::from(code)
        }
    }
}

/// Runs an async subcommand on a single-threaded runtime.
fn block_on<T>(command: impl Future<Output = T>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::failed(&error))?;
    let result = runtime.block_on(command);
    // A thread may still wait for a line on stdin.
    runtime.shutdown_background();
    Ok(result)
}

/// Parses the arguments after the subcommand; `None` if help is requested.
fn parse(what: What, words: &[OsString]) -> Result<Option<Command>, String> {
    let (mut directory, mut json) = (None, false);
    let (mut words, mut identities) = (words.iter(), Vec::new());
    while let Some(word) = words.next() {
        match word.to_str() {
            Some("--help" | "-help" | "-h") => return Ok(None),
            Some("--json" | "-json") => json = true,
            Some("--identity") if what == What::Check => {
                identities.push(words.next().ok_or("--identity needs a file")?.into())
            }
            Some(flag) if what == What::Check && flag.starts_with("--identity=") => {
                identities.push(flag["--identity=".len()..].into())
            }
            Some(flag) if flag.starts_with('-') => return Err(format!("{flag:?} is not a valid flag")),
            _ if directory.is_some() => {
                return Err(format!("unexpected argument {}: expected one directory", word.display()));
            }
            _ => directory = Some(PathBuf::from(word)),
        }
    }
    let directory = directory.ok_or("missing argument DIR, the data directory")?;
    Ok(Some(Command { what, directory, json, identities }))
}

/// Opens a data directory read-only. Rejects an etcd data directory.
fn open(directory: &std::path::Path) -> engine::Result<Arc<dyn Disk>> {
    let disk = DirDisk::open_read_only(&crate::import::store_dir(directory))?;
    crate::recover::check_finished(&disk)?;
    let names = disk.list().map_err(|error| engine::Error::io("data directory", &error))?;
    if names.iter().any(|name| name == "member") {
        let text = format!(
            "{} is an etcd data directory; use etcdutl on it, or convert it with `keelson import`",
            directory.display()
        );
        return Err(engine::Error::refused(text));
    }
    Ok(Arc::new(disk))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_read_or_refused() {
        let command = |directory: &str, json| {
            Ok(Some(Command {
                what: What::Check,
                directory: PathBuf::from(directory),
                json,
                identities: Vec::new(),
            }))
        };
        for (words, want) in [
            (&["d"][..], command("d", false)),
            (&["d", "--json"], command("d", true)),
            (&["-json", "d"], command("d", true)),
            (&["d", "--help"], Ok(None)),
            (&[], Err("missing argument DIR, the data directory".to_owned())),
            (&["d", "e"], Err("unexpected argument e: expected one directory".to_owned())),
            (&["d", "--fix"], Err("\"--fix\" is not a valid flag".to_owned())),
        ] {
            let words: Vec<OsString> = words.iter().map(OsString::from).collect();
            assert_eq!(parse(What::Check, &words), want, "{words:?}");
        }
        assert!(run(&[OsString::from("--name")]).is_none(), "a flag is no command");
        assert!(run(&[]).is_none());
    }

    #[test]
    fn sizes_are_told_for_people() {
        for (count, want) in [(0, "0 B"), (1023, "1023 B"), (1024, "1.0 KiB"), (67_108_864, "64.0 MiB")] {
            assert_eq!(bytes(count), want);
        }
    }
}
