//! Runs one case on one server. The load runs in a child process, and this module adds the measurements that
//! its report lacks.

#![allow(clippy::disallowed_methods, reason = "reports of real programs")]

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rand::Rng as _;
use serde_json::{Value, json};
use testbed::Process;

use super::cases::{Case, Run};
use super::distance;
use super::machine::Others;
use super::members::Members;
use super::resume;
use super::runner::Options;
use super::samples::Side;
use super::upkeep::Upkeep;
use crate::beside::background::space_is_back;
use crate::client::wire::{CompactionRequest, frame, path};
use crate::client::{Connection, Endpoint, Failure, head_revision, tls};
use crate::clock;
use crate::load::payload::slot_random;
use crate::load::process::{Processes, device_written_bytes};

/// The window over which a server's CPU use is sampled to decide whether it is idle.
const REST: Duration = Duration::from_millis(500);
/// Cores that an idle member may use.
const REST_CORES: f64 = 0.04;
/// The longest wait for a server to become idle.
const REST_PATIENCE: Duration = Duration::from_secs(60);
/// How long the idle case measures.
const IDLENESS: Duration = Duration::from_secs(10);
/// The interval at which a load's process is polled for its exit.
const GLANCE: Duration = Duration::from_millis(20);
/// The number of kills in the repeated-restart case.
const KILLS: usize = 10;
/// Seconds of load before each kill. The range is wide enough to hit any point between two flushes.
const KILL_AFTER: std::ops::Range<f64> = 0.5..5.0;

/// Waits until all servers are idle or killed, for at most [`REST_PATIENCE`].
pub(super) async fn idle(servers: &[Processes]) {
    let begun = clock::now();
    let used = || -> Vec<u64> {
        let per_member =
            |server: &Processes| server.sample().map_or(0, |sample| sample.cpu_nanos / server.0.len() as u64);
        servers.iter().map(per_member).collect()
    };
    let mut before = used();
    while clock::now().saturating_duration_since(begun) < REST_PATIENCE {
        tokio::time::sleep(REST).await;
        let now = used();
        let cores = |(now, before): (&u64, &u64)| now.saturating_sub(*before) as f64 / REST.as_nanos() as f64;
        if now.iter().zip(&before).map(cores).all(|cores| cores < REST_CORES) {
            return;
        }
        before = now;
    }
}

/// Runs this binary with the words of `line` and `--json` against `endpoint`, and returns its report. Failed
/// calls are counted in the report. The output goes to files called `name`, so concurrent loads need different
/// names.
///
/// # Errors
/// [`Failure`] with the process's error output, if it produces no report.
pub(super) async fn load(
    directory: &Path,
    name: &str,
    line: &str,
    endpoint: &Endpoint,
) -> Result<Value, Failure> {
    let line = format!("{line} --json --endpoint {endpoint}");
    let (report, complaint) = (directory.join(format!("{name}.json")), directory.join(format!("{name}.err")));
    let mut command = Command::new(std::env::current_exe()?);
    command.args(line.split_whitespace()).envs(tls::environment()).stdin(Stdio::null());
    Process::spawn(command.stdout(File::create(&report)?).stderr(File::create(&complaint)?))?
        .wait(GLANCE)
        .await;
    let said = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    serde_json::from_str(&said(&report))
        .map_err(|_| Failure::Transport(format!("no report: {}", said(&complaint).trim())))
}

/// The reason to discard a report, if any: failed calls, or failed compares in over 1 % of the requests.
pub(super) fn failure(report: &Value) -> Option<String> {
    let errors = report.get("errors")?.as_u64()?;
    if errors > 0 {
        return Some(format!("{errors} errors: {}", report["error_kinds"]));
    }
    let (failed, operations) = (report.get("compares_failed")?.as_u64()?, report["operations"].as_u64()?);
    (failed * 100 > operations).then(|| format!("{failed} compares failed in {operations} requests"))
}

/// The figures of a case in a report.
pub(super) fn figures(case: &Case, report: &Value) -> BTreeMap<String, f64> {
    case.figures
        .iter()
        .filter_map(|figure| Some((figure.name.to_owned(), (figure.read)(report)?)))
        .filter(|(_, value)| value.is_finite())
        .collect()
}

/// Runs a case on a server. Returns its report, and the cores that unrelated processes used.
///
/// # Errors
/// [`Failure`] if there is no report.
pub(super) async fn run(
    options: &Options,
    side: Side,
    members: &mut Members,
    case: &Case,
) -> Result<(Value, Option<f64>), Failure> {
    match &case.run {
        Run::Load(line) => loaded(options, members, line).await,
        Run::Cold(line) => {
            members.kill();
            forget_files()?;
            *members = Members::start(options, side).await?;
            loaded(options, members, line).await
        }
        Run::Churn(line) => {
            let device = device_written_bytes();
            let (mut report, others) = loaded(options, members, line).await?;
            compact(&members.endpoint(members.leader().await?)).await?;
            idle(&[members.processes()]).await;
            let written = device.zip(device_written_bytes()).map(|(before, after)| after - before);
            report["device_written_bytes"] = json!(written);
            report["data_bytes"] = json!(disk_bytes(&options.data(side), ""));
            report["resident_bytes"] = json!(members.processes().sample()?.resident_bytes);
            Ok((report, others))
        }
        Run::Storm(storm) => {
            let others = Others::begin(Some(members.processes()));
            Ok((storm.run(options, side, members).await?, others.cores()))
        }
        Run::Distance => {
            let others = Others::begin(Some(members.processes()));
            Ok((distance::run(options, members).await?, others.cores()))
        }
        Run::Resume(watched, backlog) => Ok((resume::run(members, *watched, *backlog).await?, None)),
        Run::Rest => {
            let (processes, others) = (members.processes(), Others::begin(Some(members.processes())));
            let before = processes.sample()?;
            tokio::time::sleep(IDLENESS).await;
            let used = processes.sample()?.cpu_nanos.saturating_sub(before.cpu_nanos);
            let percent = 100.0 * used as f64 / IDLENESS.as_nanos() as f64;
            Ok((json!({"cpu_percent": percent, "resident_bytes": before.resident_bytes}), others.cores()))
        }
        Run::Kills(line) => {
            let times = kills(options, side, members, line).await?;
            Ok((json!({"start_ms": times, "data_bytes": disk_bytes(&options.data(side), "")}), None))
        }
        Run::Restart => {
            let resident = members.processes().sample()?.resident_bytes;
            let mut report = json!({"start_ms": [restart(options, side, members).await?]});
            report["data_bytes"] = json!(disk_bytes(&options.data(side), ""));
            report["resident_bytes"] = json!(resident);
            Ok((report, None))
        }
    }
}

async fn loaded(options: &Options, members: &Members, line: &str) -> Result<(Value, Option<f64>), Failure> {
    let (port, processes) = (options.metrics_port(members.leader().await?), members.processes());
    let (line, endpoint) = (format!("{line} --server-pid {processes}"), members.load_endpoint().await?);
    let (others, upkeep) = (Others::begin(Some(processes)), Upkeep::of(port));
    let mut report = load(&options.directory, "load", &line, &endpoint).await?;
    let cores = others.cores();
    if let Some((after, before)) = Upkeep::of(port).zip(upkeep) {
        report["upkeep"] = json!(after.since(before));
    }
    Ok((report, cores))
}

/// Kills the only member or the leader, and returns the milliseconds until a read succeeds again.
async fn restart(options: &Options, side: Side, members: &mut Members) -> Result<f64, Failure> {
    if options.members == 1 {
        members.kill();
        return timed_start(options, side, members).await;
    }
    let begun = clock::now();
    members.lose_leader().await?;
    Ok(begun.elapsed().as_secs_f64() * 1e3)
}

/// Starts the killed members again, and returns the milliseconds until all serve a read.
async fn timed_start(options: &Options, side: Side, members: &mut Members) -> Result<f64, Failure> {
    let begun = clock::now();
    *members = Members::start(options, side).await?;
    Ok(begun.elapsed().as_secs_f64() * 1e3)
}

/// Repeatedly kills all members under load. Returns the sorted restart times in milliseconds.
async fn kills(
    options: &Options,
    side: Side,
    members: &mut Members,
    line: &str,
) -> Result<Vec<f64>, Failure> {
    let mut times = Vec::new();
    for kill in 0..KILLS {
        let (line, endpoint) = (format!("{line} --seed={kill}"), members.load_endpoint().await?);
        let moment = Duration::from_secs_f64(slot_random(1, kill).random_range(KILL_AFTER));
        let mut load = Box::pin(load(&options.directory, "load", &line, &endpoint));
        if let Ok(ended) = tokio::time::timeout(moment, &mut load).await {
            return Err(Failure::Transport(format!("the load ended before the kill: {}", ended?)));
        }
        members.kill();
        drop(load);
        times.push(timed_start(options, side, members).await?);
    }
    times.sort_by(f64::total_cmp);
    Ok(times)
}

/// Compacts to the latest revision, and waits until the space is reclaimed.
pub(super) async fn compact(endpoint: &Endpoint) -> Result<(), Failure> {
    let mut connection = Connection::open(endpoint).await?;
    let request = CompactionRequest { revision: head_revision(endpoint).await?, physical: true };
    connection.unary(path::COMPACT, frame(&request)).await?;
    space_is_back(&mut connection).await
}

/// Bytes on the disk of the files below `directory` whose names end with `suffix`.
pub(super) fn disk_bytes(directory: &Path, suffix: &str) -> u64 {
    const BLOCK_BYTES: u64 = 512;
    let Ok(entries) = fs::read_dir(directory) else { return 0 };
    entries
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => disk_bytes(&entry.path(), suffix),
            Ok(metadata) if entry.file_name().to_string_lossy().ends_with(suffix) => {
                metadata.blocks() * BLOCK_BYTES
            }
            _ => 0,
        })
        .sum()
}

/// Drops the kernel's page cache.
fn forget_files() -> Result<(), Failure> {
    const ALL: &str = "3";
    // Dirty pages cannot be dropped, so write them back first.
    let _ = Command::new("sync").status();
    fs::write("/proc/sys/vm/drop_caches", ALL)
        .map_err(|error| Failure::Usage(format!("dropping the page cache needs root: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_with_errors_is_a_failure() {
        assert_eq!(failure(&json!({"errors": 0, "error_kinds": {}})), None);
        let failed = failure(&json!({"errors": 2, "error_kinds": {"gone": 2}}));
        assert_eq!(failed.as_deref(), Some("2 errors: {\"gone\":2}"));
        assert_eq!(failure(&json!({"start_ms": [1.5]})), None, "a report that counts none");
        let updates = |failed| failure(&json!({"errors": 0, "operations": 1000, "compares_failed": failed}));
        assert_eq!(updates(10), None);
        assert_eq!(updates(11).as_deref(), Some("11 compares failed in 1000 requests"));
    }
}
