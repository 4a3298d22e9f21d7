//! A seeded model of rebuilding a store (`docs/internals/repair.md`), in one raft group of three or five
//! members.
//!
//! Entries rot, and members forget their vote or the end of their log. A survey reaches one member at a time,
//! while raft and the faults go on. A rebuild may choose any image and any last entry that the rules allow,
//! not only the newest.
//!
//! A request arrives in the step that sends it, at any time or never. Votes and acknowledgements count for as
//! long as their receiver runs. Copy and swap are one step; `copy` is a separate model of the copy, and
//! `deletion` of the images that a large deletion leaves. Changes of membership, purges and the parsing of corrupt files are left out.
//!
//! READING ORDER: `world`: the state and the faults. `raft`: elections and replication. `rebuild`, `discard`:
//! the rules. `checker`: the invariants. `run`: seeded histories. `tests`: those, and scripts of the races
//! that seeds seldom draw.

mod checker;
mod copy;
mod deletion;
mod discard;
mod raft;
mod rebuild;
mod run;
mod tests;
mod world;

/// A protocol rule that a run omits, to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The new log may end before the known reach.
    ReachIgnored,
    ReachByIndex,
    /// The last readable entry is taken for the reach.
    GapIgnored,
    /// The new log may end anywhere if the image contradicts the old one.
    ImageOverridesReach,
    /// A majority's responses replace an unknown reach or vote.
    MajorityResponds,
    /// A single round of responses is enough to replace an unknown reach or vote.
    SingleRound,
    /// Responses from before the member stopped count.
    SurveyBeforeStop,
    RunningVotersIgnored,
    StoppedVotersIgnored,
    /// Peers with an unknown reach count as if they had acknowledged nothing.
    UnknownPeersIgnored,
    KnownVoteDropped,
    /// After an unknown vote the member may vote in the highest term.
    VotesAgain,
    /// A former leader leads its term again after a rebuild.
    ResumesLeadership,
    DeleteBeforeCopy,
    ConsentWithoutScrub,
    ConsentToSeveral,
    /// Peers need not have applied the reach.
    ConsentBeforeApply,
    /// Like `ConsentBeforeApply`, and the member also forgets its reach when it discards its store.
    DiscardForgetsReach,
    /// A member discards a store that it has promised to keep.
    PromiseIgnored,
    PromiseForgottenAtRestart,
    /// A promise ends while its member has no new store.
    PromiseReleasedEarly,
    NoConflictCheck,
    DivergedFilesDeleted,
}
