//! `simtest seeds`: runs one world for each seed, in parallel child processes.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;

use serde::Serialize;
use simtest::checkers::{GUARANTEES, MODEST_CLIENT, OF_AVAILABILITY, OF_NOISE, OF_ONE_MEMBER, OF_RECOVERY};
use simtest::cli::SeedsArguments;
use simtest::world::{Coverage, Plan};

use crate::child::{self, Told};
use crate::simulate::refuse;

/// A progress line is printed after this many worlds.
const PROGRESS: u64 = 50;

/// The combined result of all worlds, which is printed as JSON.
#[derive(Debug, Default, Serialize)]
struct Summary {
    seeds: u64,
    simulated_s: u64,
    coverage: Coverage,
    judged: BTreeMap<String, u64>,
    /// The coverage counters that stayed below their required minimum.
    below_floor: Vec<String>,
    /// The failure message of each failed seed.
    failed: BTreeMap<u64, String>,
}

/// Runs a world for each seed and prints a summary as JSON. Exits with 1 if a world failed or coverage was
/// too low, and with 2 if the summary cannot be written.
pub(crate) fn run(arguments: &SeedsArguments) -> ExitCode {
    let world = &arguments.world;
    let jobs = arguments.jobs.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    let next = AtomicU64::new(arguments.seeds.start);
    let (members, groups) = (world.members.to_string(), world.groups.to_string());
    let (tell, told) = mpsc::channel();
    let mut summary = Summary::default();
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            let (tell, next, members, groups) = (tell.clone(), &next, &members, &groups);
            scope.spawn(move || {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= arguments.seeds.end {
                        return;
                    }
                    let seed_text = seed.to_string();
                    let mut words =
                        vec!["run", "--seed", &seed_text, "--members", members, "--groups", groups];
                    let sets = world.sets.to_string();
                    words.extend(world.noisy.then_some("--noisy"));
                    words.extend(world.compression.then_some("--compression"));
                    words.extend(world.repair.then_some("--repair"));
                    if world.sets > 1 {
                        words.extend(["--sets", &sets]);
                    }
                    let ran = child::run(&words);
                    // The receiver outlives all workers.
                    let _ = tell.send((seed, ran));
                }
            });
        }
        drop(tell);
        for (seed, ran) in told {
            summary.add(seed, ran);
            if arguments.until_failure && !summary.failed.is_empty() {
                next.store(arguments.seeds.end, Ordering::Relaxed);
            }
        }
    });
    if world.repair {
        summary.below_floor = summary.coverage.below_repair_floor(summary.seeds);
    } else {
        check_floors(&mut summary, arguments);
    }
    if world.members == 3 && world.sets == 1 && !world.noisy {
        summary.below_floor.extend(summary.coverage.below_copy_floor(summary.seeds));
    }
    match serde_json::to_string_pretty(&summary) {
        Ok(text) => println!("{text}"),
        Err(error) => return refuse(&format!("the summary can't be written: {error}")),
    }
    if summary.failed.is_empty() && summary.below_floor.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(1)
    }
}

/// Notes the events that were too rare, and the checkers that checked nothing.
fn check_floors(summary: &mut Summary, SeedsArguments { seeds, world, .. }: &SeedsArguments) {
    summary.below_floor = if world.noisy {
        summary.coverage.below_noisy_floor(summary.seeds)
    } else if world.sets > 1 {
        summary.coverage.below_set_floor(summary.seeds)
    } else {
        summary.coverage.below_floor(summary.seeds, world.members, world.groups)
    };
    let has_groups = world.groups > 1 || world.sets > 1;
    summary.below_floor.extend(summary.coverage.below_aim_floor(summary.seeds, world.members, has_groups));
    if world.compression {
        summary.below_floor.extend(summary.coverage.below_compression_floor(summary.seeds));
    }
    let is_timed = seeds.clone().any(|seed| Plan::new(seed, world.members).lies_from_ms.is_none());
    if is_timed {
        summary.below_floor.extend(summary.coverage.below_availability_floor(summary.seeds, world.members));
    }
    let of_availability = if is_timed { &OF_AVAILABILITY[..] } else { &[] };
    let is_judged = |guarantee: &&&str| world.members == 1 || !OF_ONE_MEMBER.contains(*guarantee);
    let recovers = |seed| !world.noisy && Plan::is_recovery(seed, world.members);
    let of_histories = if seeds.clone().all(recovers) { &[][..] } else { &GUARANTEES };
    let of_recovery = if seeds.clone().any(recovers) { &OF_RECOVERY[..] } else { &[] };
    let of_noise = OF_NOISE.iter().chain([&MODEST_CLIENT]).filter(|_| world.noisy);
    let idle = of_histories
        .iter()
        .chain(of_recovery)
        .chain(of_noise)
        .chain(of_availability)
        .filter(is_judged)
        .filter(|which| !summary.judged.contains_key(**which));
    summary.below_floor.extend(idle.map(|guarantee| format!("nothing was judged by {guarantee}")));
}

impl Summary {
    fn add(&mut self, seed: u64, ran: Result<Told, String>) {
        self.seeds += 1;
        let wrong = match ran {
            Ok(told) => {
                self.simulated_s += told.simulated_ms / 1000;
                self.coverage.add(&told.coverage);
                for (guarantee, things) in &told.judged {
                    *self.judged.entry(guarantee.clone()).or_default() += things;
                }
                told.wrong()
            }
            Err(error) => Some(error),
        };
        if let Some(wrong) = wrong {
            eprintln!("simtest: seed {seed}: {wrong}");
            self.failed.insert(seed, wrong);
        }
        if self.seeds.is_multiple_of(PROGRESS) {
            eprintln!("simtest: {} worlds, {} failed", self.seeds, self.failed.len());
        }
    }
}
