//! What a process has used, from `/proc`: CPU, memory, bytes written; and a [`Meter`] of client and server over a run.
//!
//! CPU is the sum over threads of `schedstat` (nanoseconds on a core): exact, but blind to threads that have ended.
//! Where the kernel keeps none it is `utime + stime` of `stat`, in ticks of 10 ms. Each sample says which it is.

use std::fs;

use procfs_core::FromRead as _;
use procfs_core::process::{Io, Schedstat, Stat, Status};
use serde::Serialize;

use crate::client::Failure;

/// Nanoseconds of one tick of `/proc/PID/stat`; USER_HZ is 100 on every Linux of today.
const TICK_NANOS: u64 = 10_000_000;

/// Where a CPU figure comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum CpuSource {
    /// `/proc/PID/task/*/schedstat`.
    Schedstat,
    /// `/proc/PID/stat`.
    Stat,
}

/// What a process has used so far.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    /// Time on a core.
    pub(crate) cpu_nanos: u64,
    /// Where `cpu_nanos` comes from.
    pub(crate) cpu_source: CpuSource,
    /// Memory resident now.
    pub(crate) resident_bytes: u64,
    /// Most memory resident since [`reset_peak`], or since its start.
    pub(crate) peak_bytes: u64,
    /// Bytes sent towards the disk; `None` if the kernel does not say (another user's process).
    pub(crate) written_bytes: Option<u64>,
}

/// The processes of a server: one, or one for each member. What they use is added up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Processes(pub(crate) Vec<u32>);

impl std::str::FromStr for Processes {
    type Err = std::num::ParseIntError;

    /// Reads `12` or `12,34,56`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.split(',').map(str::parse).collect::<Result<_, _>>().map(Processes)
    }
}

impl std::fmt::Display for Processes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ids: Vec<String> = self.0.iter().map(u32::to_string).collect();
        f.write_str(&ids.join(","))
    }
}

impl Processes {
    /// What all of them have used.
    ///
    /// # Errors
    /// [`Failure::Usage`] if one is not there.
    pub(crate) fn sample(&self) -> Result<Sample, Failure> {
        let (first, others) = self.0.split_first().expect("a server has a process");
        others.iter().try_fold(sample(&first.to_string())?, |sum, pid| {
            let one = sample(&pid.to_string())?;
            Ok(Sample {
                cpu_nanos: sum.cpu_nanos + one.cpu_nanos,
                cpu_source: sum.cpu_source,
                resident_bytes: sum.resident_bytes + one.resident_bytes,
                peak_bytes: sum.peak_bytes + one.peak_bytes,
                written_bytes: sum.written_bytes.zip(one.written_bytes).map(|(sum, one)| sum + one),
            })
        })
    }

    /// CPU time of all of them, with that of threads that have ended, in steps of 10 ms.
    ///
    /// # Errors
    /// [`Failure::Usage`] if one is not there.
    pub(crate) fn total_cpu_nanos(&self) -> Result<u64, Failure> {
        self.0.iter().map(|pid| Ok(ticks(&pid.to_string())? * TICK_NANOS)).sum()
    }
}

/// Samples the process `pid`, or this one for `self`.
///
/// # Errors
/// [`Failure::Usage`] if there is no such process.
pub(crate) fn sample(pid: &str) -> Result<Sample, Failure> {
    let ticks = ticks(pid)?;
    let status = Status::from_file(format!("/proc/{pid}/status"))
        .map_err(|error| Failure::Usage(format!("cannot read the memory of process {pid}: {error}")))?;
    let (cpu_nanos, cpu_source) = match schedstat_nanos(pid) {
        Some(nanos) => (nanos, CpuSource::Schedstat),
        None => (ticks * TICK_NANOS, CpuSource::Stat),
    };
    Ok(Sample {
        cpu_nanos,
        cpu_source,
        resident_bytes: status.vmrss.unwrap_or(0) * 1024,
        peak_bytes: status.vmhwm.unwrap_or(0) * 1024,
        written_bytes: Io::from_file(format!("/proc/{pid}/io")).ok().map(|io| io.write_bytes),
    })
}

/// Makes the kernel forget the most memory that the process `pid` has had. Without the right to, the peak stays that
/// of its whole life, which is never too low.
fn reset_peak(pid: u32) {
    const PEAK_RESIDENT: &str = "5";
    let _ = fs::write(format!("/proc/{pid}/clear_refs"), PEAK_RESIDENT);
}

/// Samples of a process before and after.
pub(crate) type Span = (Sample, Sample);

/// What this process and the server's use from a moment on.
pub(crate) struct Meter {
    server: Option<(Processes, Sample)>,
    client: Sample,
    device_bytes: Option<u64>,
}

/// What a [`Meter`] has seen.
pub(crate) struct Used {
    /// This process.
    pub(crate) client: Span,
    /// The server's, if its id was given.
    pub(crate) server: Option<Span>,
    /// Bytes that all disks of the machine have written meanwhile, whoever told them to.
    pub(crate) device_written_bytes: Option<u64>,
}

impl Meter {
    /// Starts to measure.
    ///
    /// # Errors
    /// As [`sample`].
    pub(crate) fn start(server: Option<&Processes>) -> Result<Self, Failure> {
        let server = match server {
            Some(processes) => {
                processes.0.iter().copied().for_each(reset_peak);
                Some((processes.clone(), processes.sample()?))
            }
            None => None,
        };
        Ok(Meter { server, client: sample("self")?, device_bytes: device_written_bytes() })
    }

    /// What has been used up to now.
    ///
    /// # Errors
    /// As [`sample`].
    pub(crate) fn stop(&self) -> Result<Used, Failure> {
        let client = (self.client, sample("self")?);
        let server = match &self.server {
            Some((processes, before)) => Some((*before, processes.sample()?)),
            None => None,
        };
        let device = self.device_bytes.zip(device_written_bytes());
        let device_written_bytes = device.map(|(before, after)| after.saturating_sub(before));
        Ok(Used { client, server, device_written_bytes })
    }
}

/// Bytes that all disks of the machine have been told to write since it started; `None` if the kernel does not say.
/// Partitions, loop and memory devices are not counted.
pub(crate) fn device_written_bytes() -> Option<u64> {
    const SECTOR_BYTES: u64 = 512;
    let mut sectors = 0;
    for device in fs::read_dir("/sys/block").ok()? {
        let device = device.ok()?;
        let name = device.file_name();
        if ["loop", "ram", "zram", "dm-", "md"].iter().any(|kind| name.to_string_lossy().starts_with(kind)) {
            continue;
        }
        let stat = fs::read_to_string(device.path().join("stat")).ok()?;
        sectors += stat.split_whitespace().nth(6)?.parse::<u64>().ok()?;
    }
    Some(sectors * SECTOR_BYTES)
}

/// The sum of the first number of every thread's `schedstat`; `None` if the kernel keeps none.
fn schedstat_nanos(pid: &str) -> Option<u64> {
    let mut sum = 0;
    for task in fs::read_dir(format!("/proc/{pid}/task")).ok()? {
        // A thread may end while we look.
        let Ok(thread) = Schedstat::from_file(task.ok()?.path().join("schedstat")) else { continue };
        sum += thread.sum_exec_runtime;
    }
    (sum > 0).then_some(sum)
}

/// The time on a core of the thread of process `pid` that has `name`.
pub(crate) fn thread_nanos(pid: u32, name: &str) -> Option<u64> {
    let mut tasks = fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten().map(|task| task.path());
    let task =
        tasks.find(|task| fs::read_to_string(task.join("comm")).is_ok_and(|comm| comm.trim_end() == name))?;
    Some(Schedstat::from_file(task.join("schedstat")).ok()?.sum_exec_runtime)
}

/// The CPU time of the process `pid`, in ticks.
pub(crate) fn ticks(pid: &str) -> Result<u64, Failure> {
    let stat = Stat::from_file(format!("/proc/{pid}/stat"))
        .map_err(|error| Failure::Usage(format!("no process {pid}: {error}")))?;
    Ok(stat.utime + stat.stime)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_are_added_up() {
        let this = std::process::id();
        let twice: Processes = format!("{this},{this}").parse().expect("two processes");
        assert_eq!(twice.to_string(), format!("{this},{this}"));
        let (one, both) = (sample("self").expect("there is a /proc"), twice.sample().expect("they live"));
        assert!(both.resident_bytes > one.resident_bytes * 3 / 2);
        assert!("1,".parse::<Processes>().is_err() && "".parse::<Processes>().is_err());
    }

    #[test]
    fn this_process_has_used_something() {
        let sample = sample("self").expect("there is a /proc");
        assert!(sample.cpu_nanos > 0 && sample.resident_bytes > 0);
        assert!(super::sample("0").is_err(), "no process has id 0");
    }
}
