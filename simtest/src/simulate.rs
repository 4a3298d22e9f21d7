//! `simtest run` and `simtest replay`: one simulated world in this process.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::ExitCode;

use rustix::process::{Resource, Rlimit, setrlimit};
use serde::Serialize;
use simtest::cli::{ReplayArguments, RunArguments, WorldArguments};
use simtest::world::{self, Plan, Report, Scenario, Trace};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// The CPU time limit of a world. It is many times what a terminating world needs.
const CPU_SECONDS_MAX: u64 = 600;

/// Runs the world of one seed and prints its report as JSON. Exits with 1 if a check failed, and with 2 if
/// the world could not run.
pub(crate) fn run(arguments: &RunArguments) -> Result<ExitCode, String> {
    let WorldArguments { members, groups, sets, noisy, compression, repair } = arguments.world;
    let draw = if arguments.calm { Plan::calm } else { Plan::new };
    let plan = draw(arguments.seed, members).with_groups(groups).with_sets(sets);
    let plan = if noisy { plan.with_noise() } else { plan };
    let plan = if repair {
        Scenario::of_repair(&plan)
    } else {
        Scenario::new(Plan { compresses: compression, ..plan })
    };
    if let Some(path) = &arguments.plan {
        store(&plan, path)?;
    }
    simulate(plan, arguments.trace.as_deref(), arguments.log.as_deref())
}

/// Runs the plan in a file, as [`run`] does.
pub(crate) fn replay(arguments: &ReplayArguments) -> Result<ExitCode, String> {
    simulate(load(&arguments.plan)?, arguments.trace.as_deref(), arguments.log.as_deref())
}

/// Reads and validates a plan file.
pub(crate) fn load(path: &Path) -> Result<Scenario, String> {
    let text = std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let scenario: Scenario =
        serde_json::from_slice(&text).map_err(|error| format!("{} is no plan: {error}", path.display()))?;
    scenario.check().map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(scenario)
}

pub(crate) fn store(plan: &Scenario, path: &Path) -> Result<(), String> {
    let text = serde_json::to_vec(plan).map_err(|error| error.to_string())?;
    std::fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
}

/// Prints `value`, which errors call `what`. The exit code is 1 unless it `is_good`.
pub(crate) fn print_json(what: &str, value: &impl Serialize, is_good: bool) -> Result<ExitCode, String> {
    let text = serde_json::to_string_pretty(value);
    println!("{}", text.map_err(|error| format!("the {what} can't be written: {error}"))?);
    Ok(if is_good { ExitCode::SUCCESS } else { ExitCode::from(1) })
}

fn simulate(plan: Scenario, trace: Option<&Path>, log: Option<&str>) -> Result<ExitCode, String> {
    log.map_or(Ok(()), tell_log).map_err(|error| format!("--log: {error}"))?;
    // Simulated time advances only when all tasks are idle, so only a CPU limit can end a busy loop.
    let limit = Rlimit { current: Some(CPU_SECONDS_MAX), maximum: Some(CPU_SECONDS_MAX) };
    setrlimit(Resource::Cpu, limit)
        .map_err(|error| format!("the time of a world can't be limited: {error}"))?;
    let report = in_a_world(plan, trace)?;
    print_json("report", &report, report.is_good())
}

/// Prints the members' logs to stderr, with simulated time in milliseconds. Logging does not affect the
/// trace.
fn tell_log(filter: &str) -> Result<(), String> {
    let filter = EnvFilter::try_new(filter).map_err(|error| error.to_string())?;
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(false);
    log.with_timer(WorldTime).try_init().map_err(|error| error.to_string())
}

/// Timestamps log lines with simulated time.
struct WorldTime;

impl FormatTime for WorldTime {
    fn format_time(&self, line: &mut Writer<'_>) -> std::fmt::Result {
        write!(line, "{}", world::system::now_ms())
    }
}

/// Runs `plan` on a new thread, so that libraries seed their thread-local generators from the simulation.
#[allow(clippy::disallowed_methods, reason = "the one thread that the world runs in")]
fn in_a_world(plan: Scenario, path: Option<&Path>) -> Result<Report, String> {
    let text = match path {
        None => None,
        Some(path) => {
            let file = create(path).map_err(|error| format!("{}: {error}", path.display()))?;
            Some(Box::new(BufWriter::new(file)) as Box<dyn Write + Send>)
        }
    };
    let trace = Trace::new(text);
    let traced = trace.clone();
    let thread = std::thread::Builder::new().name("world".to_owned());
    let running = thread.spawn(move || world::run(&plan, &traced)).map_err(|error| error.to_string())?;
    let report = running.join().map_err(|_| "the world itself panicked".to_owned())?;
    trace.flush().map_err(|error| format!("the trace can't be written: {error}"))?;
    Ok(report)
}

#[allow(clippy::disallowed_methods, reason = "a trace for people, outside the world")]
fn create(path: &Path) -> std::io::Result<File> {
    File::create(path)
}
