//! Rules for routine maintenance: certificates, clocks, releases and flags, backups, standbys and moves.

use sorted::DynSort as _;

use super::Severity::{Critical, Warning};
use super::{Finding, labels, size};
use crate::health::thresholds::{
    BACKUP_AGE, CLOCK_OFFSET, EXPIRY_CRITICAL, EXPIRY_WARNING, MOVE_IDLE, STANDBY_LAG,
};
use crate::health::{Cluster, Details, Member, Report, Role};
use crate::util::units::duration;

const ROTATE: &str = "security.md#rotate-certificates";

pub(super) fn certificate_expiry(cluster: &Cluster) -> Vec<Finding> {
    let finding = |(member, what, left): (&Member, String, f64)| {
        (left < EXPIRY_WARNING.as_secs_f64()).then(|| {
            let severity = if left < EXPIRY_CRITICAL.as_secs_f64() { Critical } else { Warning };
            let evidence = match left > 0.0 {
                true => {
                    format!("a certificate in the {what} of {} expires in {}", member.label(), duration(left))
                }
                false => format!(
                    "a certificate in the {what} of {} expired {} ago",
                    member.label(),
                    duration(-left)
                ),
            };
            Finding::new(severity, "certificate-expires", &[member], &evidence)
                .advise("Replace the file; the member reloads it.", ROTATE)
        })
    };
    cluster.expiries().into_iter().filter_map(finding).collect()
}

/// Open connections hide a certificate that the peers reject, so each is verified with their CAs.
pub(in crate::health) fn peer_certificates(cluster: &Cluster) -> Vec<Finding> {
    let finding = |(member, details): (&Member, &Details)| {
        let own = details.peer_certificates.as_ref().filter(|_| cluster.members.len() > 1)?;
        // Most peers have the same CAs, and one verification serves for all of those.
        let mut verdicts: Vec<(&str, Option<String>)> = Vec::new();
        let peers = cluster.details().filter(|(peer, _)| peer.id != member.id);
        let rejections = peers.filter_map(|(peer, theirs)| {
            let verifier = theirs.peer_certificates.as_ref()?;
            if verdicts.iter().all(|(trusted, _)| *trusted != verifier.trusted) {
                let verdict = own.rejection_by(verifier, &member.peer_urls, theirs.time_ms / 1000);
                verdicts.push((&verifier.trusted, verdict));
            }
            let (_, verdict) = verdicts.iter().find(|(trusted, _)| *trusted == verifier.trusted)?;
            Some((peer, verdict.clone()?))
        });
        let (peers, reasons): (Vec<_>, Vec<_>) = rejections.unzip();
        let reason = reasons.first().or(own.own_rejection.as_ref())?;
        let who = if peers.is_empty() { "its peers".to_owned() } else { labels(&peers) };
        let evidence = format!("{who} will reject the peer certificate of {}: {reason}", member.label());
        let finding = Finding::new(Critical, "certificate-rejected", &[member], &evidence);
        Some(finding.advise(
            "Replace the certificate, or add its CA to the peers, before any member restarts.",
            ROTATE,
        ))
    };
    cluster.details().filter_map(finding).collect()
}

pub(super) fn clocks(cluster: &Cluster) -> Vec<Finding> {
    let offsets = cluster.reports().filter_map(|(member, report)| Some((member, report.clock_offset_ms?)));
    let mut offsets = Vec::from_iter(offsets);
    offsets.dyn_sort_by_key(|(_, offset)| *offset);
    let Some(&(reference, median)) = offsets.get(offsets.len() / 2) else { return Vec::new() };
    let finding = |&(member, offset): &(&Member, i64)| {
        let apart_ms = offset.abs_diff(median);
        (u128::from(apart_ms) > CLOCK_OFFSET.as_millis()).then(|| {
            let (apart, side) =
                (duration(apart_ms as f64 / 1000.0), if offset > median { "ahead of" } else { "behind" });
            let evidence =
                format!("the clock of {} is {apart} {side} that of {}", member.label(), reference.label());
            Finding::new(Warning, "clock-differs", &[member], &evidence)
                .advise("Synchronize the clocks, for example with NTP.", "production.md#hosts")
        })
    };
    offsets.iter().filter_map(finding).collect()
}

pub(super) fn configuration(cluster: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::new();
    let releases = cluster.members.iter().filter_map(|member| Some((member, member.release.clone()?)));
    if let Some((members, values)) = disagreement(releases.collect()) {
        let finding = Finding::new(Warning, "releases-differ", &members, &format!("the release is {values}"));
        findings.push(finding.advise("Finish the upgrade, or roll it back.", "upgrade.md"));
    }
    let held = cluster
        .members
        .iter()
        .filter_map(|it| Some((it, it.cluster_versions.filter(|(max, newest)| max < newest)?)));
    let (members, versions): (Vec<_>, Vec<_>) = held.unzip();
    if let Some((max, newest)) = versions.first() {
        let evidence =
            format!("--max-cluster-version holds the cluster at version {max}; {newest} is supported");
        let finding = Finding::new(Warning, "version-held", &members, &evidence);
        findings.push(finding.advise("Remove the flag once you no longer need to roll back.", "upgrade.md"));
    }
    for (flag, values) in shared_flags(cluster) {
        if let Some((members, values)) = disagreement(values) {
            let finding = Finding::new(Warning, "flags-differ", &members, &format!("--{flag} is {values}"));
            findings
                .push(finding.advise("Set it alike, with a rolling restart.", "cluster.md#stop-and-restart"));
        }
    }
    findings
}

/// Only the member that served a backup knows of it.
pub(super) fn backups(cluster: &Cluster) -> Vec<Finding> {
    let limit = BACKUP_AGE.as_secs_f64();
    let has_run_long = |report: &Report| cluster.uptime_seconds(report) > limit;
    let finding = match cluster.last_backup() {
        _ if cluster.members.iter().any(|member| member.report.is_none()) => return Vec::new(),
        // The cluster may be new.
        None if !cluster.reports().any(|(_, report)| has_run_long(report)) => return Vec::new(),
        Some((_, age)) if age <= limit => return Vec::new(),
        Some((member, age)) => {
            let evidence = format!("the last backup, of {}, is {} old", member.label(), duration(age));
            Finding::new(Warning, "backup-old", &[member], &evidence)
        }
        None => {
            let evidence = format!("no member has been backed up for over {}", duration(limit));
            Finding::new(Warning, "backup-missing", &[], &evidence)
        }
    };
    vec![finding.advise("Run `keelson backup`, and check the job that should have.", "backup.md")]
}

pub(super) fn standbys(cluster: &Cluster) -> Vec<Finding> {
    let finding = |standby: &Member| {
        let id = format!("{:x}", standby.id);
        let samples =
            cluster.reports().flat_map(|(_, report)| report.metrics.series("keelson_standby_lag_seconds"));
        let lag = samples
            .filter(|sample| sample.label("standby") == id)
            .map(|sample| sample.value)
            .reduce(f64::max)?;
        (lag > STANDBY_LAG.as_secs_f64()).then(|| {
            let evidence =
                format!("the standby {} may lack the writes of the last {}", standby.label(), duration(lag));
            Finding::new(Warning, "standby-lagging", &[standby], &evidence)
                .advise("Check that it runs, and its disk and link.", "standby.md#monitor-the-lag")
        })
    };
    cluster.members.iter().filter(|member| member.role == Role::Standby).filter_map(finding).collect()
}

pub(super) fn moves(cluster: &Cluster) -> Vec<Finding> {
    // A member that lags has not seen the latest progress.
    let newest = cluster.reports().map(|(_, report)| report.revision()).max();
    let current =
        cluster.reports().filter(|(_, report)| Some(report.revision()) == newest && report.has_leader());
    let idle_ms =
        current.filter_map(|(_, report)| Some(report.details.as_ref()?.move_idle_ms)).max().unwrap_or(0);
    let evidence =
        format!("a move between replica sets has made no progress for {}", duration(idle_ms as f64 / 1000.0));
    let finding = Finding::new(Warning, "move-stuck", &[], &evidence)
        .advise("Run `keelson sets moves`, and check that both sets have a quorum.", "sets.md#move-ranges");
    Vec::from_iter((u128::from(idle_ms) > MOVE_IDLE.as_millis()).then_some(finding))
}

/// Each flag that members should agree on, with their values. The quota is compared within each replica set.
/// A standby may be configured for its own site, and a tiebreaker is one by its longer election timeout.
fn shared_flags(cluster: &Cluster) -> Vec<(&str, Vec<(&Member, String)>)> {
    let mut flags: Vec<(&str, Vec<_>)> = Vec::new();
    let members = || cluster.details().filter(|(member, _)| member.role != Role::Standby);
    let timeout = |details: &Details| {
        details.shared_flags.iter().find(|(flag, _)| flag == "election-timeout")?.1.parse::<u64>().ok()
    };
    let mut timeouts = Vec::from_iter(members().filter_map(|(_, details)| timeout(details)));
    timeouts.dyn_sort();
    let median = timeouts.get(timeouts.len().saturating_sub(1) / 2).copied();
    for (member, details) in members() {
        let is_tiebreaker = timeout(details).zip(median).is_some_and(|(own, median)| own / 3 >= median);
        let is_timing = |flag: &str| matches!(flag, "election-timeout" | "heartbeat-interval");
        for (flag, value) in
            details.shared_flags.iter().filter(|(flag, _)| !(is_tiebreaker && is_timing(flag)))
        {
            match flags.iter_mut().find(|(known, _)| known == flag) {
                Some((_, values)) => values.push((member, value.clone())),
                None => flags.push((flag, vec![(member, value.clone())])),
            }
        }
    }
    for set in cluster.sets() {
        let quotas = cluster.voters(set).into_iter().filter_map(|voter| {
            Some((
                voter,
                voter.report.as_ref()?.size_and_quota().1.map_or_else(|| "unlimited".to_owned(), size),
            ))
        });
        flags.push(("quota-backend-bytes", quotas.collect()));
    }
    flags
}

/// If the values differ: the members that lack the most common one, and a text that lists all.
fn disagreement(mut values: Vec<(&Member, String)>) -> Option<(Vec<&Member>, String)> {
    values.dyn_sort_by(|a, b| a.1.cmp(&b.1));
    let mut groups = Vec::from_iter(values.chunk_by(|a, b| a.1 == b.1));
    groups.dyn_sort_by_key(|group| group.len());
    let (_, odd) = groups.split_last().filter(|(_, odd)| !odd.is_empty())?;
    let text = groups.iter().map(|group| {
        format!("{} on {}", group[0].1, labels(&Vec::from_iter(group.iter().map(|(member, _)| *member))))
    });
    Some((
        odd.iter().copied().flatten().map(|(member, _)| *member).collect(),
        Vec::from_iter(text).join("; "),
    ))
}
