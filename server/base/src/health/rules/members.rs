//! Rules for availability: quorums, the members' conditions, their links, learners and elections.

use sorted::DynSort as _;

use super::Severity::{Critical, Warning};
use super::{Finding, labels};
use crate::health::thresholds::{DISK_WAIT, ELECTION_WINDOW, ELECTIONS, LAG, LEARNER};
use crate::health::{Cluster, Contact, Member, Readiness, Report, Role};
use crate::util::units::duration;

/// Why a member does not take its full part. A member has at most one: the first that applies.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::health) enum Condition {
    NeverStarted,
    Down(String),
    Stalled(String),
    NoLeader,
    Lagging(u64),
    Unready(String),
}

impl Condition {
    pub(in crate::health) fn of(member: &Member) -> Option<Condition> {
        let report = match &member.contact {
            // A member that is known only from metrics has no URLs at all.
            Contact::Down(_) | Contact::Hung(_)
                if member.client_urls.is_empty() && !member.peer_urls.is_empty() =>
            {
                return Some(Condition::NeverStarted);
            }
            Contact::Down(reason) => return Some(Condition::Down(reason.clone())),
            Contact::Hung(reason) => return Some(Condition::Stalled(reason.clone())),
            Contact::NotAsked | Contact::Responded => member.report.as_ref()?,
        };
        let waited_ms = report.details.as_ref().map_or(0, |details| details.disk_wait_ms);
        match &report.readiness {
            _ if u128::from(waited_ms) > DISK_WAIT.as_millis() => Some(Condition::Stalled(format!(
                "its disk has not completed a write for {} s",
                waited_ms / 1000
            ))),
            // The lag of a standby has a rule of its own.
            _ if member.role == Role::Standby => None,
            _ if !has_leaders(report) => Some(Condition::NoLeader),
            _ if report.lag_revisions > 0 => Some(Condition::Lagging(report.lag_revisions)),
            Readiness::Unready(reason) => Some(Condition::Unready(reason.clone())),
            Readiness::Ready | Readiness::Unknown => None,
        }
    }

    /// A clause whose subject is the member.
    pub(in crate::health) fn text(&self) -> String {
        match self {
            Condition::NeverStarted => "is in the member list, but has never started".to_owned(),
            Condition::Down(reason) => format!("is down or unreachable: {reason}"),
            Condition::Stalled(reason) => format!("is stalled: {reason}"),
            Condition::NoLeader => "has no leader".to_owned(),
            Condition::Lagging(revisions) => {
                format!("is {revisions} revisions and more than {} s behind", LAG.as_secs())
            }
            Condition::Unready(reason) => format!("is not ready: {reason}"),
        }
    }
}

pub(super) fn quorums(cluster: &Cluster) -> Vec<Finding> {
    let finding = |set| {
        let (voters, label) = (cluster.voters(set), cluster.set_label(set));
        let (all, majority) = (voters.len(), voters.len() / 2 + 1);
        // A member that lags still votes.
        let is_missing = |voter: &&Member| {
            let is_unready = |report: &Report| matches!(report.readiness, Readiness::Unready(_));
            match Condition::of(voter) {
                Some(Condition::Lagging(_)) => voter.report.as_ref().is_some_and(is_unready),
                Some(Condition::NoLeader) => has_quorum(cluster, raft::sets::FIRST_SET),
                condition => condition.is_some(),
            }
        };
        if !has_quorum(cluster, set) {
            let silent = Vec::from_iter(voters.iter().copied().filter(|voter| is_silent(voter)));
            let evidence = match all - silent.len() {
                left if left < majority => {
                    format!(
                        "{label} has no quorum, so writes fail: {left} of {all} voters respond, and it needs {majority}"
                    )
                }
                _ => format!("{label} seems to have no quorum: no voter that reports has a leader"),
            };
            let page = if cluster.has_several_sets() { "sets.md#failures" } else { "recovery.md" };
            let finding = Finding::new(Critical, "quorum-lost", &silent, &evidence);
            return Some(
                finding
                    .advise("Start or reconnect the voters. Recover only if they are lost for good.", page),
            );
        }
        let missing = Vec::from_iter(voters.iter().copied().filter(is_missing));
        let working = all - missing.len();
        let is_known = cluster.members.iter().all(|it| it.set.is_some() && it.contact != Contact::NotAsked);
        (all > 1 && working <= majority && is_known).then(|| {
            let evidence =
                format!("one more failure loses the quorum of {label}: {working} of {all} voters work");
            let (advice, page) = match missing[..] {
                [] => ("Add a voter.", "cluster.md#add-a-member"),
                _ => {
                    ("Do not stop another member until all voters work again.", "cluster.md#replace-a-member")
                }
            };
            Finding::new(Critical, "quorum-at-risk", &missing, &evidence).advise(advice, page)
        })
    };
    cluster.sets().into_iter().filter_map(finding).collect()
}

pub(super) fn conditions(cluster: &Cluster) -> Vec<Finding> {
    let finding = |member: &Member| {
        let condition = Condition::of(member)?;
        let remove = format!("Start it, or run `etcdctl member remove {:x}`.", member.id);
        let (severity, name, advice, page) = match condition {
            Condition::NeverStarted => (Warning, "member-never-started", &*remove, "cluster.md#add-a-member"),
            Condition::Down(_) => {
                let advice = "Read its log, and start it. If its data is lost, replace it.";
                (Warning, "member-down", advice, "cluster.md#replace-a-member")
            }
            Condition::Stalled(_) => {
                let advice = "Check its host's disk, memory and CPU, and whether the process is suspended.";
                (Warning, "member-stalled", advice, "capacity.md#disk-speed")
            }
            // The lost quorum is the finding.
            Condition::NoLeader
                if !member
                    .set
                    .into_iter()
                    .chain([raft::sets::FIRST_SET])
                    .all(|set| has_quorum(cluster, set)) =>
            {
                return None;
            }
            Condition::NoLeader => {
                let advice = "Check its connections to the other members, and their logs for rejected ones.";
                (Critical, "member-without-leader", advice, "troubleshooting.md#leadership-and-peers")
            }
            Condition::Lagging(_) => {
                let advice = "If it does not catch up, check its disk and its link.";
                (Warning, "member-lagging", advice, "cluster.md#a-lagging-member")
            }
            Condition::Unready(_) => {
                (Warning, "member-not-ready", "Read its log.", "cluster.md#a-member-that-sheds-its-clients")
            }
        };
        let evidence = format!("{} {}", member.label(), condition.text());
        Some(Finding::new(severity, name, &[member], &evidence).advise(advice, page))
    };
    cluster.members.iter().filter_map(finding).collect()
}

/// Whether two members run, but one cannot reach the other.
pub(in crate::health) fn is_link_broken(a: &Member, b: &Member) -> bool {
    let misses = |from: &Member, to: &Member| {
        to.contact == Contact::Responded
            && from.report.as_ref().is_some_and(|it| it.unreachable.contains(&to.id))
    };
    misses(a, b) || misses(b, a)
}

/// Names the members with the most broken links first, and each link once.
pub(super) fn broken_links(cluster: &Cluster) -> Vec<Finding> {
    let mut rest = Vec::from_iter(&cluster.members);
    rest.dyn_sort_by_key(|member| cluster.members.iter().filter(|peer| is_link_broken(member, peer)).count());
    let mut findings = Vec::new();
    while let Some(member) = rest.pop() {
        let mut peers = Vec::from_iter(rest.iter().copied().filter(|peer| is_link_broken(member, peer)));
        peers.dyn_sort_by_key(|peer| peer.label());
        // Either end of a single link may be at fault.
        let members = match peers[..] {
            [] => continue,
            [peer] => vec![peer, member],
            _ => vec![member],
        };
        let evidence = format!("{} runs, but its connection with {} fails", member.label(), labels(&peers));
        findings.push(Finding::new(Warning, "member-cut-off", &members, &evidence).advise(
            "Search their logs for `failed to reach peer`. Check the network, DNS and the peer certificates.",
            "troubleshooting.md#leadership-and-peers",
        ));
    }
    findings
}

pub(super) fn learners(cluster: &Cluster) -> Vec<Finding> {
    let finding = |(member, report): (&Member, &Report)| {
        let uptime = cluster.uptime_seconds(report);
        (member.role == Role::Learner && Condition::of(member).is_none() && uptime > LEARNER.as_secs_f64())
            .then(|| {
                let evidence =
                    format!("{} has run for {}, but is still a learner", member.label(), duration(uptime));
                Finding::new(Warning, "learner-not-promoted", &[member], &evidence).advise(
                    &format!("Run `etcdctl member promote {:x}`.", member.id),
                    "cluster.md#add-a-member",
                )
            })
    };
    cluster.reports().filter_map(finding).collect()
}

pub(super) fn elections(cluster: &Cluster) -> Vec<Finding> {
    // Only the voters of a group learn of its transfers.
    let mut elections = Vec::new();
    for (member, details) in cluster.details().filter(|(member, _)| member.role == Role::Voter) {
        let is_voter = |(group, _): &&(u32, u64)| *group != 0 || member.set == Some(raft::sets::FIRST_SET);
        elections.extend(details.elections.iter().filter(is_voter).copied());
    }
    elections.dyn_sort_by_key(|election| *election);
    elections.dedup();
    // One failure can cause an election in every group.
    let Some(most) = elections.chunk_by(|a, b| a.0 == b.0).max_by_key(|group| group.len()) else {
        return Vec::new();
    };
    let witnesses =
        cluster.details().filter(|(_, details)| details.elections.iter().any(|it| most.contains(it)));
    let witnesses = Vec::from_iter(witnesses.map(|(member, _)| member));
    let window = duration(ELECTION_WINDOW.as_secs_f64());
    let evidence = format!("{} elections in the last {window}, not counting transfers", most.len());
    let finding = Finding::new(Warning, "frequent-elections", &witnesses, &evidence).advise(
        "`keelson top` shows which leaders were lost. Check their disks, links and CPU throttling.",
        "troubleshooting.md#leadership-and-peers",
    );
    Vec::from_iter((most.len() >= ELECTIONS).then_some(finding))
}

fn is_silent(member: &Member) -> bool {
    matches!(member.contact, Contact::Down(_) | Contact::Hung(_))
}

fn has_leaders(report: &Report) -> bool {
    report.has_leader() && report.set_has_leaders()
}

/// False if too few voters respond, or none that reports has a leader. The first set votes in the home group.
fn has_quorum(cluster: &Cluster, set: u32) -> bool {
    let voters = cluster.voters(set);
    let silent = voters.iter().filter(|voter| is_silent(voter)).count();
    let leads = |report: &Report| {
        if set == raft::sets::FIRST_SET { has_leaders(report) } else { report.set_has_leaders() }
    };
    let mut reports = voters.iter().filter_map(|voter| voter.report.as_ref()).peekable();
    (voters.is_empty() || 2 * silent < voters.len()) && (reports.peek().is_none() || reports.any(leads))
}
