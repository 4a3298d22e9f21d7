//! The CPU time of the members and the load generator during a load, and the machine's idle time.

use std::fs;
use std::time::Instant;

use procfs_core::FromRead as _;
use procfs_core::process::Schedstat;

use super::samples::Cpu;
use crate::client::Failure;
use crate::clock;
use crate::compare::machine::TICKS_PER_SECOND;
use crate::load::affinity::allowed_cpus;
use crate::load::process::{self, Processes};

/// The counters at one moment, in real seconds.
pub(super) struct Reading {
    at: Instant,
    members: Vec<f64>,
    generator: f64,
    generator_thread: f64,
    idle: f64,
}

impl Reading {
    pub(super) fn take(members: &Processes) -> Result<Reading, Failure> {
        let thread = Schedstat::from_file("/proc/thread-self/schedstat")
            .map_err(|error| Failure::Usage(format!("cannot read this thread's CPU time: {error}")))?;
        // Ticks include the threads that have ended.
        let seconds =
            |pid: &u32| Ok::<_, Failure>(process::ticks(&pid.to_string())? as f64 / TICKS_PER_SECOND);
        Ok(Reading {
            at: clock::now(),
            members: members.0.iter().map(seconds).collect::<Result<_, _>>()?,
            generator: seconds(&std::process::id())?,
            generator_thread: thread.sum_exec_runtime as f64 / 1e9,
            idle: idle_ticks(&fs::read_to_string("/proc/stat")?, &allowed_cpus()?) as f64 / TICKS_PER_SECOND,
        })
    }

    /// The use since `before`, of `cores` of which members have `pinned_cores` to themselves.
    pub(super) fn since(&self, before: &Reading, cores: usize, pinned_cores: usize) -> Cpu {
        let elapsed = self.at - before.at;
        let (slow, real) = (elapsed.as_secs_f64(), clock::real(elapsed).as_secs_f64());
        let members = self.members.iter().zip(&before.members).map(|(after, before)| after - before);
        let generator_cores = (self.generator - before.generator) / real;
        // In a container with a CPU limit, not all idle cores are available.
        let unused_cores = cores as f64 - generator_cores - members.clone().sum::<f64>() / real;
        let idle_cores = unused_cores.min((self.idle - before.idle) / real);
        let thread_spare = 1.0 - (self.generator_thread - before.generator_thread) / real;
        Cpu {
            member_percent: members.map(|seconds| (100.0 * seconds / slow).round() as u32).collect(),
            generator_cores,
            spare: thread_spare.min(idle_cores / (cores - pinned_cores).max(1) as f64),
        }
    }
}

/// The sum of the idle and iowait columns of `cpus` in `/proc/stat`.
fn idle_ticks(stat: &str, cpus: &[u32]) -> u64 {
    let idle = |line: &str| {
        let mut fields = line.split_whitespace();
        fields.next()?.strip_prefix("cpu")?.parse().ok().filter(|cpu| cpus.contains(cpu))?;
        fields.skip(3).take(2).map(|ticks| ticks.parse::<u64>().ok()).sum::<Option<u64>>()
    };
    stat.lines().filter_map(idle).sum()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_allowed_cpus_count_as_idle() {
        assert_eq!(
            idle_ticks("cpu  2 2 2 70 7 2\ncpu0 1 1 1 30 3 1\ncpu1 1 1 1 40 4 1\nintr 1 2 3 4 5\n", &[1]),
            44
        );
    }

    #[test]
    fn any_shortage_of_cpu_makes_the_machine_busy() {
        let (_slow, at) = (clock::SlowMotion::start(10), clock::now());
        let before = Reading { at, members: vec![0.0; 9], generator: 0.0, generator_thread: 0.0, idle: 0.0 };
        for (cores, generator, idle, is_busy, why) in [
            (2, 5.0, 10.0, false, "half idle"),
            (2, 5.0, 2.0, true, "other processes"),
            (8, 9.0, 60.0, true, "the generator's thread"),
            (1, 5.0, 60.0, true, "a container's limit"),
        ] {
            let at = at + Duration::from_secs(1);
            let cpu = Reading { at, members: vec![0.5; 9], generator, generator_thread: generator, idle }
                .since(&before, cores, 0);
            assert_eq!((cpu.is_busy(), cpu.member_percent[0]), (is_busy, 50), "{why}");
        }
    }
}
