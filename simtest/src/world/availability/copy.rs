//! A phase in which a member copies the store while clients write and compact, and a fault strikes its source or
//! its link.
//!
//! The member must complete a quorum within [`COPY_MS`] of the fault, plus the silence of its own link, and must
//! give up its store only once.
//!
//! The source hangs, dies or is slow, or the member's own link is silent during the copy, the verification or
//! the catch-up.

use std::sync::atomic::Ordering::Relaxed;

use serde::{Deserialize, Serialize};

use super::FAST;
use super::layout::PREFIXES;
use crate::world::computer::{Computer, FOREVER_MS};
use crate::world::dice::Dice;
use crate::world::plan::{Outage, Times};
use crate::world::{END_MS, Plan, World};

/// Live values besides those that the load overwrites: 1.5 MiB.
const LIVE_VALUES: u64 = 96;
/// The rate of each connection to the copying member. It exceeds that of the writes by half.
const BYTES_PER_SECOND: u64 = 384 << 10;
/// Time for the live values to be written, and for the others to abandon the member.
const ABSENCE_MS: u64 = 7_000;
/// A survey and a request for the state that each wait for a silent peer (11 s), two periods that measure the source
/// and one that measures the leader (8 s), the copy (4 s), and an election or a transfer (3 s).
pub(super) const COPY_MS: u64 = 26_000;
/// Time for which the load goes on afterwards, so that a leader that abandons the member would purge its log.
const AFTERMATH_MS: u64 = 3_000;

/// The conditions of the phase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::world) struct CopyPhase {
    fault: CopyFault,
    step: Step,
    /// The time from the start of the step to the fault.
    #[serde(default)]
    after_ms: u64,
}

/// A fault of the other follower, which is the preferred source, lasts until the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum CopyFault {
    HungSource,
    DeadSource,
    /// Each operation of its disk takes up to two seconds.
    SlowSource,
    /// The copying member's link is silent for so many milliseconds.
    SilentLink(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    /// The member has given up its store.
    Survey,
    /// The new store has its first file.
    Transfer,
    /// The new store is verified. The member swaps it in, and starts on it.
    CatchUp,
}

impl CopyPhase {
    /// Draws the phase for `plan`. A third of the worlds that can have it do.
    pub(in crate::world) fn draw(plan: &Plan) -> Option<CopyPhase> {
        use CopyFault::{DeadSource, HungSource, SilentLink, SlowSource};
        let mut dice = Dice::new(plan.seed).apart(24);
        let silent = SilentLink(dice.pick(&[1_200, 2_500, 6_000, 12_000]));
        let fault = dice.pick(&[HungSource, DeadSource, SlowSource, silent, silent]);
        let (step, most_ms) = dice.pick(&[
            (Step::Survey, 10),
            (Step::Transfer, 100),
            (Step::Transfer, 2_500),
            (Step::CatchUp, 10),
            (Step::CatchUp, 1_500),
        ]);
        let phase = CopyPhase { fault, step, after_ms: dice.between(0, most_ms) };
        (dice.one_in(3) && phase.is_valid(plan)).then_some(phase)
    }

    pub(super) fn is_valid(&self, plan: &Plan) -> bool {
        let silence_ms = if let CopyFault::SilentLink(ms) = self.fault { ms } else { 0 };
        plan.members == 3 && plan.sets == 1 && self.after_ms.max(silence_ms) <= COPY_MS
    }
}

impl World {
    /// Runs the phase. All members are stopped before and after it.
    pub(in crate::world) fn check_copy(&mut self, phase: &CopyPhase) -> Result<(), String> {
        self.trace.event("world", format_args!("copy: {phase:?}"));
        let leader = self.restart_with_short_logs(FAST, |_| {})?;
        let (copier, source) = ((leader + 1) % 3, (leader + 2) % 3);
        self.members[copier].stop(FOREVER_MS);
        let dice = Dice::new(self.plan.seed).apart(25);
        let signals = self.start_load(leader, PREFIXES.to_vec(), LIVE_VALUES, dice);
        self.pass(ABSENCE_MS)?;

        let rebuilds = self.members[copier].rebuilds();
        self.network.set_rate(self.members[copier].host, Some(BYTES_PER_SECOND));
        self.members[copier].start_at(self.now_ms);
        self.wait("the member gives up its store", |world| world.members[copier].is_copying())?;
        self.wait("the copy reaches the step", |world| has_reached(&world.members[copier], phase.step))?;
        self.pass(phase.after_ms)?;
        self.set_copy_fault(phase.fault, [copier, source], true);
        if let CopyFault::SilentLink(ms) = phase.fault {
            self.pass(ms)?;
            self.set_copy_fault(phase.fault, [copier, source], false);
        }

        let (limit_ms, mut served_writes) = (self.now_ms + COPY_MS, None);
        while served_writes.is_none_or(|writes| signals.writes.load(Relaxed) == writes) {
            if self.now_ms > limit_ms {
                return Err(format!("no write follows the copy of member {copier} within {COPY_MS} ms"));
            }
            if !self.members[copier].is_copying() {
                served_writes.get_or_insert(signals.writes.load(Relaxed));
            }
            self.tick()?;
        }
        self.pass(AFTERMATH_MS)?;
        if !matches!(phase.fault, CopyFault::SilentLink(_)) {
            self.set_copy_fault(phase.fault, [copier, source], false);
        }
        self.network.set_rate(self.members[copier].host, None);
        signals.is_over.store(true, Relaxed);
        self.limit_ms = self.now_ms + END_MS;
        self.wait("all members catch up", |_| signals.have_all_caught_up.load(Relaxed))?;
        if self.members[copier].rebuilds() > rebuilds + 1 {
            return Err(format!("member {copier} gave up its new store too"));
        }

        self.coverage.count(match phase.fault {
            CopyFault::HungSource => "copies_with_a_hung_source",
            CopyFault::DeadSource => "copies_with_a_dead_source",
            CopyFault::SlowSource => "copies_with_a_slow_source",
            CopyFault::SilentLink(_) => "copies_with_a_silent_link",
        });
        self.stop_members()
    }

    fn pass(&mut self, ms: u64) -> Result<(), String> {
        self.limit_ms += ms;
        (0..ms).try_for_each(|_| self.tick())
    }

    fn set_copy_fault(&mut self, fault: CopyFault, [copier, source]: [usize; 2], begins: bool) {
        self.trace.event("fault", format_args!("copy of member {copier}: {fault:?}, begins: {begins}"));
        let (now_ms, host) = (self.now_ms, self.members[copier].host);
        match fault {
            CopyFault::HungSource => self.members[source].set_disk_stalled(begins),
            CopyFault::DeadSource if begins => {
                self.members[source].black_out(Outage::Power, now_ms, FOREVER_MS, &mut self.coverage);
            }
            CopyFault::DeadSource => self.members[source].start_at(now_ms),
            CopyFault::SlowSource => {
                self.members[source].set_disk_times(Times { min_ms: 0, max_ms: 2_000 * u64::from(begins) });
            }
            CopyFault::SilentLink(_) => self.set_cuts(&self.peer_links(host..=host, true, true), begins),
        }
    }
}

/// Whether a member that has given up its store is at `step`, or beyond it.
fn has_reached(member: &Computer, step: Step) -> bool {
    let names = member.disk.contents().list().unwrap_or_default();
    let is_marked = names.iter().any(|name| name == "REBUILD");
    match step {
        Step::Survey => true,
        Step::Transfer => !is_marked || names.iter().any(|name| name.ends_with(".copy")),
        Step::CatchUp => !is_marked,
    }
}
