//! Decides a member's next step in the vote on which etcd log to import, from the statuses of the peers that
//! have responded. No I/O.

use std::collections::BTreeSet;

use super::EntryId;
use super::protocol::{Ballot, Switched};

/// Advice for a switch that cannot complete.
pub(super) const START_OVER: &str =
    "If Keelson has not served yet, start over: stop it and remove keelson-store on every member";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision<'a> {
    /// Vote for the member with this ID.
    Vote(u64),
    Copy(&'a Switched),
    /// Wait, for this reason.
    Wait(String),
    /// The member must not start, for this reason.
    Reject(String),
}

/// Decides this member's next step in the vote on which etcd log to import. Call it only while its own log
/// has not been chosen. `committed` is the last entry that it knows to be committed.
pub(super) fn decide<'a>(
    own: &Ballot,
    committed: EntryId,
    voting: &[Ballot],
    switched: &'a [Switched],
) -> Decision<'a> {
    if let Some(cluster) = switched.iter().max_by_key(|cluster| cluster.has_served()) {
        return follow(own, committed, cluster);
    }
    if let Some(chosen) = voting.iter().find(|peer| peer.vote == Some(peer.member_id)) {
        return Decision::Wait(format!("member {:x} is chosen, and is importing its data", chosen.member_id));
    }
    if let Some(vote) = own.vote {
        return Decision::Wait(format!("this member has voted for member {vote:x}"));
    }
    if is_voter(own) && is_quorum(&supporters(own.member_id, voting), own) {
        return Decision::Vote(own.member_id);
    }
    let all = || voting.iter().chain([own]);
    let present = all().map(|ballot| ballot.member_id).collect();
    let newest = all().filter(|ballot| is_voter(ballot)).max_by_key(|ballot| (ballot.last, ballot.member_id));
    match newest.filter(|newest| is_quorum(&present, newest)) {
        Some(newest) if newest.member_id != own.member_id && newest.last >= own.last => {
            Decision::Vote(newest.member_id)
        }
        Some(_) => Decision::Wait("no member has the votes of a majority yet".to_owned()),
        None => Decision::Wait("a majority of etcd's voters must start with --import-etcd-data".to_owned()),
    }
}

fn follow<'a>(own: &Ballot, committed: EntryId, cluster: &'a Switched) -> Decision<'a> {
    let (id, chosen) = (own.member_id, cluster.chosen);
    let replace = "replace this member, with an empty data directory";
    if committed.index > chosen.index || committed.term > chosen.term {
        return Decision::Reject(format!(
            "etcd ran again after its log was imported up to entry {}, and has committed entry {}. {START_OVER}. \
             To discard etcd's later writes instead, {replace}",
            chosen.index, committed.index
        ));
    }
    match cluster.members.iter().find(|member| member.id == id) {
        None => Decision::Reject(format!(
            "member {id:x} was removed from the cluster; add it again, with an empty data directory"
        )),
        Some(member) if !member.client_urls.is_empty() => Decision::Reject(format!(
            "member {id:x} has already been bootstrapped, and has lost keelson-store; {replace}"
        )),
        // If etcd ran again and committed an entry, a majority waits here or does not start.
        Some(_) if own.last > chosen && !cluster.has_served() => Decision::Wait(
            "this member's log is newer than the chosen one, so it joins once the members that voted serve"
                .to_owned(),
        ),
        Some(_) => Decision::Copy(cluster),
    }
}

/// `candidate`, and all members that voted for it directly or transitively.
fn supporters(candidate: u64, voting: &[Ballot]) -> BTreeSet<u64> {
    let mut found = BTreeSet::from([candidate]);
    while let Some(next) = voting
        .iter()
        .find(|peer| !found.contains(&peer.member_id) && peer.vote.is_some_and(|vote| found.contains(&vote)))
    {
        found.insert(next.member_id);
    }
    found
}

fn is_voter(ballot: &Ballot) -> bool {
    ballot.voter_sets.last().is_some_and(|voters| voters.contains(&ballot.member_id))
}

fn is_quorum(members: &BTreeSet<u64>, candidate: &Ballot) -> bool {
    candidate.voter_sets.iter().all(|voters| 2 * voters.intersection(members).count() > voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_votes_for_the_newest_log_among_a_majority() {
        // Voters are 1 to N. A ballot is member, term, index and vote; the first is this member's.
        for (sizes, ballots, want, why) in [
            (&[3][..], &[(1, 2, 5, 0)][..], None, "alone"),
            (&[1], &[(1, 2, 5, 0)], Some(1), "the only voter"),
            (&[3], &[(1, 2, 9, 0), (2, 3, 5, 0), (3, 2, 9, 0)], Some(2), "the term counts first"),
            (&[3], &[(1, 2, 5, 0), (2, 2, 5, 0)], Some(2), "the ID breaks a tie"),
            (&[3], &[(2, 2, 5, 0), (1, 2, 5, 0)], None, "the newest needs votes"),
            (&[3], &[(1, 2, 5, 2), (3, 2, 9, 0)], None, "a vote is final"),
            (&[3], &[(1, 2, 5, 0), (4, 2, 4, 1)], None, "a learner does not count"),
            (&[3], &[(1, 2, 5, 0), (2, 2, 6, 0), (4, 2, 7, 0)], Some(2), "nor is it chosen"),
            (&[3], &[(4, 2, 7, 0), (1, 2, 5, 0), (2, 2, 6, 0)], None, "nor does it vote for an older log"),
            (&[5], &[(3, 2, 7, 0), (1, 2, 5, 2), (2, 2, 6, 3)], Some(3), "votes pass on"),
            (&[4, 3], &[(2, 2, 6, 0), (1, 2, 5, 2)], None, "a removal may not be committed"),
            (&[3, 4], &[(2, 2, 6, 0), (1, 2, 5, 2)], None, "an addition may be"),
        ] {
            let ballot = |&(member_id, term, index, vote): &(u64, u64, u64, u64)| Ballot {
                cluster_id: 7,
                member_id,
                last: EntryId { term, index },
                members: Vec::new(),
                voter_sets: sizes.iter().map(|size| (1..=*size).collect()).collect(),
                vote: (vote != 0).then_some(vote),
            };
            let ballots: Vec<_> = ballots.iter().map(ballot).collect();
            match decide(&ballots[0], EntryId { term: 2, index: 1 }, &ballots[1..], &[]) {
                Decision::Wait(_) => assert_eq!(want, None, "{why}"),
                got => assert_eq!(Some(got), want.map(Decision::Vote), "{why}"),
            }
        }
    }
}
