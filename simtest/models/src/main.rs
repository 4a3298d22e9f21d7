//! Runs many seeds of the models, and reports their coverage.
//!
//!     models [--model groups|sets] [--from SEED] [--runs 5000] [--steps N] [--bug NAME] [--trace]
//!
//! Fails if a promise was broken, or if an event stayed below its coverage floor. With a bug it runs the
//! model that has it, says how many runs caught it, and fails if none did.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::process::ExitCode;

use models::sets;

struct Options {
    has_groups: bool,
    has_sets: bool,
    from: u64,
    runs: u64,
    steps: Option<u32>,
    group_bug: Option<models::Bug>,
    set_bug: Option<sets::Bug>,
    traced: bool,
}

fn options() -> Result<Options, String> {
    let mut options = Options {
        has_groups: true,
        has_sets: true,
        from: 0,
        runs: 5_000,
        steps: None,
        group_bug: None,
        set_bug: None,
        traced: false,
    };
    let mut arguments = std::env::args().skip(1);
    while let Some(name) = arguments.next() {
        if name == "--trace" {
            options.traced = true;
            continue;
        }
        let value = arguments.next().ok_or(format!("{name} needs a value"))?;
        let number = value.parse::<u64>().map_err(|_| format!("{name}: {value} is not a number"));
        match name.as_str() {
            "--from" => options.from = number?,
            "--runs" => options.runs = number?,
            "--steps" => {
                options.steps = Some(number?.try_into().map_err(|_| format!("{name}: {value} is too large"))?)
            }
            "--model" if value == "groups" => options.has_sets = false,
            "--model" if value == "sets" => options.has_groups = false,
            "--model" => return Err(format!("there is no model {value}; there are groups and sets")),
            "--bug" => {
                let (of_groups, of_sets) = (models::Bug::ALL, sets::Bug::ALL);
                (options.group_bug, options.set_bug) = (named(of_groups, &value), named(of_sets, &value));
                if options.group_bug.is_none() && options.set_bug.is_none() {
                    return Err(format!(
                        "there is no bug {value}; groups have {of_groups:?}, sets have {of_sets:?}"
                    ));
                }
                options.has_groups &= options.group_bug.is_some();
                options.has_sets &= options.set_bug.is_some();
            }
            _ => return Err(format!("{name} is not an option")),
        }
    }
    if !options.has_groups && !options.has_sets {
        return Err("--model and --bug name different models; give only one".to_owned());
    }
    Ok(options)
}

fn main() -> ExitCode {
    let options = match options() {
        Ok(options) => options,
        Err(wrong) => {
            eprintln!("{wrong}");
            return ExitCode::from(2);
        }
    };
    let Options { runs, steps, traced, .. } = options;
    let mut passed = true;
    if options.has_groups {
        let (mut tally, bug) = (models::Tally::default(), options.group_bug);
        let broken = explore("groups", &options, |seed| {
            let outcome = models::run(models::Plan { seed, steps: steps.unwrap_or(4_000), bug, traced });
            tally.add(&outcome.tally);
            (outcome.trace, outcome.broken)
        });
        passed &= if bug.is_some() { broken > 0 } else { is_covered(tally.lines(runs)) && broken == 0 };
    }
    if options.has_sets {
        let (mut tally, bug) = (sets::Tally::default(), options.set_bug);
        let broken = explore("sets", &options, |seed| {
            let outcome = sets::run(sets::Plan { seed, steps: steps.unwrap_or(10_000), bug, traced });
            tally.add(&outcome.tally);
            (outcome.trace, outcome.broken)
        });
        passed &= if bug.is_some() { broken > 0 } else { is_covered(tally.lines(runs)) && broken == 0 };
    }
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn named<B: Copy + Debug>(bugs: &[B], name: &str) -> Option<B> {
    bugs.iter().copied().find(|bug| format!("{bug:?}") == name)
}

/// Runs the seeds, and returns how many broke a promise. `run` gives a seed's trace and broken promise.
fn explore(model: &str, options: &Options, mut run: impl FnMut(u64) -> (String, Option<String>)) -> usize {
    let mut broken: BTreeMap<u64, String> = BTreeMap::new();
    for seed in options.from..options.from + options.runs {
        let (trace, promise) = run(seed);
        print!("{trace}");
        broken.extend(promise.map(|promise| (seed, promise)));
    }
    for (seed, promise) in broken.iter().take(20) {
        println!("seed {seed}: {promise}");
    }
    println!("{model}: {} runs, {} with a broken promise", options.runs, broken.len());
    broken.len()
}

/// Prints each event's count, and returns whether all reached their floors.
fn is_covered(lines: impl Iterator<Item = (impl Debug, u64, u64)>) -> bool {
    let mut is_covered = true;
    for (event, count, floor) in lines {
        let verdict = if count < floor { "  TOO RARE" } else { "" };
        is_covered &= count >= floor;
        println!("{count:>12}  {event:?} (at least {floor}){verdict}");
    }
    is_covered
}
