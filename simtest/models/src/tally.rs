//! How often what a run is about really happened. Many runs in which something never did have shown nothing of it.

/// Defines a model's `Event` and `Tally`.
macro_rules! events {
    ($($name:ident $floor:literal,)+) => {
        /// Something that a run goes through.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Event {
            $(#[allow(missing_docs, reason = "the names say it")] $name,)+
        }

        const EVENTS: &[(Event, u64)] = &[$((Event::$name, $floor),)+];

        /// Counts by event.
        #[derive(Clone, Debug)]
        pub struct Tally([u64; EVENTS.len()]);

        impl Default for Tally {
            fn default() -> Tally {
                Tally([0; EVENTS.len()])
            }
        }

        impl Tally {
            pub(crate) fn add_to(&mut self, event: Event, times: u64) {
                self.0[event as usize] += times;
            }

            /// Adds what another run went through.
            pub fn add(&mut self, other: &Tally) {
                for (sum, count) in self.0.iter_mut().zip(other.0) {
                    *sum += count;
                }
            }

            /// Each event, how often it happened, and how often it must happen in so many runs.
            pub fn lines(&self, runs: u64) -> impl Iterator<Item = (Event, u64, u64)> {
                EVENTS.iter().map(move |&(event, floor)| (event, self.0[event as usize], floor * runs / 1000))
            }
        }
    };
}
pub(crate) use events;

// Each with how often it must happen in a thousand runs.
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

#[allow(non_upper_case_globals, missing_docs, reason = "the names of variants in release 1068678")]
impl Event {
    #[deprecated(note = "use `CrossGroupWrite`")]
    pub const AcrossCommit: Event = Event::CrossGroupWrite;
    #[deprecated(note = "use `PermissionChange`")]
    pub const AuthChange: Event = Event::PermissionChange;
    #[deprecated(note = "use `GroupAdded`")]
    pub const Birth: Event = Event::GroupAdded;
    #[deprecated(note = "use `ProposalRejected`")]
    pub const RefusedProposal: Event = Event::ProposalRejected;
}
