//! The samples of a comparison by case, server and figure, and their medians, ranges and ratios.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::conditions::Conditions;
use super::figures::Better;
use super::machine::Machine;
use super::resume::Backlog;
use crate::values::Content;

/// One of the two.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Side {
    /// etcd.
    Etcd,
    /// Keelson.
    Keelson,
}

impl Side {
    pub(crate) const ALL: [Side; 2] = [Side::Etcd, Side::Keelson];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Side::Etcd => "etcd",
            Side::Keelson => "keelson",
        }
    }
}

/// One run of a case.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sample {
    /// The case and the size of its store.
    pub(crate) case: String,
    pub(crate) side: Side,
    /// The round, from 1.
    pub(crate) round: u32,
    /// Figures by name. If the run failed, only those of the phases that it completed.
    pub(crate) figures: BTreeMap<String, f64>,
    /// Why the run failed, if it did.
    pub(crate) failure: Option<String>,
    /// Cores that other processes kept busy.
    pub(crate) others_cores: Option<f64>,
}

/// A whole comparison, as it is kept in a file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Comparison {
    pub(crate) machine: Machine,
    /// The output of each server's `--version`.
    pub(crate) versions: BTreeMap<Side, String>,
    pub(crate) rounds: u32,
    /// The duration of each load.
    pub(crate) seconds: f64,
    /// The stores' sizes, in keys.
    pub(crate) sizes: Vec<u64>,
    /// The cluster size, for both servers.
    #[serde(default = "one")]
    pub(crate) members: u8,
    #[serde(default = "random")]
    pub(crate) values: Content,
    /// TLS, delays, and where the load went.
    #[serde(default)]
    pub(crate) conditions: Conditions,
    #[serde(default)]
    pub(crate) backlog: Backlog,
    /// The load average after each round.
    pub(crate) loads: Vec<f64>,
    pub(crate) samples: Vec<Sample>,
}

/// The median and range of some samples.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Spread {
    /// Returns `None` if `numbers` is empty.
    pub(crate) fn of(numbers: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut numbers: Vec<f64> = numbers.into_iter().collect();
        numbers.sort_by(f64::total_cmp);
        let (min, max) = (*numbers.first()?, *numbers.last()?);
        let middle = numbers.len() / 2;
        let median = if numbers.len() % 2 == 1 {
            numbers[middle]
        } else {
            (numbers[middle - 1] + numbers[middle]) / 2.0
        };
        Some(Spread { median, min, max })
    }
}

fn one() -> u8 {
    1
}

fn random() -> Content {
    Content::Random
}

impl Comparison {
    fn of<'a>(&'a self, case: &'a str, side: Side) -> impl Iterator<Item = &'a Sample> {
        self.samples.iter().filter(move |sample| sample.case == case && sample.side == side)
    }

    /// The median and range of a figure of one side over the rounds.
    pub(crate) fn figure(&self, case: &str, side: Side, figure: &str) -> Option<Spread> {
        Spread::of(self.of(case, side).filter_map(|sample| sample.figures.get(figure).copied()))
    }

    /// How many times better Keelson is: the ratio of the medians, with the lowest and highest ratio within a
    /// round. Above 1 is better whichever way the figure goes.
    pub(crate) fn ratio(&self, case: &str, figure: &str, better: Better) -> Option<Spread> {
        let by_round = |side| -> BTreeMap<u32, f64> {
            self.of(case, side)
                .filter_map(|sample| Some((sample.round, *sample.figures.get(figure)?)))
                .collect()
        };
        let (etcd, keelson) = (by_round(Side::Etcd), by_round(Side::Keelson));
        let ratio = |etcd: f64, keelson: f64| {
            let ratio = match better {
                Better::Less => etcd / keelson,
                Better::More => keelson / etcd,
                Better::Neither => return None,
            };
            ratio.is_finite().then_some(ratio)
        };
        let rounds = keelson.iter().filter_map(|(round, keelson)| ratio(*etcd.get(round)?, *keelson));
        let Spread { min, max, .. } = Spread::of(rounds)?;
        let median = |side| self.figure(case, side, figure).map(|spread| spread.median);
        Some(Spread { median: ratio(median(Side::Etcd)?, median(Side::Keelson)?)?, min, max })
    }

    /// The cores that other processes kept busy during a case, on both sides.
    pub(crate) fn others(&self, case: &str) -> Option<Spread> {
        let samples = self.samples.iter().filter(|sample| sample.case == case);
        Spread::of(samples.filter_map(|sample| sample.others_cores))
    }

    /// Whether a case has run in a round, on all of `sides`.
    pub(crate) fn has(&self, case: &str, round: u32, sides: &[Side]) -> bool {
        sides.iter().all(|side| self.of(case, *side).any(|sample| sample.round == round))
    }

    /// The number of rounds that a case has completed on every server that it runs on.
    pub(crate) fn rounds_of(&self, case: &str) -> u32 {
        let has_etcd = self.of(case, Side::Etcd).next().is_some();
        let sides: &[Side] = if has_etcd { &Side::ALL } else { &[Side::Keelson] };
        (1..=self.rounds).filter(|round| self.has(case, *round, sides)).count() as u32
    }

    /// Whether `other` was measured under the same conditions, so that the samples can be combined.
    pub(crate) fn is_like(&self, other: &Comparison) -> bool {
        let conditions = |all: &Comparison| {
            (
                all.machine.clone(),
                all.versions.clone(),
                all.sizes.clone(),
                all.members,
                all.values,
                all.conditions,
                all.backlog,
            )
        };
        conditions(self) == conditions(other) && self.seconds.total_cmp(&other.seconds).is_eq()
    }

    /// The samples that failed, each with its reason.
    pub(crate) fn failures(&self) -> impl Iterator<Item = (&Sample, &str)> {
        self.samples.iter().filter_map(|sample| Some((sample, sample.failure.as_deref()?)))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A comparison of one case `c` with a figure `f`: values of etcd and of Keelson by round.
    pub(crate) fn comparison(etcd: &[f64], keelson: &[f64]) -> Comparison {
        let sample = |side, (at, value): (usize, &f64)| Sample {
            case: "c".to_owned(),
            side,
            round: at as u32 + 1,
            figures: BTreeMap::from([("f".to_owned(), *value)]),
            failure: None,
            others_cores: Some(0.25),
        };
        let etcd = etcd.iter().enumerate().map(|value| sample(Side::Etcd, value));
        let keelson = keelson.iter().enumerate().map(|value| sample(Side::Keelson, value));
        Comparison {
            machine: Machine::this(),
            versions: BTreeMap::from([
                (Side::Etcd, "etcd".to_owned()),
                (Side::Keelson, "Keelson".to_owned()),
            ]),
            rounds: 3,
            seconds: 1.0,
            sizes: Vec::new(),
            members: 1,
            values: Content::Random,
            conditions: Conditions::default(),
            backlog: Backlog::default(),
            loads: vec![0.5],
            samples: etcd.chain(keelson).collect(),
        }
    }

    #[test]
    fn medians() {
        for (numbers, median, why) in [
            (vec![3.0, 1.0, 2.0], Some(2.0), "odd"),
            (vec![4.0, 1.0, 2.0, 3.0], Some(2.5), "even"),
            (vec![], None, "none"),
        ] {
            assert_eq!(Spread::of(numbers).map(|spread| spread.median), median, "{why}");
        }
    }

    #[test]
    fn a_ratio_is_of_the_medians_and_its_range_is_of_the_rounds() {
        // The machine halves its speed in the second round, which must not widen the range.
        let comparison = comparison(&[10.0, 20.0, 12.0], &[5.0, 10.0, 4.0]);
        let ratio = comparison.ratio("c", "f", Better::Less).expect("three rounds");
        assert_eq!((ratio.median, ratio.min, ratio.max), (2.4, 2.0, 3.0));
        let more = comparison.ratio("c", "f", Better::More).expect("three rounds");
        assert_eq!((more.median, more.max), (5.0 / 12.0, 0.5));
        assert_eq!(comparison.ratio("c", "f", Better::Neither), None);
    }

    #[test]
    fn what_has_run_on_both_sides_need_not_run_again() {
        let comparison = comparison(&[10.0, 11.0], &[5.0]);
        assert_eq!([1, 2, 3].map(|round| comparison.has("c", round, &Side::ALL)), [true, false, false]);
        assert_eq!(comparison.rounds_of("c"), 1);
        assert!(comparison.is_like(&comparison.clone()));
        assert!(!comparison.is_like(&Comparison { seconds: 9.0, ..comparison.clone() }));
    }

    #[test]
    fn a_round_with_one_side_has_no_ratio() {
        let ratio = comparison(&[10.0], &[5.0, 1.0]).ratio("c", "f", Better::Less).expect("one round");
        assert_eq!((ratio.min, ratio.max), (2.0, 2.0));
    }
}
