//! The embedded engine beside fjall, redb and sled. Writes `engine.md`, `engine.svg` and `engine.json`.
//!
//! `stores` gives the engines one interface, `workload` measures one of them, `reads` compares their reads
//! after reopening, and `page` reports. Each run of a workload is a process of its own, so that its peak memory
//! is one engine's. The feature `engines` keeps fjall and redb out of every other build.

mod page;
mod reads;
mod stores;
#[path = "../../src/compare/svg.rs"]
mod svg;
mod workload;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Parser;
use serde::Serialize;

use stores::Engine;
use workload::{KeyForm, Outcome, Workload};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Compare the embedded engine with fjall, redb and sled
#[derive(Parser)]
struct Flags {
    /// Directory for the page, the plot and the samples
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/benchmarks"))]
    out: PathBuf,
    /// Directory for the stores, on the disk to measure
    #[arg(long, default_value = env!("CARGO_TARGET_TMPDIR"))]
    data_dir: PathBuf,
    /// Keys of the basic workload
    #[arg(long, default_value_t = 500_000, value_parser = clap::value_parser!(u64).range(1000..=100_000_000))]
    keys: u64,
    /// Rounds of reads from reopened stores; 0 skips a workload
    #[arg(long, default_value_t = 5)]
    read_rounds: u8,
    /// Rounds with default options
    #[arg(long, default_value_t = 5)]
    default_rounds: u8,
    /// Rounds with caches of 64 MiB
    #[arg(long, default_value_t = 0)]
    small_cache_rounds: u8,
    /// Rounds with caches of 1 GiB
    #[arg(long, default_value_t = 0)]
    large_cache_rounds: u8,
    /// Rounds with values of 4 KiB and a tenth of the keys
    #[arg(long, default_value_t = 0)]
    large_value_rounds: u8,
    /// Rounds with keys of 80 bytes that share long prefixes
    #[arg(long, default_value_t = 0)]
    long_key_rounds: u8,
    /// Rounds with ten times the keys
    #[arg(long, default_value_t = 5)]
    many_key_rounds: u8,
    /// Seconds after which an unfinished load ends an engine's rounds of that workload
    #[arg(long, default_value_t = 600)]
    load_seconds_max: u64,
    /// Measure one engine and workload, given as JSON, in this process
    #[arg(long, hide = true)]
    run: Option<String>,
    /// `cargo bench` passes this
    #[arg(long = "bench", hide = true)]
    _bench: bool,
}

/// A workload, and what its rounds measured.
#[derive(Serialize)]
struct Case {
    title: &'static str,
    rounds: u8,
    workload: Workload,
    outcomes: Vec<(Engine, Outcome)>,
}

fn main() -> Result<()> {
    let flags = Flags::parse();
    if let Some(run) = &flags.run {
        let (engine, workload): (Engine, Workload) = serde_json::from_str(run)?;
        println!("{}", serde_json::to_string(&workload.run(engine, &flags.data_dir)?)?);
        return Ok(());
    }
    std::fs::create_dir_all(&flags.out)?;
    let Flags { keys, load_seconds_max, read_rounds, .. } = flags;
    let basic = Workload {
        keys,
        key_form: KeyForm::Random,
        commit_keys: keys / 10,
        value_bytes: 150,
        cache_bytes: None,
        load_seconds_max,
    };
    let cached = |bytes| Workload { cache_bytes: Some(bytes), ..basic };
    let large_values = Workload { keys: keys / 10, commit_keys: keys / 100, value_bytes: 4096, ..basic };
    let mut arguments =
        format!("--keys {keys} --load-seconds-max {load_seconds_max} --read-rounds {read_rounds} \\\n ");
    let reads = if read_rounds > 0 { reads::run(keys, read_rounds, &flags.data_dir)? } else { Vec::new() };
    let mut cases = Vec::new();
    for (title, flag, rounds, workload) in [
        ("Default options", "default", flags.default_rounds, basic),
        ("Equal caches of 64 MiB", "small-cache", flags.small_cache_rounds, cached(64 << 20)),
        ("Equal caches of 1 GiB", "large-cache", flags.large_cache_rounds, cached(1 << 30)),
        ("Values of 4 KiB", "large-value", flags.large_value_rounds, large_values),
        (
            "Keys like Kubernetes'",
            "long-key",
            flags.long_key_rounds,
            Workload { key_form: KeyForm::Path, ..basic },
        ),
        ("Ten times the keys", "many-key", flags.many_key_rounds, Workload { keys: 10 * keys, ..basic }),
    ] {
        arguments += &format!(" --{flag}-rounds {rounds}");
        let mut outcomes = Vec::new();
        for round in 0..usize::from(rounds) {
            for engine in Engine::ALL.into_iter().cycle().skip(round).take(Engine::ALL.len()) {
                if outcomes
                    .iter()
                    .any(|(of, outcome)| *of == engine && matches!(outcome, Outcome::TimedOut { .. }))
                {
                    continue;
                }
                let outcome = run_in_child(engine, workload, &flags.data_dir)?;
                eprintln!("{title}, round {}, {}: {outcome:.0?}", round + 1, engine.name());
                outcomes.push((engine, outcome));
            }
        }
        cases.extend((rounds > 0).then_some(Case { title, rounds, workload, outcomes }));
    }
    let samples = serde_json::json!({ "reads": reads, "cases": cases });
    std::fs::write(flags.out.join("engine.json"), samples.to_string() + "\n")?;
    std::fs::write(flags.out.join("engine.svg"), page::plot(&cases))?;
    Ok(std::fs::write(flags.out.join("engine.md"), page::markdown(&reads, keys, &cases, &arguments)?)?)
}

fn run_in_child(engine: Engine, workload: Workload, data_dir: &Path) -> Result<Outcome> {
    let directory = tempfile::tempdir_in(data_dir)?;
    let output = Command::new(std::env::current_exe()?)
        .args(["--run", &serde_json::to_string(&(engine, workload))?, "--data-dir"])
        .arg(directory.path())
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(format!("the run of {} failed: {}", engine.name(), output.status).into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}
