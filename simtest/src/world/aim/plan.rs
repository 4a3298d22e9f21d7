//! Aimed faults as plain data, and how a seed draws them.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::Event;
use crate::world::Plan;
use crate::world::dice::Dice;
use crate::world::plan::Fault;

/// The longest fault that is drawn, and the longest downtime after a crash, as for a plan's other faults.
const FAULT_MS_MAX: u64 = 5_000;
const DOWN_MS_MAX: u64 = 2_000;
/// The limit on each time in an aim: a day.
const MS_MAX: u64 = 24 * 60 * 60 * 1_000;

/// A fault that is tied to an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::world) struct Aim {
    /// Only a second aim may have none. Its event is then the end of the first fault, at that fault's victim.
    #[serde(default)]
    pub(in crate::world) event: Option<Event>,
    /// Number of such events to let pass first.
    #[serde(default)]
    pub(in crate::world) skips: usize,
    /// The time from the event's beginning to the fault.
    #[serde(default)]
    pub(in crate::world) after_ms: u64,
    /// The affected member, counted within its replica set from the one on which the event began.
    #[serde(default)]
    pub(in crate::world) victim: usize,
    pub(in crate::world) strike: Strike,
    /// The length of the fault.
    pub(in crate::world) ms: u64,
}

/// The fault of an [`Aim`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::world) enum Strike {
    StalledDisk,
    FullDisk,
    Pause,
    /// The process is killed after so many mutating disk operations, or after a few milliseconds.
    Kill(u64),
    PowerLoss(u64),
    /// Traffic from the peers (`deaf`) or to them (`mute`) is blocked.
    CutLinks {
        deaf: bool,
        mute: bool,
    },
}

/// An aim, and possibly another that strikes while the cluster recovers from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::world) struct Pair {
    pub(in crate::world) first: Aim,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::world) second: Option<Aim>,
}

/// Aims among the other faults of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::world) struct Aimed {
    /// When the first aim begins to wait for its event.
    pub(super) at_ms: u64,
    pub(super) pair: Pair,
}

impl Aimed {
    /// Draws the aims of `plan`. A plan without faults has none.
    pub(in crate::world) fn draw(plan: &Plan) -> Vec<Aimed> {
        if plan.faults.is_empty() {
            return Vec::new();
        }
        let (mut dice, mut events) = (Dice::new(plan.seed).apart(26), Event::all_of(plan));
        events.retain(|event| *event != Event::Membership || plan.changes_members());
        // A plan that starts with a scenario has cleared the time before its other faults.
        let is_staged = plan.keeps_whole_log().is_some() || plan.has_readers() && plan.joiners == 2;
        let from_ms = if is_staged { 20_000 } else { 0 }.min(plan.calm_ms / 2);
        let changes = plan.faults.iter().find(|timed| matches!(timed.fault, Fault::Replace { .. }));
        let mut aims = Vec::from_iter((0..dice.between(1, 4)).map(|_| {
            let event = dice.pick(&events);
            let at_ms = match event {
                Event::Membership => changes.map_or(0, |timed| timed.at_ms),
                _ => dice.between(from_ms, plan.calm_ms * 3 / 4),
            };
            Aimed { at_ms, pair: Pair::draw(plan, event, &mut dice) }
        }));
        if !is_staged && dice.one_in(4) {
            // A new cluster raises its version at once.
            aims.push(Aimed { at_ms: 0, pair: Pair::draw(plan, Event::VersionRise, &mut dice) });
        }
        aims
    }

    /// The rule that this aim breaks, if any.
    pub(in crate::world) fn problem(&self, plan: &Plan) -> Option<&'static str> {
        if self.at_ms >= plan.calm_ms { Some("`at_ms` must precede `calm_ms`") } else { self.pair.problem() }
    }
}

impl Event {
    /// The events that can recur in a world of `plan`'s shape.
    pub(in crate::world) fn all_of(plan: &Plan) -> Vec<Event> {
        use Event::{Compaction, Cut, Election, FirstCommit, Flush, Lock, Membership, Purge, Transfer, Vote};
        let mut events = vec![Flush, Purge, Compaction];
        if plan.members > 1 {
            // A change of the leader has the most steps.
            events.extend([Vote, Election, Election, FirstCommit, FirstCommit, Transfer, Membership]);
        }
        if plan.groups > 1 || plan.sets > 1 {
            events.extend([Cut, Lock]);
        }
        events
    }
}

impl Pair {
    /// Draws an aim at `event`. One in three has a second.
    pub(in crate::world) fn draw(plan: &Plan, event: Event, dice: &mut Dice) -> Pair {
        let first = Aim::draw(plan, Some(event), dice);
        let recovery = [None, None, Some(Event::Vote), Some(Event::Election), Some(Event::FirstCommit)];
        let event = dice.pick(&recovery).filter(|_| plan.members > 1);
        Pair { first, second: dice.one_in(3).then(|| Aim::draw(plan, event, dice)) }
    }

    /// The sum of the delays and of the faults' lengths.
    pub(in crate::world) fn total_ms(&self) -> u64 {
        self.second.iter().chain([&self.first]).map(|aim| aim.after_ms + aim.ms).sum()
    }

    /// The rule that this pair breaks, if any.
    pub(in crate::world) fn problem(&self) -> Option<&'static str> {
        let mut aims = [&self.first].into_iter().chain(&self.second);
        if self.first.event.is_none() {
            Some("`first` needs an `event`")
        } else if aims.clone().any(|aim| aim.ms.max(aim.after_ms) > MS_MAX) {
            Some("`ms` and `after_ms` must not exceed a day")
        } else if aims.clone().any(|aim| aim.victim >= 9) {
            Some("a `victim` must be below 9")
        } else if aims.any(|aim| aim.strike == Strike::CutLinks { deaf: false, mute: false }) {
            Some("`cut_links` needs `deaf` or `mute`")
        } else {
            None
        }
    }
}

impl Aim {
    fn draw(plan: &Plan, event: Option<Event>, dice: &mut Dice) -> Aim {
        use Strike::{CutLinks, FullDisk, Kill, Pause, PowerLoss, StalledDisk};
        let mut within = |range: RangeInclusive<u64>| dice.between(*range.start(), *range.end());
        // An event takes at most two round trips and their syncs.
        let event_ms = 4 * plan.network.max_ms + 2 * plan.disk.max_ms;
        let delays = match event {
            Some(_) => [0, within(0..=event_ms / 2), within(0..=event_ms / 2), within(0..=2 * event_ms)],
            None => [within(0..=event_ms), within(0..=100), within(0..=500), within(0..=2_000)],
        };
        let (ops, brief_ms, long_ms) = (within(0..=3), within(10..=500), within(500..=FAULT_MS_MAX));
        let (deaf, mute) = dice.pick(&[(true, true), (true, false), (false, true)]);
        let links = if plan.members > 1 { CutLinks { deaf, mute } } else { PowerLoss(ops) };
        let strike =
            dice.pick(&[StalledDisk, StalledDisk, FullDisk, Pause, Kill(ops), PowerLoss(ops), links]);
        let most_ms = if matches!(strike, Kill(_) | PowerLoss(_)) { DOWN_MS_MAX } else { FAULT_MS_MAX };
        Aim {
            event,
            // A change of members takes several entries.
            skips: if event == Some(Event::Membership) { dice.between(0, 4) as usize } else { 0 },
            after_ms: dice.pick(&delays),
            victim: dice.pick(&[0, 0, 0, 1, 2]),
            strike,
            ms: dice.pick(&[brief_ms, long_ms]).min(most_ms),
        }
    }
}
