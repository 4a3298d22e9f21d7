//! Decides whether a member can be stopped now. What is not known counts against it.

use super::rules::maintenance::peer_certificates;
use super::rules::members::{Condition, is_link_broken};
use super::rules::plain;
use super::{Cluster, Member, Readiness, Role};

/// The reasons not to stop `target`. There are none if every replica set keeps a quorum of voters that have
/// caught up and reach each other, and those include all other voters of the target's own set. No peer
/// certificate may be rejected either, since the restart needs new handshakes.
#[must_use]
pub fn obstacles_to_stopping(cluster: &Cluster, target: &Member) -> Vec<String> {
    let unplaced = cluster.members.iter().filter(|member| member.set.is_none());
    let mut obstacles =
        Vec::from_iter(unplaced.map(|it| format!("the replica set of {} is unknown", it.label())));
    for set in cluster.sets() {
        let voters = cluster.voters(set);
        let others = Vec::from_iter(voters.iter().copied().filter(|voter| voter.id != target.id));
        let problems = Vec::from_iter(others.iter().filter_map(|voter| problem(voter, &others)));
        let (left, majority) = (others.len() - problems.len(), voters.len() / 2 + 1);
        if left < majority {
            let label = cluster.set_label(set);
            obstacles
                .push(format!("{label} would keep {left} of {} voters, and needs {majority}", voters.len()));
        }
        if left < majority || (target.role == Role::Voter && target.set == Some(set)) {
            obstacles.extend(problems);
        }
    }
    obstacles.extend(peer_certificates(cluster).into_iter().map(|finding| finding.evidence));
    obstacles
}

fn problem(voter: &Member, others: &[&Member]) -> Option<String> {
    let is_ready = voter.report.as_ref().is_some_and(|report| report.readiness == Readiness::Ready);
    let text = match (Condition::of(voter), others.iter().find(|other| is_link_broken(voter, other))) {
        (Some(condition), _) => condition.text(),
        (None, Some(other)) => format!("is cut off from {}", other.label()),
        (None, None) if !is_ready => "did not report whether it has caught up".to_owned(),
        (None, None) => return None,
    };
    Some(plain(&format!("{} {text}", voter.label())))
}
