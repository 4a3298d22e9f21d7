//! `cargo test-all [--rest] [--list] [--test=TARGET...] [--skip=FILTER...] [FILTER...]` runs the tests of both tiers, with all their cases.
//!
//! The quick tier is what `cargo test --workspace` runs. A test is in the slow tier if its target has `test = false`, or if it has
//! `#[ignore = "slow"]`. A test that is ignored for another reason is a system test, which `scripts/tests/run` runs.
//!
//! * `--rest` leaves out what the quick tier has run in full. It repeats the quick unit tests, which ran only some of their cases.
//! * `--list` prints each test with its tier, and runs none.
//! * `--test` selects a target, and builds no other. A filter selects the tests that have it in their name.
//!
//! The server's integration tests run in real time, and mostly wait. So three of them run on two cores, and the others run beside them at
//! a lower priority.

#![allow(clippy::disallowed_methods, reason = "a development tool, which the simulator never runs")]

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use serde_json::Value;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const USAGE: &str =
    "usage: cargo test-all [--rest] [--list] [--test=TARGET...] [--skip=FILTER...] [FILTER...]";

#[derive(Default)]
struct Options {
    is_rest: bool,
    only_lists: bool,
    targets: Vec<String>,
    filters: Vec<String>,
}

/// A test binary.
struct Binary {
    name: String,
    path: PathBuf,
    /// Its package's directory, in which it runs.
    directory: PathBuf,
    is_quick: bool,
    has_unit_tests: bool,
}

impl Binary {
    /// Whether its tests run in real time, and mostly wait.
    fn waits(&self) -> bool {
        self.directory.ends_with("server") && !self.has_unit_tests
    }
}

#[derive(Debug, Clone, Copy)]
enum Tier {
    Quick,
    Slow,
    System,
}

fn main() -> ExitCode {
    match run_all() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run_all() -> Result<()> {
    let mut options = Options::default();
    for argument in std::env::args().skip(1) {
        match argument.as_str() {
            "--rest" => options.is_rest = true,
            "--list" => options.only_lists = true,
            flag if flag.starts_with("--test=") => options.targets.push(argument),
            flag if flag.starts_with('-') && !flag.starts_with("--skip=") => return Err(USAGE.into()),
            _ => options.filters.push(argument),
        }
    }
    let (mut outcomes, mut failed) = (Vec::new(), Vec::new());
    let mut targets = Vec::from_iter(options.targets.iter().map(String::as_str));
    if targets.is_empty() {
        targets = vec!["--lib", "--bins", "--test=*"];
        if !options.is_rest
            && !options.only_lists
            && !cargo_test().args(["--doc", "--"]).args(&options.filters).status()?.success()
        {
            failed.push("doc tests".to_owned());
        }
        // This build replaces the `keelson` that the other tests start, so it runs first and alone.
        outcomes = run_each(&build(&["--features=pprof", "--test=profiles"])?, &options)?;
    }
    let (waiting, computing): (Vec<_>, Vec<_>) = build(&targets)?.into_iter().partition(Binary::waits);
    std::thread::scope(|scope| {
        let beside = scope.spawn(|| run_each(&computing, &options));
        outcomes.extend(run_each(&waiting, &options)?);
        outcomes.extend(beside.join().expect("it does not panic")?);
        Result::Ok(())
    })?;

    failed.extend(outcomes.iter().filter(|(_, has_passed)| !has_passed).map(|(name, _)| name.clone()));
    if !failed.is_empty() {
        return Err(format!("tests failed in: {}", failed.join(", ")).into());
    }
    if outcomes.is_empty() && !options.only_lists {
        return Err(format!("no test's name contains any of {:?}", options.filters).into());
    }
    Ok(())
}

/// The whole workspace: with fewer packages, cargo would select other features and compile the dependencies again.
fn cargo_test() -> Command {
    let mut command = Command::new(env!("CARGO"));
    command.args(["test", "--workspace"]).stderr(Stdio::inherit());
    // `cargo run` has set these for this package. Build scripts watch some of them, and would run again.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            command.env_remove(name);
        }
    }
    command
}

fn build(targets: &[&str]) -> Result<Vec<Binary>> {
    let output =
        cargo_test().args(["--no-run", "--message-format=json-render-diagnostics"]).args(targets).output()?;
    if !output.status.success() {
        return Err("the tests do not compile".into());
    }
    let mut binaries = Vec::new();
    for message in serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>() {
        let message = message?;
        let (Some(path), Some(manifest)) =
            (message["executable"].as_str(), message["manifest_path"].as_str())
        else {
            continue;
        };
        if message["profile"]["test"] == true {
            binaries.push(Binary {
                name: message["target"]["name"].as_str().ok_or("a target has no name")?.to_owned(),
                path: path.into(),
                directory: Path::new(manifest).parent().ok_or("a manifest has no directory")?.into(),
                is_quick: message["target"]["test"] == true,
                has_unit_tests: message["target"]["kind"][0] != "test",
            });
        }
    }
    Ok(binaries)
}

/// Runs the selected tests of one binary after another. Returns the name of each binary that has some, and whether they passed.
fn run_each(binaries: &[Binary], options: &Options) -> Result<Vec<(String, bool)>> {
    let mut outcomes = Vec::new();
    for binary in binaries {
        let mut selected = Vec::new();
        for (name, tier) in list(binary, &options.filters)? {
            match tier {
                _ if options.only_lists => println!("{tier:?} {} {name}", binary.name),
                Tier::Quick if options.is_rest && !binary.has_unit_tests => {}
                Tier::Quick | Tier::Slow => selected.push(name),
                Tier::System => {}
            }
        }
        if selected.is_empty() {
            continue;
        }
        let mut command = Command::new("nice");
        command
            .args(["-n", if binary.waits() { "0" } else { "10" }])
            .arg(&binary.path)
            .current_dir(&binary.directory);
        command.args(["--quiet", "--include-ignored", "--exact"]).args(selected);
        if binary.waits() && std::env::var_os("RUST_TEST_THREADS").is_none() {
            command.arg(format!("--test-threads={}", std::thread::available_parallelism()?.get() * 3 / 2));
        }
        // A percentage that `.cargo/config.toml` has lowered is raised, and a higher one stays.
        let output = command.env(tiers::PERCENT, tiers::cases(100).max(100).to_string()).output()?;
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        print!("== {} ({}){stdout}{stderr}", binary.name, output.status);
        outcomes.push((binary.name.clone(), output.status.success()));
    }
    Ok(outcomes)
}

/// The tests of `binary` that match `filters`. `--list` does not say why a test is ignored. `--bench` does, and runs no test either.
fn list(binary: &Binary, filters: &[String]) -> Result<Vec<(String, Tier)>> {
    let lines = |flag| -> Result<String> {
        let output = Command::new(&binary.path).args([flag, "--format=pretty"]).args(filters).output()?;
        if !output.status.success() {
            return Err(format!("failed to list the tests of {}: {}", binary.name, output.status).into());
        }
        Ok(String::from_utf8(output.stdout)?)
    };
    let (names, reasons) = (lines("--list")?, lines("--bench")?);
    let tier = |name: &str| -> Result<Tier> {
        let line = reasons.lines().find(|line| line.split(' ').nth(1) == Some(name));
        match line.and_then(|line| line.split_once(" ... ")).map(|(_, verdict)| verdict) {
            Some("ignored") if binary.is_quick => Ok(Tier::Quick),
            Some("ignored" | "ignored, slow") => Ok(Tier::Slow),
            Some(_) => Ok(Tier::System),
            None => Err(format!("{} does not report the tier of {name}", binary.name).into()),
        }
    };
    names
        .lines()
        .filter_map(|line| line.strip_suffix(": test"))
        .map(|name| Ok((name.to_owned(), tier(name)?)))
        .collect()
}
