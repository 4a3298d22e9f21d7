//! The rounds of a repair world as plain data, and how a seed draws them.
//!
//! A drawn round is recoverable: one member of the set keeps its manifest and tables, every value is intact
//! on some member, and only a minority may forget how far its log reaches. [`Shape::Destroyed`] and
//! [`Shape::Divergence`] each lose one value on purpose.

use serde::{Deserialize, Serialize};

use crate::world::availability::CopyPhase;
use crate::world::dice::Dice;
use crate::world::plan::{Outage, Sizes};
use crate::world::{Plan, Scenario};

const ROUNDS: usize = 3;

/// Corruption in one replica set, and the faults during its repair. Members count from 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::world) struct Round {
    pub(super) shape: Shape,
    pub(super) victims: Vec<Victim>,
    #[serde(default)]
    pub(super) crashes: Vec<Crash>,
    /// A member that is removed and added again during the repair.
    #[serde(default)]
    pub(super) replaces: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Shape {
    /// Corrupts random files, sparing at least one member.
    Files,
    /// Corrupts different values on every member, and the index on some.
    Scattered,
    /// Corrupts a table on the member that has the last intact copy of a value.
    LastCopy,
    /// Corrupts the index of a member that has no space for a second store.
    NoRoom,
    /// Corrupts the `IDENTITY` of one member, which is replaced if it exits.
    Identity,
    /// The first victim applies a write, and the others lose it without a trace. Together they are a majority
    /// of the first set.
    Divergence,
    /// Corrupts the same value on every member. No round can follow.
    Destroyed,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Victim {
    pub(super) member: usize,
    /// How the member goes down before the corruption; `None` if it keeps running.
    #[serde(default)]
    pub(super) outage: Option<Outage>,
    #[serde(default)]
    pub(super) down_ms: u64,
    #[serde(default)]
    pub(super) files: Vec<(FileKind, Effect)>,
    /// Values with a flipped bit. A number means the same value on all victims of the round.
    #[serde(default)]
    pub(super) values: Vec<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum FileKind {
    NewestSegment,
    /// A sealed segment, or a free file.
    OtherSegment,
    LogEnd,
    Run,
    Table,
    Manifest,
    Current,
    Committed,
    Peers,
    Reserve,
    Identity,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Effect {
    FlippedBit,
    ZeroedPage,
    Truncated,
    Deleted,
}

/// Crashes a member `after` disk operations past the `trigger`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Crash {
    pub(super) member: usize,
    pub(super) trigger: Trigger,
    pub(super) after: u64,
    pub(super) loses_power: bool,
    pub(super) down_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Trigger {
    Corruption,
    /// Any member copies a store.
    Copy,
    /// This member's store is marked to be replaced.
    Mark,
}

impl Scenario {
    /// The repair world with the seed, members, groups, sets and delays of `shape`. It needs three members;
    /// see [`Scenario::check`].
    #[must_use]
    pub fn of_repair(shape: &Plan) -> Scenario {
        let mut dice = Dice::new(shape.seed).apart(20);
        let plan = Plan {
            groups: if shape.sets > 1 { shape.groups.max(1 + shape.sets) } else { shape.groups },
            sets: shape.sets,
            network: shape.network,
            disk: shape.disk,
            sizes: Sizes {
                segment_bytes: 64 << 10,
                memtable_bytes: dice.pick(&[4 << 10, 8 << 10]),
                ..shape.sizes
            },
            clients: Vec::new(),
            request_bytes_max: None,
            quota_bytes: None,
            ..Plan::calm(shape.seed, shape.members)
        };
        let count = if plan.members < 3 { 0 } else { ROUNDS };
        let rounds: Vec<Round> =
            (1..=count).map(|number| Round::draw(&plan, number == count, &mut dice)).collect();
        let copy = CopyPhase::draw(&plan).filter(|_| rounds.iter().all(|it| it.shape != Shape::Destroyed));
        Scenario { copy, repair: Some(rounds), ..Scenario::bare(plan) }
    }
}

/// Validates the rounds of a repair world.
///
/// # Errors
/// If `rounds` cannot run in `scenario`.
pub(in crate::world) fn check_rounds(scenario: &Scenario, rounds: &[Round]) -> Result<(), String> {
    let plan = &scenario.plan;
    let names_members = |round: &Round| {
        let members =
            round.victims.iter().map(|it| it.member).chain(round.crashes.iter().map(|it| it.member));
        !round.victims.is_empty() && members.chain(round.replaces).all(|member| member < plan.members)
    };
    let problem = if plan.members < 3 {
        "it needs at least three members"
    } else if scenario.availability.is_some() || !plan.faults.is_empty() || plan.changes_members() {
        "it does not combine with `availability`, `faults`, `joiners` or `shrinks_at_ms`"
    } else if plan.compresses || plan.noisy || plan.moves_ranges {
        "it does not combine with `compresses`, `noisy` or `moves_ranges`"
    } else if !rounds.iter().all(names_members) {
        "a round needs `victims`, and its members must exist"
    } else if rounds.iter().rev().skip(1).any(|round| round.shape == Shape::Destroyed) {
        "no round can follow `destroyed`"
    } else {
        return Ok(());
    };
    Err(format!("invalid `repair`: {problem}"))
}

impl Round {
    fn draw(plan: &Plan, is_last: bool, dice: &mut Dice) -> Round {
        use Shape::{Destroyed, Divergence, Files, Identity, LastCopy, NoRoom, Scattered};
        let shape = match dice.between(0, 15) {
            _ if is_last && dice.one_in(6) => Destroyed,
            0..8 => Files,
            8..10 => Scattered,
            10..12 => LastCopy,
            12..14 => Divergence,
            14 => NoRoom,
            _ => Identity,
        };
        let size = plan.members / plan.sets as usize;
        let set = if shape == Divergence { 0 } else { dice.between(0, u64::from(plan.sets) - 1) as usize };
        // Shuffle the set. The index of its last member is never corrupted.
        let mut members = Vec::from_iter(set * size..(set + 1) * size);
        members.sort_by_cached_key(|_| dice.draw());
        let count = match shape {
            Files => dice.between(1, size as u64 - 1) as usize,
            Scattered | LastCopy | Destroyed => size,
            NoRoom | Identity => 1,
            Divergence => size / 2 + 1,
        };
        let victims = (0..count).map(|rank| Victim::draw(shape, &members, rank, dice)).collect();
        let crashes = (0..if shape == Destroyed { 0 } else { dice.between(0, 3) }).map(|_| {
            let (trigger, among) =
                dice.pick(&[(Trigger::Corruption, size), (Trigger::Copy, size), (Trigger::Mark, 1)]);
            let most = dice.pick(&[10, 50, 150]);
            Crash {
                member: dice.pick(&members[..among]),
                trigger,
                after: dice.between(0, most),
                loses_power: !dice.one_in(3),
                down_ms: dice.between(10, 1_500),
            }
        });
        let crashes = crashes.collect();
        let replaces = (shape == Files && dice.one_in(3)).then(|| dice.pick(&members[..size - 1]));
        Round { shape, victims, crashes, replaces }
    }
}

impl Victim {
    fn draw(shape: Shape, members: &[usize], rank: usize, dice: &mut Dice) -> Victim {
        use FileKind::{Current, Identity, Manifest, Table};
        let size = members.len();
        let stays_up = matches!(shape, Shape::Destroyed | Shape::Divergence) || dice.one_in(2);
        let outage =
            (!stays_up).then(|| dice.pick(&[Outage::Stop, Outage::Stop, Outage::Kill, Outage::Power]));
        let (mut files, mut values) = (Vec::new(), Vec::new());
        match shape {
            Shape::Files => {
                let (count, may_forget) = (dice.pick(&[1, 1, 2, 4]), rank < (size - 1) / 2);
                let drawn = std::iter::repeat_with(|| (file_kind(dice), effect(dice)));
                files.extend(drawn.filter(|file| may_forget || keeps_reach(*file, outage)).take(count));
            }
            Shape::Scattered => {
                values.extend(
                    (0..size)
                        .filter(|value| *value != rank && (*value == (rank + 1) % size || dice.one_in(2))),
                );
                if rank + 1 < size && dice.one_in(2) {
                    files.push((dice.pick(&[Table, Manifest, Current]), effect(dice)));
                }
            }
            Shape::LastCopy | Shape::NoRoom if rank == 0 => files.push((Table, effect(dice))),
            Shape::LastCopy | Shape::Destroyed => values.push(0),
            Shape::Identity => files.push((Identity, effect(dice))),
            Shape::NoRoom | Shape::Divergence => {}
        }
        Victim { member: members[rank], outage, down_ms: dice.between(1, 1_500), files, values }
    }
}

/// Whether a member still knows the end of its log after this corruption and `outage`.
fn keeps_reach((kind, effect): (FileKind, Effect), outage: Option<Outage>) -> bool {
    match kind {
        FileKind::LogEnd => false,
        _ if outage == Some(Outage::Stop) => true,
        FileKind::NewestSegment => false,
        // The chosen segment may be the spare file.
        FileKind::OtherSegment => matches!(effect, Effect::FlippedBit | Effect::ZeroedPage),
        _ => true,
    }
}

fn file_kind(dice: &mut Dice) -> FileKind {
    use FileKind::{
        Committed, Current, LogEnd, Manifest, NewestSegment, OtherSegment, Peers, Reserve, Run, Table,
    };
    if dice.one_in(5) {
        dice.pick(&[Current, Committed, Peers, Reserve])
    } else {
        dice.pick(&[NewestSegment, NewestSegment, OtherSegment, OtherSegment, LogEnd, Run, Table, Manifest])
    }
}

fn effect(dice: &mut Dice) -> Effect {
    dice.pick(&[Effect::FlippedBit, Effect::ZeroedPage, Effect::Truncated, Effect::Deleted])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn seeds_draw_every_effect_on_every_kind_of_file_running_and_stopped() {
        let mut cells = BTreeSet::new();
        for seed in 0..400 {
            let scenario = Scenario::of_repair(&Plan::calm(seed, 3));
            assert_eq!(scenario.check(), Ok(()), "seed {seed}");
            for victim in scenario.repair.into_iter().flatten().flat_map(|round| round.victims) {
                cells.extend(
                    victim
                        .files
                        .iter()
                        .map(|(kind, effect)| (*kind as u8, *effect as u8, victim.outage.is_some())),
                );
            }
        }
        assert_eq!(cells.len(), 11 * 4 * 2);
    }
}
