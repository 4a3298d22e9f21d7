//! An exhaustive model of read confirmation, restored followers and deferred commit notices
//! (`docs/internals/replication.md`).
//!
//! A leader replicates its log to two followers while one linearizable read runs, at the leader or at a
//! follower. The followers may elect one of themselves and commit a write, unnoticed by the leader, and may
//! be restored from older copies of their directories.
//!
//! A request arrives in the step that sends it, at any time or never. Acknowledgements of entries, the end of
//! a round and both messages of a follower's read may be late. Timeouts, changes of membership, state
//! transfer and the durability of writes are left out.
//!
//! INVARIANTS
//! * A read sees all that any member had applied when it began, unless it counts a follower whose restore is
//!   undetectable.
//! * A confirmed read never waits for the timer of a commit notice.
//!
//! READING ORDER: `world`: the state and the faults. `replication`: appends, notices and quarantines. `read`:
//! the read.

mod read;
mod replication;
mod world;

use std::collections::HashSet;

use read::Read;
use world::World;

/// A protocol rule that a run omits, to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// A read's round accepts openraft's time of a follower's last response.
    ReadByHeartbeatTime,
    /// The round that ends a quarantine accepts openraft's time of a follower's last response.
    ReadmitByHeartbeatTime,
    /// A quarantine ends without a round if both followers are in it.
    ReadmitWithoutQuorum,
    ReadmitCountsQuarantined,
    /// A round also readmits followers that were quarantined after its start.
    ReadmitLatecomers,
    NoQuarantine,
    HeartbeatWithoutLogId,
    RoundCountsQuarantined,
    QuarantinedRequesterCounts,
    /// The requester counts although no request of the leader has matched its log since it started.
    UnmatchedRequesterCounts,
    RequesterTermIgnored,
    /// The leader gives a read index before it has applied an entry of its term.
    NoEntryOfOwnTerm,
    AppliedIndexAsReadIndex,
    ReadBeforeApply,
    NoticeNotReleased,
}

/// The faults that a history may contain. All of them together would have too many states for a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scenario {
    /// No faults. Notices are deferred, and each member applies at its own pace.
    Notices,
    /// An election, late acknowledgements, and a restore of the first follower.
    OneRestore,
    /// An election, and a restore of each follower. Acknowledgements arrive at once.
    TwoRestores,
}

#[derive(Debug, Clone, Copy)]
struct Rules {
    scenario: Scenario,
    bug: Option<Bug>,
}

impl Rules {
    fn has(self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Violation {
    StaleRead,
    ReadWaitsForTimer,
}

/// A callback that receives each possible transition from the current state.
type Step<'a> = dyn FnMut(&dyn Fn(&mut World)) + 'a;

/// Visits every reachable state. Returns them, or the first violation.
fn explore(rules: Rules) -> Result<HashSet<World>, Violation> {
    let (mut seen, mut open) = (HashSet::from([World::new()]), vec![World::new()]);
    while let Some(world) = open.pop() {
        match world.read {
            Read::Served { is_stale: true, is_excused: false } => return Err(Violation::StaleRead),
            Read::Served { .. } => continue,
            _ if world.read_waits_for_timer() => return Err(Violation::ReadWaitsForTimer),
            _ => {}
        }
        let mut step = |change: &dyn Fn(&mut World)| {
            let mut next = world;
            change(&mut next);
            if next != world && seen.insert(next) {
                open.push(next);
            }
        };
        world.replication_steps(rules, &mut step);
        world.fault_steps(rules, &mut step);
        world.read_steps(rules, &mut step);
    }
    Ok(seen)
}

#[test]
fn only_an_undetectable_restore_makes_a_read_stale() {
    for scenario in [Scenario::Notices, Scenario::OneRestore, Scenario::TwoRestores] {
        let states = explore(Rules { scenario, bug: None }).expect("the invariants hold");
        println!("{scenario:?}: {} states", states.len());
        let has_restores = scenario != Scenario::Notices;
        let is_served = |world: &World| {
            world.read == Read::Served { is_stale: false, is_excused: false }
                && world.progress[0].is_readmitted == has_restores
                && world.progress[1].is_readmitted == (scenario == Scenario::TwoRestores)
        };
        assert!(
            states.iter().any(is_served),
            "{scenario:?}: restored followers return, and a read is served"
        );
        let is_stale = |world: &World| matches!(world.read, Read::Served { is_stale: true, .. });
        assert_eq!(states.iter().any(is_stale), has_restores, "{scenario:?}: the exception is needed");
    }
}

#[test]
fn every_rule_is_needed() {
    use Scenario::{Notices, OneRestore, TwoRestores};
    use Violation::{ReadWaitsForTimer, StaleRead};
    for (bug, scenario, want) in [
        (Bug::ReadByHeartbeatTime, OneRestore, StaleRead),
        (Bug::ReadmitByHeartbeatTime, OneRestore, StaleRead),
        (Bug::ReadmitWithoutQuorum, TwoRestores, StaleRead),
        (Bug::ReadmitCountsQuarantined, OneRestore, StaleRead),
        (Bug::ReadmitLatecomers, TwoRestores, StaleRead),
        (Bug::NoQuarantine, OneRestore, StaleRead),
        (Bug::HeartbeatWithoutLogId, OneRestore, StaleRead),
        (Bug::RoundCountsQuarantined, OneRestore, StaleRead),
        (Bug::QuarantinedRequesterCounts, OneRestore, StaleRead),
        (Bug::UnmatchedRequesterCounts, OneRestore, StaleRead),
        (Bug::RequesterTermIgnored, OneRestore, StaleRead),
        (Bug::NoEntryOfOwnTerm, Notices, StaleRead),
        (Bug::AppliedIndexAsReadIndex, Notices, StaleRead),
        (Bug::ReadBeforeApply, Notices, StaleRead),
        (Bug::NoticeNotReleased, Notices, ReadWaitsForTimer),
    ] {
        assert_eq!(explore(Rules { scenario, bug: Some(bug) }).err(), Some(want), "{bug:?}");
    }
}
