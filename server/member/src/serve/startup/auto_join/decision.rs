//! Decides whether a member with `--auto-join` founds a cluster, joins one or waits. The input is one
//! *round*: the responses from querying every peer once. This module does no I/O.
//!
//! One round cannot prove that no peer has data, because the responses arrive at different times: A may
//! report that it is empty, then copy B's data, and B may lose its data before it responds. So founding takes
//! two consecutive rounds in which every peer is empty and reports an unchanged member ID. Each empty process
//! generates a new ID, so all peers were then empty between the rounds.

use super::AutoJoin;
use super::protocol::Status;

/// The result of one round of polling the peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    /// A cluster exists. Holds the indexes of the peers that belong to it.
    Exists(Vec<usize>),
    /// No peer has data, which the next polling round must confirm. Holds the peers' member IDs.
    Confirm(Vec<u64>),
    /// No peer has data, and this member may found the cluster.
    Found,
    /// Nothing can be done yet, for this reason.
    Wait(String),
}

/// Decides from the peers' statuses whether to join a cluster, found one, or wait. `responses` are in the
/// order of [`AutoJoin::peers`]. `previous` has the ids of the round before, if that ended with
/// [`Decision::Confirm`]. `has_data` is true only for the member that recovers the cluster from its data.
pub(super) fn decide(
    settings: &AutoJoin,
    has_data: bool,
    previous: Option<&[u64]>,
    responses: &[Result<Status, String>],
) -> Decision {
    assert_eq!(responses.len(), settings.peers().count(), "one response for each peer");
    let members: Vec<usize> = (0..responses.len()).filter(|n| responses[*n] == Ok(Status::Member)).collect();
    if !members.is_empty() {
        return Decision::Exists(members);
    }
    let (mut ids, mut obstacles) = (Vec::new(), Vec::new());
    for (peer, response) in settings.peers().zip(responses) {
        let listed = &peer.name;
        match response {
            Err(reason) => obstacles.push(format!("{listed} may have data ({reason})")),
            // An outdated DNS record must not let one process agree twice.
            Ok(Status::Empty { name, .. }) if name != listed => {
                obstacles.push(format!("the address of {listed} reaches member {name:?}"));
            }
            Ok(Status::Empty { fingerprint, .. }) if *fingerprint != settings.fingerprint() => obstacles
                .push(format!(
                    "{listed} has a different --initial-cluster, --initial-cluster-token, --raft-groups, \
                 --replication-factor or --raft-boundaries"
                )),
            Ok(Status::Empty { id, .. }) => ids.push(*id),
            Ok(Status::Member) => unreachable!("handled above"),
        }
    }
    if !obstacles.is_empty() {
        return Decision::Wait(obstacles.join("; "));
    }
    if !has_data && !settings.listed.founds {
        return Decision::Wait(
            "no member has data, and --initial-cluster-state=existing forbids a new cluster".to_owned(),
        );
    }
    if !has_data && settings.founder().id != settings.myself().id {
        return Decision::Wait(format!("no member has data; {} founds the cluster", settings.founder().name));
    }
    if previous == Some(&ids) { Decision::Found } else { Decision::Confirm(ids) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, more: &str) -> AutoJoin {
        super::super::tests::settings(name, &format!("--auto-join {more}")).unwrap().unwrap()
    }

    fn empty(name: &str, id: u64, more: &str) -> Result<Status, String> {
        Ok(Status::Empty { name: name.to_owned(), id, fingerprint: member(name, more).fingerprint() })
    }

    #[test]
    fn the_first_member_founds_only_after_two_rounds_of_agreement() {
        let (b, c, down) = (|| empty("b", 1, ""), || empty("c", 2, ""), || Err("refused".to_owned()));
        let seen = Some(&[1, 2][..]);
        for (previous, responses, want, why) in [
            (None, [b(), c()], "Confirm([1, 2])", "one round is not enough"),
            (seen, [b(), c()], "Found", "both rounds agree"),
            (
                seen,
                [b(), empty("c", 3, "")],
                "Confirm([1, 3])",
                "c restarted, and may have had data meanwhile",
            ),
            (seen, [b(), down()], "c may have data", "silence is not agreement"),
            (seen, [b(), Ok(Status::Member)], "Exists([1])", "c has data"),
            (None, [down(), Ok(Status::Member)], "Exists([1])", "one member is enough to join"),
            (seen, [b(), b()], "the address of c reaches", "one process at two addresses"),
            (seen, [b(), empty("c", 2, "--initial-cluster-token=x")], "c has a different", "another token"),
            (seen, [b(), empty("c", 2, "--raft-groups=2")], "c has a different", "other groups"),
            (
                seen,
                [b(), empty("c", 2, "--initial-cluster=b=http://b:1,c=http://c:1")],
                "c has a different",
                "b would found too",
            ),
        ] {
            let got = format!("{:?}", decide(&member("a", ""), false, previous, &responses));
            assert!(got.contains(want), "{why}: {got}");
        }
    }

    #[test]
    fn other_members_found_only_to_recover() {
        let existing = "--initial-cluster-state=existing";
        for (name, peers, flags, has_data, want) in [
            ("b", ["a", "c"], "", false, "a founds the cluster"),
            ("b", ["a", "c"], "--auto-join-recover=b", false, "a founds the cluster"),
            ("a", ["b", "c"], existing, false, "forbids a new cluster"),
            ("b", ["a", "c"], "--auto-join-recover=b", true, "Found"),
            ("b", ["a", "c"], existing, true, "Found"),
        ] {
            let responses = peers.map(|peer| empty(peer, 7, flags));
            let got = format!("{:?}", decide(&member(name, flags), has_data, Some(&[7, 7]), &responses));
            assert!(got.contains(want), "{name} {flags}: {got}");
        }
    }
}
