//! The benchmark machine, and the CPU that unrelated processes use during a run.

use std::time::Instant;
use std::{fmt, fs};

use procfs_core::process::Stat;
use procfs_core::{CpuInfo, FromRead as _, Meminfo};
use serde::{Deserialize, Serialize};

use crate::clock;
use crate::load::process::{self, Processes};

/// USER_HZ on current Linux systems.
const TICKS_PER_SECOND: f64 = 100.0;

/// The hardware and kernel, as reports state them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Machine {
    pub(crate) cores: usize,
    pub(crate) processor: String,
    /// The kernel's release.
    pub(crate) kernel: String,
    pub(crate) memory_gib: f64,
}

impl Machine {
    /// Reads this machine's description.
    pub(crate) fn this() -> Self {
        let cpus = CpuInfo::from_file("/proc/cpuinfo").ok();
        let memory_bytes = Meminfo::from_file("/proc/meminfo").map_or(0, |memory| memory.mem_total);
        Machine {
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            processor: cpus.as_ref().and_then(|cpus| cpus.model_name(0)).unwrap_or("unknown").to_owned(),
            kernel: fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim().to_owned(),
            memory_gib: memory_bytes as f64 / f64::from(1 << 30),
        }
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Machine { cores, processor, kernel, memory_gib } = self;
        write!(f, "{cores} cores of {processor}, {memory_gib:.0} GiB, Linux {kernel}")
    }
}

/// The load average of the last minute.
pub(crate) fn load_average() -> f64 {
    let text = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_whitespace().next().and_then(|load| load.parse().ok()).unwrap_or(0.0)
}

/// Ticks in which some core was busy, from the first line of `/proc/stat`: all but idle and waiting for
/// disks.
fn busy_ticks(stat: &str) -> Option<u64> {
    const IDLE: usize = 3;
    const IOWAIT: usize = 4;
    /// user, nice, system, idle, iowait, irq, softirq, steal; guests are part of user.
    const FIELDS: usize = 8;
    let fields = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace().take(FIELDS);
    fields
        .enumerate()
        .filter(|(at, _)| *at != IDLE && *at != IOWAIT)
        .map(|(_, ticks)| ticks.parse::<u64>().ok())
        .sum()
}

/// Measures the CPU use of unrelated processes.
pub(crate) struct Others {
    begun: Instant,
    server: Option<Processes>,
    before: Option<(u64, u64)>,
}

impl Others {
    /// Starts measuring. The server, this process and its children are excluded.
    pub(crate) fn begin(server: Option<Processes>) -> Self {
        let before = Self::ticks(server.as_ref());
        Others { begun: clock::now(), server, before }
    }

    /// The busy ticks of the whole machine, and those of the benchmark's processes.
    fn ticks(server: Option<&Processes>) -> Option<(u64, u64)> {
        let own = Stat::from_file("/proc/self/stat").ok()?;
        let mut ours = own.utime + own.stime + u64::try_from(own.cutime + own.cstime).ok()?;
        for pid in server.iter().flat_map(|server| &server.0) {
            ours += process::ticks(&pid.to_string()).ok()?;
        }
        Some((busy_ticks(&fs::read_to_string("/proc/stat").ok()?)?, ours))
    }

    /// The mean number of cores that unrelated processes used, or `None` if `/proc` cannot be read.
    pub(crate) fn cores(&self) -> Option<f64> {
        let (busy_before, ours_before) = self.before?;
        let (busy, ours) = Self::ticks(self.server.as_ref())?;
        let others = (busy - busy_before).saturating_sub(ours.saturating_sub(ours_before));
        let seconds = clock::nanos_between(self.begun, clock::now()) as f64 / 1e9;
        Some(others as f64 / TICKS_PER_SECOND / seconds.max(f64::MIN_POSITIVE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_of_the_machine() {
        let stat = "cpu  10 1 20 1000 500 3 4 5 7 0\ncpu0 1 2 3 4\n";
        assert_eq!(busy_ticks(stat), Some(10 + 1 + 20 + 3 + 4 + 5), "without idle, waiting and guests");
    }

    #[test]
    fn this_machine_is_known() {
        let machine = Machine::this();
        assert!(machine.cores > 0 && machine.memory_gib > 0.0 && !machine.kernel.is_empty(), "{machine:?}");
        assert!(Others::begin(None).cores().is_some());
    }
}
