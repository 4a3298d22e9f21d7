//! Coverage counters. Passing runs say nothing about an event that never occurred in them.

/// Defines a model's `Event` and `Tally`.
macro_rules! events {
    ($($name:ident $floor:literal,)+) => {
        /// An event that is counted for coverage.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Event {
            $(#[allow(missing_docs, reason = "the names say it")] $name,)+
        }

        const EVENTS: &[(Event, u64)] = &[$((Event::$name, $floor),)+];

        /// How often each event has occurred.
        #[derive(Clone, Debug)]
        pub struct Tally([u64; EVENTS.len()]);

        impl Default for Tally {
            fn default() -> Tally {
                Tally([0; EVENTS.len()])
            }
        }

        impl<B> $crate::probe::Probe<B, Tally> {
            pub(crate) fn count(&mut self, event: Event) {
                self.tally.add_to(event, 1);
            }
        }

        impl Tally {
            pub(crate) fn add_to(&mut self, event: Event, times: u64) {
                self.0[event as usize] += times;
            }

            /// Adds the counts of another run.
            pub fn add(&mut self, other: &Tally) {
                for (sum, count) in self.0.iter_mut().zip(other.0) {
                    *sum += count;
                }
            }

            /// Each event with its count, and the minimum count required for `runs` runs.
            pub fn lines(&self, runs: u64) -> impl Iterator<Item = (Event, u64, u64)> {
                EVENTS.iter().map(move |&(event, floor)| (event, self.0[event as usize], floor * runs / 1000))
            }
        }
    };
}
pub(crate) use events;

// Each event is followed by its minimum count per 1,000 runs.
events! {
    Revision 40_000,
    Election 5_000,
    ProposalRejected 700,
    Crash 1_000,
    Read 10_000,
    ReadRetried 2_000,
    GroupWrite 10_000,
    WaitsForKey 90_000,
    CutByOwnCommit 20_000,
    CutByReport 2_000,
    CutAfterRequests 4_000,
    CutAfterDecide 1_000,
    WaitsAtCut 9_000,
    AppliedBeforeCommitKnown 3_000,
    CrossGroupWrite 9_000,
    LateLockRequest 3_000,
    TimedOut 700,
    Move 6_000,
    PermissionChange 1_000,
    LeaseOpened 2_000,
    GroupAttaches 1_000,
    WaitsForLease 5_000,
    RevokeAtHome 3_000,
    CrossGroupRevoke 1_000,
    SecondPhase 400,
    StuckRevoke 200,
    Purge 20_000,
    Install 400,
    TailKept 50,
    GroupAdded 400,
    Retired 700,
    LogDropped 1_000,
}
