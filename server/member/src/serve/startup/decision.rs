//! Decides what a starting member does next, from its flags, its data directory and its peers' responses.
//! This module does no I/O.
//!
//! The caller carries out each [`Step`] that prepares the start, and calls [`decide`] again with the new
//! facts, until it gets a way to open the store, or a refusal. `launch` takes the steps that need sockets of
//! its own, and `member::open` the rest.
//!
//! INVARIANT: no step gives up data unasked. A member with data never founds or joins a cluster, and leaves
//! its cluster only for a flag that requests it.

/// The flags that affect the decision.
#[derive(Debug, Clone, Copy)]
pub(in crate::serve) struct Flags {
    /// Whether `--initial-cluster` and its companions are valid. Only a member without data needs them.
    pub(in crate::serve) describe_cluster: bool,
    /// `--force-new-cluster`.
    pub(in crate::serve) force: bool,
    /// Whether `--auto-join-recover` names this member.
    pub(in crate::serve) recover: bool,
}

/// The contents of the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::serve) enum Directory {
    /// No data.
    Empty,
    /// etcd's data, which may be imported in place.
    Etcd,
    /// Data, but no identity.
    Unidentified,
    /// An identity, and a partial copy of a peer's store.
    Copying,
    /// An identity and a store.
    Member(Condition, Forced),
}

/// The state of a member's store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::serve) enum Condition {
    /// No fault is known.
    Usable,
    /// It is marked as outdated or corrupt.
    Marked,
    /// It is marked, and its replacement may hold the last intact copy of some data.
    Replaced,
}

/// The member's earlier starts with `--force-new-cluster`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::serve) enum Forced {
    /// None is known, so the flag would be a request.
    Never,
    /// There was one, so the flag may be a leftover.
    Before,
    /// The last one was interrupted after it had left the old cluster.
    Unfinished,
}

/// The peers' responses to each [`Question`]; `None` until it is asked.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::serve) struct Responses {
    pub(in crate::serve) admission: Option<Admission>,
    pub(in crate::serve) are_empty: Option<bool>,
    pub(in crate::serve) have_quorum: Option<bool>,
}

/// How the peers let a member without data start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::serve) enum Admission {
    AsFounder,
    AsNewMember,
    Denied,
}

/// A fact that only the peers know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::serve) enum Question {
    /// Whether this member may found or join a cluster.
    Admission,
    /// Whether all of them run without data.
    AreEmpty,
    /// Whether those that run have a quorum with this member.
    HaveQuorum,
}

/// What a starting member does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::serve) enum Step {
    Ask(Question),
    /// Import etcd's data. Several members first vote on the log to keep, and the others copy it.
    Switch,
    /// Replace the store as `keelson recover` does.
    Recover,
    /// Create an empty store, as a founder of a new cluster.
    Found,
    /// Copy a peer's store, as a new member.
    Join,
    /// Open the store, as a member of its cluster.
    Resume,
    /// Build a new store from the peers', and only then remove the old one.
    Rebuild,
    /// Open the store, and remove all other members.
    Force,
    Refuse(Refusal),
}

/// Why a member does not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::serve) enum Refusal {
    /// It has no data, and its flags or its peers give it no cluster.
    NoCluster,
    /// See [`Directory::Unidentified`].
    NoIdentity,
    /// Leaving the cluster would discard the copy of [`Condition::Replaced`].
    UnfinishedRepair,
}

pub(in crate::serve) fn decide(flags: Flags, directory: Directory, peers: Responses) -> Step {
    match directory {
        Directory::Etcd => Step::Switch,
        Directory::Unidentified => Step::Refuse(Refusal::NoIdentity),
        // As in etcd, a member without a store ignores a request to force.
        Directory::Copying => Step::Rebuild,
        Directory::Empty if !flags.describe_cluster => Step::Refuse(Refusal::NoCluster),
        Directory::Empty => match peers.admission {
            None => Step::Ask(Question::Admission),
            Some(Admission::AsFounder) => Step::Found,
            Some(Admission::AsNewMember) => Step::Join,
            Some(Admission::Denied) => Step::Refuse(Refusal::NoCluster),
        },
        Directory::Member(condition, forced) => match (departure(flags, forced, peers), condition) {
            (Some(Step::Force | Step::Recover), Condition::Replaced) => {
                Step::Refuse(Refusal::UnfinishedRepair)
            }
            (Some(step), _) => step,
            (None, Condition::Usable) if forced == Forced::Unfinished => Step::Force,
            (None, Condition::Usable) => Step::Resume,
            (None, Condition::Marked | Condition::Replaced) => Step::Rebuild,
        },
    }
}

/// The next step toward leaving the cluster; `None` if no flag applies.
fn departure(flags: Flags, forced: Forced, peers: Responses) -> Option<Step> {
    match (flags.recover, peers.are_empty) {
        (true, None) => return Some(Step::Ask(Question::AreEmpty)),
        (true, Some(true)) => return Some(Step::Recover),
        _ => {}
    }
    match (flags.force, forced, peers.have_quorum) {
        (true, Forced::Before, None) => Some(Step::Ask(Question::HaveQuorum)),
        (false, ..) | (true, Forced::Before, Some(true)) => None,
        (true, ..) => Some(Step::Force),
    }
}

/// Whether the member may be one of several that each serve their own copy of the data: its flags list
/// others, but its cluster has never had any. After a recovery or a removal, such flags are merely outdated.
pub(in crate::serve) fn is_alone_by_mistake(listed_members: usize, was_always_alone: bool) -> bool {
    listed_members > 1 && was_always_alone
}

#[cfg(test)]
mod tests {
    use super::*;

    fn combinations() -> Vec<(Flags, Directory, Responses)> {
        let mut directories =
            vec![Directory::Empty, Directory::Etcd, Directory::Unidentified, Directory::Copying];
        for condition in [Condition::Usable, Condition::Marked, Condition::Replaced] {
            directories.extend(
                [Forced::Never, Forced::Before, Forced::Unfinished]
                    .map(|it| Directory::Member(condition, it)),
            );
        }
        let admissions =
            [None, Some(Admission::AsFounder), Some(Admission::AsNewMember), Some(Admission::Denied)];
        let (answers, mut all) = ([None, Some(false), Some(true)], Vec::new());
        for bits in 0..8 {
            let flags =
                Flags { describe_cluster: bits & 1 != 0, force: bits & 2 != 0, recover: bits & 4 != 0 };
            for n in 0..4 * 3 * 3 {
                let peers = Responses {
                    admission: admissions[n % 4],
                    are_empty: answers[n / 4 % 3],
                    have_quorum: answers[n / 12],
                };
                all.extend(directories.iter().map(|directory| (flags, *directory, peers)));
            }
        }
        all
    }

    #[test]
    fn no_combination_gives_up_data_unasked() {
        for (flags, directory, peers) in combinations() {
            let step = decide(flags, directory, peers);
            let is_safe = match (step, directory) {
                (Step::Found, Directory::Empty) => peers.admission == Some(Admission::AsFounder),
                (Step::Join, Directory::Empty) => peers.admission == Some(Admission::AsNewMember),
                (Step::Force | Step::Recover, Directory::Member(Condition::Replaced, _)) => false,
                (Step::Force, Directory::Member(_, Forced::Never)) => flags.force,
                (Step::Force, Directory::Member(_, Forced::Before)) => {
                    flags.force && peers.have_quorum == Some(false)
                }
                (Step::Recover, Directory::Member(..)) => flags.recover && peers.are_empty == Some(true),
                // It would lead alone, and still accept the old cluster's leader.
                (Step::Resume, Directory::Member(Condition::Usable, forced)) => forced != Forced::Unfinished,
                (Step::Rebuild, Directory::Member(condition, _)) => condition != Condition::Usable,
                (Step::Force, Directory::Member(_, Forced::Unfinished))
                | (Step::Rebuild, Directory::Copying)
                | (Step::Switch, Directory::Etcd)
                | (Step::Ask(_) | Step::Refuse(_), _) => true,
                _ => false,
            };
            assert!(is_safe, "{step:?} for {flags:?}, {directory:?}, {peers:?}");
        }
    }

    #[test]
    fn no_combination_waits_or_refuses_without_need() {
        for (flags, directory, peers) in combinations() {
            let step = decide(flags, directory, peers);
            let is_needed = match (step, directory) {
                (Step::Ask(Question::Admission), _) => {
                    directory == Directory::Empty && peers.admission.is_none()
                }
                (Step::Ask(Question::AreEmpty), _) => flags.recover && peers.are_empty.is_none(),
                (Step::Ask(Question::HaveQuorum), _) => flags.force && peers.have_quorum.is_none(),
                (Step::Refuse(_), Directory::Empty) => {
                    !flags.describe_cluster || peers.admission == Some(Admission::Denied)
                }
                (Step::Refuse(_), Directory::Member(Condition::Replaced, _)) => flags.force || flags.recover,
                (Step::Refuse(_), _) => directory == Directory::Unidentified,
                // A request is ignored only because of the peers' response.
                (Step::Resume | Step::Rebuild, Directory::Member(..)) => {
                    (!flags.force || peers.have_quorum == Some(true))
                        && (!flags.recover || peers.are_empty == Some(false))
                }
                _ => true,
            };
            assert!(is_needed, "{step:?} for {flags:?}, {directory:?}, {peers:?}");
        }
    }
}
