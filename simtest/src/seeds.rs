//! `simtest seeds`: runs one world for each seed, in parallel child processes.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;

use serde::Serialize;
use simtest::checkers::{GUARANTEES, MODEST_CLIENT, OF_AVAILABILITY, OF_NOISE, OF_ONE_MEMBER, OF_RECOVERY};
use simtest::cli::{SeedsArguments, WorldArguments};
use simtest::world::{Coverage, Plan};

use crate::child::{self, Told};
use crate::floors;
use crate::simulate::print_json;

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
pub(crate) fn run(arguments: &SeedsArguments) -> Result<ExitCode, String> {
    let world = &arguments.world;
    let jobs = arguments.jobs.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    let next = AtomicU64::new(arguments.seeds.start);
    let (tell, told) = mpsc::channel();
    let mut summary = Summary::default();
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            let (tell, next) = (tell.clone(), &next);
            scope.spawn(move || {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= arguments.seeds.end {
                        return;
                    }
                    // The receiver outlives all workers.
                    let _ = tell.send((seed, child::run(&words(seed, world))));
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
    let is_timed = arguments.seeds.clone().any(|seed| Plan::new(seed, world.members).lies_from_ms.is_none());
    summary.below_floor =
        floors::missed(&floors::of_world(world, is_timed), &summary.coverage, summary.seeds);
    if !world.repair {
        note_idle_checkers(&mut summary, arguments, is_timed);
    }
    if world.members == 3 && world.sets == 1 && !world.noisy {
        summary.below_floor.extend(floors::missed(&floors::COPY_FLOORS, &summary.coverage, summary.seeds));
    }
    print_json("summary", &summary, summary.failed.is_empty() && summary.below_floor.is_empty())
}

/// The arguments that run the `world` of `seed`.
fn words(seed: u64, world: &WorldArguments) -> Vec<String> {
    let WorldArguments { members, groups, sets, noisy, compression, repair } = *world;
    let mut words = vec!["run".to_owned(), format!("--seed={seed}")];
    words.extend([format!("--members={members}"), format!("--groups={groups}")]);
    words.extend((sets > 1).then(|| format!("--sets={sets}")));
    let switches = [(noisy, "--noisy"), (compression, "--compression"), (repair, "--repair")];
    words.extend(switches.into_iter().filter(|(is_on, _)| *is_on).map(|(_, flag)| flag.to_owned()));
    words
}

/// Notes the checkers that checked nothing.
fn note_idle_checkers(
    summary: &mut Summary,
    SeedsArguments { seeds, world, .. }: &SeedsArguments,
    is_timed: bool,
) {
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
