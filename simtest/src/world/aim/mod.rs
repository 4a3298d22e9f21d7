//! Faults that are aimed at protocol events. A window such as that between an election and the first commit
//! lasts milliseconds, so faults at random times rarely hit it.
//!
//! An [`Aim`] waits until `events` sees its event begin on some member, and strikes a few milliseconds later:
//! before the event is durable or committed, or just after. A second aim may strike while the cluster
//! recovers from the first. `plan` has the data, and draws it.
//!
//! Aims are used twice. Among a plan's other faults, the history's checkers test safety. In the rounds of
//! `availability::rounds`, each has the cluster to itself, and the other members must serve. As everywhere, the
//! end of a fault also ends others of its kind on that member.

mod events;
mod plan;

use std::ops::Range;
use std::time::Duration;

use super::World;
use super::computer::FOREVER_MS;
use super::disk::{Cut, Ordered};
pub(super) use events::Event;
use events::Observer;
pub(super) use plan::{Aim, Aimed, Pair, Strike};

/// How long a second aim waits for its event after the planned end of the first fault.
const RECOVERY_MS: u64 = 3_000;
/// How long a crash waits for its disk operation.
const CRASH_MS: u64 = 10;

/// The state of a world's aims.
#[derive(Default)]
pub(super) struct Aims {
    /// Aims that are not armed yet, latest first.
    scheduled: Vec<Aimed>,
    shots: Vec<Shot>,
    /// An observer for each member, while an aim waits for an event.
    observers: Vec<Observer>,
    /// The number of members in each replica set.
    set_size: usize,
    /// The time by which all faults must have ended. Without one, `is_held` may prolong them.
    pub(super) deadline_ms: Option<u64>,
    /// Keeps faults from ending.
    pub(super) is_held: bool,
    /// When a fault last began or ended.
    pub(super) changed_ms: u64,
    /// Number of faults that have begun.
    pub(super) strikes: u64,
    /// The periods in which an aimed fault has filled a disk.
    pub(super) full: Vec<Range<Duration>>,
}

/// An armed aim.
struct Shot {
    aim: Aim,
    /// The aim to arm once this one has struck.
    second: Option<Aim>,
    is_second: bool,
    stage: Stage,
}

#[derive(Clone, Copy)]
enum Stage {
    Waiting { until_ms: u64 },
    Due { at_ms: u64, victim: usize },
    Active { since_ms: u64, victim: usize },
    Over,
}

impl Aims {
    pub(super) fn new(set_size: usize, mut scheduled: Vec<Aimed>, deadline_ms: Option<u64>) -> Aims {
        scheduled.sort_by_key(|aimed| std::cmp::Reverse(aimed.at_ms));
        Aims { scheduled, set_size, deadline_ms, ..Aims::default() }
    }

    /// Makes `pair` wait for its first event until `until_ms`.
    pub(super) fn arm(&mut self, Pair { first, second }: Pair, until_ms: u64) {
        self.shots.push(Shot { aim: first, second, is_second: false, stage: Stage::Waiting { until_ms } });
    }

    /// Whether every armed aim has expired, or its fault has ended.
    pub(super) fn is_idle(&self) -> bool {
        self.shots.is_empty()
    }

    /// The member of each active fault.
    pub(super) fn victims(&self) -> impl Iterator<Item = usize> {
        self.shots.iter().filter_map(|shot| match shot.stage {
            Stage::Active { victim, .. } => Some(victim),
            _ => None,
        })
    }

    /// The crash that `aim` orders, if any.
    fn crash(&self, aim: &Aim) -> Option<Ordered> {
        let (cut, after) = match aim.strike {
            Strike::Kill(after) => (Cut::Kill, after),
            Strike::PowerLoss(after) => (Cut::Power, after),
            _ => return None,
        };
        let down_ms = if self.deadline_ms.is_some() { aim.ms } else { FOREVER_MS };
        Some(Ordered::new(cut, after, down_ms))
    }

    /// The member that is `aim.victim` places after `member` in its set.
    fn victim(&self, aim: &Aim, member: usize) -> usize {
        member - member % self.set_size + (member + aim.victim) % self.set_size
    }
}

impl World {
    /// Schedules the aims among a plan's faults.
    pub(super) fn schedule_aims(&mut self, aims: &[Aimed]) {
        self.aims = Aims::new(self.plan.set_size(), aims.to_vec(), Some(self.plan.calm_ms));
    }

    /// Advances the aims by one tick.
    pub(super) fn follow_aims(&mut self) {
        while let Some(aimed) = self.aims.scheduled.pop_if(|aimed| aimed.at_ms <= self.now_ms) {
            self.aims.arm(aimed.pair, self.plan.calm_ms);
        }
        if self.aims.is_idle() {
            return self.aims.observers.clear();
        }
        let events = self.observe();
        let mut shots = std::mem::take(&mut self.aims.shots);
        for shot in &mut shots {
            self.advance(shot, &events);
        }
        shots.retain(|shot| !matches!(shot.stage, Stage::Over));
        self.aims.shots.append(&mut shots);
    }

    /// The awaited events that have begun in this tick, each with its member.
    fn observe(&mut self) -> Vec<(usize, Event)> {
        let waiting = self.aims.shots.iter().filter(|shot| matches!(shot.stage, Stage::Waiting { .. }));
        let awaited = Vec::from_iter(waiting.filter_map(|shot| shot.aim.event));
        let (observers, mut events) = (&mut self.aims.observers, Vec::new());
        observers.resize_with(if awaited.is_empty() { 0 } else { self.members.len() }, Observer::default);
        for (at, (observer, member)) in observers.iter_mut().zip(&self.members).enumerate() {
            observer.poll(member.store().as_ref(), &awaited, |event| events.push((at, event)));
        }
        events
    }

    fn advance(&mut self, shot: &mut Shot, events: &[(usize, Event)]) {
        let (now_ms, aim) = (self.now_ms, &mut shot.aim);
        if let Stage::Waiting { until_ms } = shot.stage {
            let mut matching = events.iter().filter(|(_, event)| Some(*event) == aim.event);
            if let Some((member, event)) = matching.clone().nth(aim.skips) {
                self.trace.event("world", format_args!("{event:?} begins on member {member}"));
                shot.stage =
                    Stage::Due { at_ms: now_ms + aim.after_ms, victim: self.aims.victim(aim, *member) };
            } else if now_ms >= until_ms {
                shot.stage = Stage::Over;
            } else if matching.next().is_some() {
                aim.skips -= 1 + matching.count();
            }
        }
        if let (Stage::Active { since_ms, victim }, Some(crash)) = (shot.stage, self.aims.crash(aim))
            && now_ms == since_ms + CRASH_MS.min(aim.ms).max(1)
        {
            self.members[victim].force_crash(crash, now_ms, &mut self.coverage);
        }
        match shot.stage {
            Stage::Due { at_ms, victim } if at_ms <= now_ms => {
                let until_ms = now_ms + aim.ms;
                if self.aims.deadline_ms.is_some_and(|deadline_ms| until_ms > deadline_ms) {
                    shot.stage = Stage::Over;
                    return;
                }
                self.strike(aim, victim);
                shot.stage = Stage::Active { since_ms: now_ms, victim };
                self.coverage.count_if("second_faults", shot.is_second);
                if let Some(second) = shot.second.take_if(|second| second.event.is_some()) {
                    let stage = Stage::Waiting { until_ms: until_ms + RECOVERY_MS };
                    self.aims.shots.push(Shot { aim: second, second: None, is_second: true, stage });
                }
            }
            Stage::Active { since_ms, victim } if since_ms + aim.ms <= now_ms && !self.aims.is_held => {
                self.end_strike(aim.strike, victim);
                shot.stage = Stage::Over;
                if let Some(second) = shot.second.take() {
                    let victim = self.aims.victim(&second, victim);
                    let stage = Stage::Due { at_ms: now_ms + second.after_ms, victim };
                    *shot = Shot { aim: second, second: None, is_second: true, stage };
                }
            }
            _ => {}
        }
    }

    fn strike(&mut self, aim: &Aim, victim: usize) {
        self.trace.event("fault", format_args!("member {victim}: {aim:?}"));
        if let Some(event) = aim.event {
            self.coverage.count(event.counter());
        }
        (self.aims.changed_ms, self.aims.strikes) = (self.now_ms, self.aims.strikes + 1);
        let (member, now) = (&mut self.members[victim], Duration::from_millis(self.now_ms));
        let host = member.host;
        match aim.strike {
            Strike::StalledDisk => member.set_disk_stalled(true),
            Strike::FullDisk => {
                member.disk.set_room(Some(0));
                self.aims.full.push(now..now + Duration::from_millis(aim.ms));
            }
            Strike::Pause => member.pause_until(self.now_ms + FOREVER_MS),
            Strike::Kill(_) | Strike::PowerLoss(_) => {
                member.disk.order_first(self.aims.crash(aim).expect("a crash"))
            }
            Strike::CutLinks { deaf, mute } => self.set_cuts(&self.peer_links(host..=host, deaf, mute), true),
        }
    }

    fn end_strike(&mut self, strike: Strike, victim: usize) {
        self.trace.event("fault", format_args!("member {victim}: end of {strike:?}"));
        self.aims.changed_ms = self.now_ms;
        let member = &mut self.members[victim];
        let host = member.host;
        match strike {
            Strike::StalledDisk => member.set_disk_stalled(false),
            Strike::FullDisk => member.disk.set_room(None),
            Strike::Pause => member.pause_until(0),
            // The downtime ends by itself, unless another fault has prolonged it.
            Strike::Kill(_) | Strike::PowerLoss(_) if self.aims.deadline_ms.is_some() => {}
            Strike::Kill(_) | Strike::PowerLoss(_) => member.end_downtime(self.now_ms),
            Strike::CutLinks { deaf, mute } => {
                self.set_cuts(&self.peer_links(host..=host, deaf, mute), false)
            }
        }
    }
}
