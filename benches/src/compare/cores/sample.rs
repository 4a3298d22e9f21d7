//! The figures of one measurement, and the rate that they predict.

use std::fmt;

use super::loads::Load;

/// How the members run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Setup {
    /// Three members with forced shards.
    Cluster { groups: u8 },
    /// One member with forced shards. It predicts the rates of [`Setup::Pinned`].
    Single,
    /// One member on real cores, which places its shards by itself.
    Pinned { cores: usize },
}

/// One load on one server, in one round.
#[derive(Debug, Clone)]
pub(crate) struct Sample {
    pub(super) server: String,
    pub(super) setup: Setup,
    pub(super) load: Load,
    pub(super) figures: Figures,
}

/// Times are CPU time per operation.
#[derive(Debug, Clone, Default)]
pub(super) struct Figures {
    pub(super) operations_per_second: f64,
    /// Of all members.
    pub(super) total_us: f64,
    /// Of the busiest member.
    pub(super) member_us: f64,
    pub(super) serial_us: f64,
    /// The thread or step that took `serial_us`.
    pub(super) serial_name: String,
    pub(super) generator_us: f64,
    /// Over the entries of all groups; `None` for reads.
    pub(super) writes_per_entry: Option<f64>,
    /// Over the syncs of an average member; `None` for reads.
    pub(super) writes_per_sync: Option<f64>,
    /// Cores that other processes and the kernel's threads kept busy meanwhile.
    pub(super) other_cores: Option<f64>,
}

impl Figures {
    /// The operations per second of a single member on `cores` of a machine's `machine_cores`, and what
    /// limits them. The load generator is one thread on the same machine.
    pub(super) fn predict(&self, cores: usize, machine_cores: usize) -> (f64, &'static str) {
        let others = [
            (self.member_us / cores as f64, "member's CPU"),
            (self.generator_us, "generator's thread"),
            ((self.member_us + self.generator_us) / machine_cores as f64, "CPU of member and generator"),
        ];
        let (us, limit) = others.into_iter().fold((self.serial_us, "serial time"), |longest, next| {
            if next.0 > longest.0 { next } else { longest }
        });
        (1e6 / us, limit)
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Setup::Cluster { groups: 1 } => write!(f, "1 group"),
            Setup::Cluster { groups } => write!(f, "{groups} groups"),
            Setup::Single => write!(f, "forced shards"),
            Setup::Pinned { cores: 1 } => write!(f, "1 core"),
            Setup::Pinned { cores } => write!(f, "{cores} cores"),
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Figures {
            operations_per_second, total_us, member_us, serial_us, serial_name, generator_us, ..
        } = self;
        write!(
            f,
            "{operations_per_second:.0} ops/s; µs: serial {serial_us:.1} ({serial_name}), busiest member \
             {member_us:.1}, all members {total_us:.1}, generator {generator_us:.1}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tightest_limit_predicts_the_rate() {
        for (generator_us, cores, machine_cores, want) in [
            (25.0, 1, 2, (10_000.0, "member's CPU")),
            (25.0, 2, 2, (16_000.0, "CPU of member and generator")),
            (25.0, 2, 3, (20_000.0, "member's CPU")),
            (25.0, 8, 16, (25_000.0, "serial time")),
            (50.0, 8, 16, (20_000.0, "generator's thread")),
        ] {
            let figures = Figures { member_us: 100.0, serial_us: 40.0, generator_us, ..Figures::default() };
            assert_eq!(figures.predict(cores, machine_cores), want, "{cores} of {machine_cores} cores");
        }
    }
}
