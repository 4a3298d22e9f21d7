//! What a run has measured, as it is kept in scale-out.json, and the ratios that it must show.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::compare::machine::Machine;
use crate::compare::samples::Spread;

/// The size of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shape {
    pub(super) members: usize,
    pub(super) sets: usize,
}

impl Shape {
    pub(super) const THREE: Shape = Shape { members: 3, sets: 1 };
    pub(super) const NINE: Shape = Shape { members: 9, sets: 3 };
    /// The control cluster has a single set, so every member stores all keys.
    pub(super) const CONTROL: Shape = Shape { members: 9, sets: 1 };
    pub(super) const IN_SETS: [Shape; 3] = [Shape::THREE, Shape { members: 6, sets: 2 }, Shape::NINE];
    pub(super) const ALL: [Shape; 4] = [Shape::THREE, Shape::IN_SETS[1], Shape::NINE, Shape::CONTROL];
}

impl fmt::Display for Shape {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} members, {} set{}", self.members, self.sets, if self.sets == 1 { "" } else { "s" })
    }
}

/// A load of the cost case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Load {
    Updates,
    /// Updates with three watchers of all keys.
    Watched,
    /// Updates at a third of the rate for each set.
    PerSet,
}

/// A resource whose use is measured on each member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Resource {
    Cpu,
    HomeThread,
    Log,
    Syncs,
    PeerBytes,
    Stored,
}

impl Resource {
    pub(super) const ALL: [Resource; 6] = [
        Resource::Cpu,
        Resource::HomeThread,
        Resource::Log,
        Resource::Syncs,
        Resource::PeerBytes,
        Resource::Stored,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Resource::Cpu => "CPU µs",
            Resource::HomeThread => "home-thread CPU µs",
            Resource::Log => "log bytes",
            Resource::Syncs => "syncs",
            Resource::PeerBytes => "peer bytes sent",
            Resource::Stored => "stored bytes",
        }
    }
}

/// The measurements of one load on one cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Cost {
    pub(super) shape: Shape,
    pub(super) load: Load,
    /// Each member's use of each resource, per write to the cluster.
    pub(super) used: BTreeMap<Resource, Vec<f64>>,
    pub(super) writes_per_second: f64,
    pub(super) home_entries_per_second: f64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    /// Cores that other processes kept busy.
    pub(super) others: f64,
}

impl Cost {
    pub(super) fn busiest(&self, resource: Resource) -> f64 {
        self.used.get(&resource).into_iter().flatten().copied().fold(0.0, f64::max)
    }

    pub(super) fn sum(&self, resource: Resource) -> f64 {
        self.used.get(&resource).into_iter().flatten().sum()
    }
}

/// A run, with the options that it had.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Results {
    pub(super) machine: Machine,
    pub(super) version: String,
    pub(super) flags: Vec<String>,
    pub(super) rounds: u32,
    pub(super) seconds: f64,
    pub(super) rate: u32,
    pub(super) keys: u64,
    pub(super) quota_mib: u64,
    pub(super) load_average: f64,
    pub(super) costs: Vec<Cost>,
    /// Bytes of keys and values at the first NOSPACE.
    pub(super) capacities: Vec<(Shape, u64)>,
    /// Loads with failed requests or missing events.
    pub(crate) failures: Vec<String>,
}

/// A ratio of nine members in three sets to three members.
pub(crate) struct Check {
    pub(crate) name: &'static str,
    pub(crate) ratio: f64,
    /// The bound that the ratio must meet, or `None` if the ratio depends on the machine, and is only
    /// reported.
    pub(crate) bound: Option<Bound>,
}

#[derive(Clone, Copy)]
pub(crate) enum Bound {
    AtMost(f64),
    AtLeast(f64),
}

impl fmt::Display for Bound {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Bound::AtMost(bound) => write!(out, "at most {bound}"),
            Bound::AtLeast(bound) => write!(out, "at least {bound}"),
        }
    }
}

impl Check {
    /// The bound that the ratio misses, if any. A ratio with a zero denominator misses every bound.
    pub(crate) fn missed_bound(&self) -> Option<Bound> {
        let is_within = |bound: Bound| match bound {
            Bound::AtMost(bound) => self.ratio <= bound,
            Bound::AtLeast(bound) => self.ratio >= bound,
        };
        self.bound.filter(|bound| !self.ratio.is_finite() || !is_within(*bound))
    }
}

impl Results {
    /// The median and range of a figure over the rounds.
    pub(super) fn spread(&self, shape: Shape, load: Load, figure: impl Fn(&Cost) -> f64) -> Option<Spread> {
        Spread::of(self.costs.iter().filter(|cost| (cost.shape, cost.load) == (shape, load)).map(figure))
    }

    /// The median of the busiest member, relative to that of three members.
    pub(super) fn relative(&self, shape: Shape, load: Load, resource: Resource) -> Option<f64> {
        let median = |shape| Some(self.spread(shape, load, |cost| cost.busiest(resource))?.median);
        Some(median(shape)? / median(Shape::THREE)?)
    }

    /// The checks for the cases that ran.
    pub(crate) fn checks(&self) -> Vec<Check> {
        let cost = |resource| self.relative(Shape::NINE, Load::Updates, resource);
        let capacity = |shape| Some(self.capacities.iter().find(|(of, _)| *of == shape)?.1 as f64);
        let ratio = |of: &dyn Fn(Shape) -> Option<f64>| Some(of(Shape::NINE)? / of(Shape::THREE)?);
        let checks = [
            ("stored bytes per write, fullest member", cost(Resource::Stored), Some(Bound::AtMost(0.45))),
            ("log bytes per write, busiest member", cost(Resource::Log), Some(Bound::AtMost(0.45))),
            ("data held with equal quotas", ratio(&capacity), Some(Bound::AtLeast(2.5))),
            ("CPU per write, busiest member", cost(Resource::Cpu), None),
        ];
        let check = |(name, ratio, bound): (_, Option<f64>, _)| Some(Check { name, ratio: ratio?, bound });
        checks.into_iter().filter_map(check).collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Test results in which the busiest of three members uses 100 of everything, and they hold 100 bytes.
    pub(in crate::scale_out) fn results(busiest_of_nine: f64, held_by_nine: u64) -> Results {
        let cost = |shape, busiest| Cost {
            shape,
            load: Load::Updates,
            used: Resource::ALL.map(|resource| (resource, vec![1.0, busiest])).into(),
            writes_per_second: 1.0,
            home_entries_per_second: 1.0,
            p50_ms: 1.0,
            p99_ms: 1.0,
            others: 0.0,
        };
        Results {
            machine: Machine::this(),
            version: String::new(),
            flags: Vec::new(),
            rounds: 1,
            seconds: 1.0,
            rate: 3,
            keys: 1,
            quota_mib: 1,
            load_average: 0.0,
            costs: vec![cost(Shape::THREE, 100.0), cost(Shape::NINE, busiest_of_nine)],
            capacities: vec![(Shape::THREE, 100), (Shape::NINE, held_by_nine)],
            failures: Vec::new(),
        }
    }

    #[test]
    fn nine_members_must_store_less_each_and_more_together() {
        for (busiest, held, missed, why) in [
            (45.0, 250, 0, "at the bounds"),
            (46.0, 250, 2, "stores and logs too much"),
            (70.0, 250, 2, "CPU has no bound"),
            (40.0, 249, 1, "holds too little"),
        ] {
            let checks = results(busiest, held).checks();
            assert_eq!(checks.iter().filter_map(Check::missed_bound).count(), missed, "{why}");
        }
    }
}
