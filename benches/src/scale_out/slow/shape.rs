//! The clusters that slow motion measures.

use std::fmt;

use serde::{Deserialize, Serialize};

const SET_MEMBERS: usize = 3;
const MEMBERS_MAX: usize = 99;
/// With a lower factor, the host's wake-up times would be a large part of a sync or a round trip.
const FACTOR_MIN: usize = 4;

/// The size of a cluster. More than three members form sets of three.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Shape {
    pub(super) members: usize,
    /// Raft groups that own keys. Every set has the same number.
    pub(super) groups: usize,
}

/// A difference from the standard emulation of the current binary.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Variant {
    Standard,
    /// Another binary, identified by its file name.
    Baseline(String),
    /// Each member runs in real time, on one real core.
    Pinned,
    DoubleFactor,
    /// The cgroup's CPU quota and period are both doubled.
    DoubleBurst,
}

/// A row of the tables.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Subject {
    pub(super) shape: Shape,
    pub(super) variant: Variant,
}

impl Shape {
    pub(super) const ONE: Shape = Shape { members: 1, groups: 1 };
    pub(super) const THREE: Shape = Shape { members: 3, groups: 1 };
    pub(super) const NINE: Shape = Shape { members: 9, groups: 3 };

    pub(super) fn sets(self) -> usize {
        self.members.div_ceil(SET_MEMBERS)
    }

    pub(super) fn standard(self) -> Subject {
        Subject { shape: self, variant: Variant::Standard }
    }

    /// The lowest factor that limits all members to two thirds of `cores`.
    pub(super) fn factor(self, cores: usize) -> u32 {
        (3 * self.members).div_ceil(2 * cores).max(FACTOR_MIN) as u32
    }

    /// The members' flags. The groups get the ranges between `boundaries` round-robin.
    pub(super) fn flags(self, boundaries: &[String]) -> Vec<String> {
        // With sets, the home group owns no keys.
        let all_groups = self.groups + usize::from(self.sets() > 1);
        let flags = [
            (self.sets() > 1).then(|| format!("--replication-factor={SET_MEMBERS}")),
            (self.groups > self.sets()).then(|| format!("--raft-groups={all_groups}")),
            (self.groups > 1).then(|| format!("--raft-boundaries={}", boundaries.join(","))),
        ];
        flags.into_iter().flatten().collect()
    }
}

impl std::str::FromStr for Shape {
    type Err = String;

    /// Reads `9` or `3x3`.
    fn from_str(text: &str) -> Result<Shape, String> {
        let number = |part: &str| {
            let number = part.parse().ok().filter(|number| (1..=MEMBERS_MAX).contains(number));
            number.ok_or(format!("expected MEMBERS or MEMBERSxGROUPS, each from 1 to {MEMBERS_MAX}"))
        };
        let shape = match text.split_once('x') {
            Some((members, groups)) => Shape { members: number(members)?, groups: number(groups)? },
            None => Shape { members: number(text)?, groups: number(text)?.div_ceil(SET_MEMBERS) },
        };
        if shape.members > 1 && !shape.members.is_multiple_of(SET_MEMBERS) {
            return Err(format!("the members must be 1 or a multiple of {SET_MEMBERS}"));
        }
        if !shape.groups.is_multiple_of(shape.sets()) {
            return Err(format!("the groups must be a multiple of the {} sets", shape.sets()));
        }
        Ok(shape)
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shape { members, groups } = self.shape;
        write!(out, "{members} member{}", if members == 1 { "" } else { "s" })?;
        if groups > self.shape.sets() {
            write!(out, ", {groups} groups")?;
        }
        match &self.variant {
            Variant::Standard => Ok(()),
            Variant::Baseline(name) => write!(out, ", {name}"),
            Variant::Pinned => write!(out, ", on a real core"),
            Variant::DoubleFactor => write!(out, ", twice the factor"),
            Variant::DoubleBurst => write!(out, ", twice the quota and period"),
        }
    }
}
