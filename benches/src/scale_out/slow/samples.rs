//! The measurements, and the rules by which they count. All times and rates are in slow time.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::shape::{Shape, Subject, Variant};
use crate::compare::nodes::BOUNDS_MS;
use crate::compare::samples::Spread;

/// A rate counts only if the watchers receive this fraction of it.
const DELIVERED_MIN: f64 = 0.98;
/// The fraction of the machine, and of the load generator's thread, that must stay idle.
pub(super) const SPARE_MIN: f64 = 0.15;
/// The standard emulation must be this close to each of [`VALIDATIONS`].
const DEVIATION_MAX: f64 = 0.2;
pub(super) const VALIDATIONS: [Subject; 3] = [
    Subject { shape: Shape::ONE, variant: Variant::Pinned },
    Subject { shape: Shape::NINE, variant: Variant::DoubleFactor },
    Subject { shape: Shape::NINE, variant: Variant::DoubleBurst },
];
/// The number of intervals of a load for which the watchers' lag is recorded.
pub(super) const INTERVALS: usize = 10;

/// The loads, in the order in which a cluster runs them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Load {
    Puts,
    FewCallers,
    Gets,
    /// Saturating puts, with watchers.
    Watched,
    /// Puts at the watchers' pace. It follows a [`Load::Watched`] whose rate does not count.
    Paced,
    /// A long [`Load::Watched`].
    Lag,
    /// The Kubernetes load for this number of nodes.
    Kubemix(u32),
}

/// The measurements of one load on one cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Sample {
    pub(super) subject: Subject,
    pub(super) load: Load,
    pub(super) factor: u32,
    pub(super) seconds: f64,
    pub(super) figures: Figures,
    pub(super) cpu: Cpu,
}

/// The clients' view of a load.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Figures {
    /// Puts or gets per second.
    pub(super) rate: f64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    /// Events per second at the slowest watcher; in kubemix, at the mean API server.
    pub(super) event_rate: Option<f64>,
    /// The slowest watcher's mean backlog in each interval, divided by `rate`.
    pub(super) lag_ms: Option<[f64; INTERVALS]>,
    pub(super) kubemix: Option<Kubemix>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Kubemix {
    pub(super) errors: u64,
    /// The p99 of each kind of latency, in the order of [`BOUNDS_MS`].
    pub(super) p99_ms: [f64; 3],
}

/// The use of CPU during a load.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Cpu {
    /// Each member's use of its emulated core.
    pub(super) member_percent: Vec<u32>,
    /// Real cores that the load generator and the proxies used.
    pub(super) generator_cores: f64,
    /// The idle part of the machine or of the load generator's thread, whichever is less.
    pub(super) spare: f64,
}

impl Cpu {
    pub(super) fn is_busy(&self) -> bool {
        self.spare < SPARE_MIN
    }
}

impl Figures {
    /// Whether the watchers kept up, and kubemix stayed within its bounds.
    pub(super) fn counts(&self) -> bool {
        let holds = |mix: Kubemix| {
            mix.errors == 0 && mix.p99_ms.iter().zip(BOUNDS_MS).all(|(ms, (_, bound))| *ms < bound)
        };
        self.event_rate.is_none_or(|events| events >= DELIVERED_MIN * self.rate)
            && self.kubemix.is_none_or(holds)
    }

    /// The median lag of the first, middle and last three intervals, not counting the very first.
    pub(super) fn lag_thirds_ms(&self) -> Option<[f64; 3]> {
        let third = |first| Some(Spread::of(self.lag_ms?.into_iter().skip(first).take(3))?.median);
        Some([third(1)?, third(4)?, third(7)?])
    }

    /// Whether the last third's lag exceeds the middle one's by a fifth and 10 ms. Steady growth from zero
    /// adds 55 %.
    pub(super) fn lag_grows(&self) -> bool {
        self.lag_thirds_ms().is_some_and(|[_, middle, last]| last > 1.2 * middle + 10.0)
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Sample { subject, load, factor, figures, cpu, .. } = self;
        let Figures { rate, p50_ms, p99_ms, .. } = figures;
        write!(out, "{subject}, {load:?}: {rate:.0}/s, p50 {p50_ms:.1} ms, p99 {p99_ms:.1} ms")?;
        if let Some(events) = figures.event_rate {
            write!(out, "; {events:.0} events/s{}", if figures.counts() { "" } else { " (does not count)" })?;
        }
        if let Some(lag_ms) = figures.lag_ms {
            write!(out, ", lag {lag_ms:.0?} ms")?;
        }
        if let Some(Kubemix { errors, p99_ms: [_, events, heartbeats] }) = figures.kubemix {
            write!(out, ", {errors} errors, p99 of events {events:.0} ms, of heartbeats {heartbeats:.0} ms")?;
        }
        write!(
            out,
            "; CPU {:?} %; factor {factor}, generator {:.2} cores",
            cpu.member_percent, cpu.generator_cores
        )?;
        write!(out, ", {:.0} % spare{}", 100.0 * cpu.spare, if cpu.is_busy() { " (BUSY)" } else { "" })
    }
}

/// The rate over the rounds that count.
pub(super) fn rate(samples: &[Sample], subject: &Subject, loads: &[Load]) -> Option<Spread> {
    let rounds =
        samples.iter().filter(|it| it.subject == *subject && loads.contains(&it.load) && it.figures.counts());
    Spread::of(rounds.map(|it| it.figures.rate))
}

/// Each measured validation, the standard emulation's puts relative to it, and whether that is close enough.
pub(super) fn validations(samples: &[Sample]) -> impl Iterator<Item = (Subject, f64, bool)> {
    VALIDATIONS.into_iter().filter_map(|subject| {
        let puts = |subject: &Subject| Some(rate(samples, subject, &[Load::Puts])?.median);
        let ratio = puts(&subject.shape.standard())? / puts(&subject)?;
        Some((subject, ratio, (ratio - 1.0).abs() <= DEVIATION_MAX))
    })
}
