//! Rules for space and disks: alarms, corruption, quotas, history and slow syncs.

use raft::request::{Alarm, AlarmKind};

use super::Severity::{Critical, Warning};
use super::{Finding, size};
use crate::health::thresholds::{
    COMPACTION_AGE, FULL, HISTORY, NO_QUOTA_BYTES, RECENT, SLOW_SYNC, SLOW_SYNCS_MIN, SYNC_QUANTILE,
};
use crate::health::{Cluster, Details, Member, Report, Space};
use crate::util::units::bytes;

const FREE_SPACE: &str = "Run `keelson du`, delete what is not needed, and compact. Or raise the limit.";

/// Whether a rule needs [`Cluster::space`], which is costly to measure.
#[must_use]
pub fn needs_space(cluster: &Cluster) -> bool {
    let has_alarm = cluster.alarms.iter().any(|alarm| alarm.kind == AlarmKind::NoSpace);
    has_alarm || !quotas(cluster).is_empty() || !disks(cluster).is_empty() || !uncompacted(cluster).is_empty()
}

pub(super) fn alarms(cluster: &Cluster) -> Vec<Finding> {
    let finding = |alarm: &Alarm| {
        let member = Vec::from_iter(cluster.member(alarm.member));
        match alarm.kind {
            AlarmKind::NoSpace => {
                let evidence = format!("the NOSPACE alarm rejects puts{}", largest(cluster));
                Finding::new(Critical, "alarm-nospace", &member, &evidence)
                    .advise(FREE_SPACE, "cluster.md#clear-a-nospace-alarm")
            }
            AlarmKind::Corrupt => {
                Finding::new(Critical, "alarm-corrupt", &member, "the CORRUPT alarm rejects all writes")
                    .advise("Keep the data directories, restore a backup, and report a bug.", "recovery.md")
            }
        }
    };
    cluster.alarms.iter().map(finding).collect()
}

pub(super) fn corruption(cluster: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (member, Report { metrics, details, .. }) in cluster.reports() {
        let (name, [found, repaired]) = (
            member.label(),
            ["keelson_scrub_damages_total", "keelson_mended_total"].map(|it| metrics.value(it)),
        );
        // Metrics alone do not say when it was.
        if details.as_ref().map_or(found + repaired > 0.0, |details| details.found_corruption) {
            let repairs =
                (repaired > 0.0).then(|| format!("; values and log entries repaired from peers: {repaired}"));
            let evidence = format!("{name} found corrupt data{}", repairs.unwrap_or_default());
            findings.push(
                Finding::new(Warning, "corruption", &[member], &evidence)
                    .advise("Search its log for `corrupt`, and replace its disk soon.", "cluster.md#repair"),
            );
        }
        let kept = metrics.value("keelson_diverged_bytes");
        let differed = metrics.value("keelson_members_differ_total") > 0.0;
        let evidence = if kept > 0.0 {
            format!("{name} diverged from its cluster, and keeps {} that may hold lost writes", size(kept))
        } else if details.as_ref().map_or(differed, |details| details.found_divergence) {
            format!("{name}, as leader, found a member whose data differs from the majority's")
        } else {
            continue;
        };
        findings.push(Finding::new(Critical, "member-diverged", &[member], &evidence).advise(
            "Keep the logs, and report a bug. `keelson salvage --diverged` reads the files *.diverged.",
            "cluster.md#a-diverged-member",
        ));
    }
    findings
}

pub(super) fn disks(cluster: &Cluster) -> Vec<Finding> {
    let finding =
        |(member, report): (&Member, &Report)| {
            let disk = report.details.as_ref().and_then(|details| details.disk_bytes);
            // The last tenth of a large disk can still hold the whole quota.
            let is_low =
                |(free, total): (u64, u64)| (free as f64) < ((1.0 - FULL) * total as f64).min(scale(report));
            let severity = match report.metrics.value("keelson_engine_short_of_space") > 0.0 {
                true => Critical,
                false => disk.is_some_and(is_low).then_some(Warning)?,
            };
            let free = disk.map(|(free, total)| format!(": {} of {} are free", bytes(free), bytes(total)));
            let evidence = format!(
                "the disk of {} is nearly full{}; its data directory takes {}{}",
                member.label(),
                free.unwrap_or_default(),
                size(report.metrics.value("keelson_data_directory_bytes")),
                largest(cluster)
            );
            let finding = Finding::new(severity, "disk-nearly-full", &[member], &evidence);
            Some(finding.advise(
                "Free space on its file system, or enlarge it.",
                "cluster.md#a-full-disk-on-a-minority",
            ))
        };
    cluster.reports().filter_map(finding).collect()
}

pub(super) fn quotas(cluster: &Cluster) -> Vec<Finding> {
    let full = cluster.reports().filter_map(|(member, report)| {
        let (used, quota) = report.size_and_quota();
        Some((member, used, quota.filter(|quota| used > FULL * quota)?))
    });
    let full = Vec::from_iter(full);
    let finding = |&(_, used, quota): &(&Member, f64, f64)| {
        let evidence =
            format!("the database takes {} of its quota of {}{}", size(used), size(quota), largest(cluster));
        Finding::new(Warning, "quota-nearly-full", &Vec::from_iter(full.iter().map(|it| it.0)), &evidence)
            .advise(FREE_SPACE, "cluster.md#clear-a-nospace-alarm")
    };
    Vec::from_iter(full.iter().max_by(|a, b| (a.1 / a.2).total_cmp(&(b.1 / b.2))).map(finding))
}

/// Every member counts the usage of the whole cluster, so the most recent one is read.
pub(super) fn prefix_quotas(cluster: &Cluster) -> Vec<Finding> {
    let Some((_, Report { metrics, .. })) = cluster.reports().max_by_key(|(_, report)| report.revision())
    else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    for unit in ["bytes", "keys"] {
        let (limits, usages) = (format!("keelson_quota_limit_{unit}"), format!("keelson_quota_used_{unit}"));
        let usages =
            Vec::from_iter(metrics.series(&usages).map(|usage| (usage.label("prefix"), usage.value)));
        for limit in metrics.series(&limits) {
            let (prefix, kind) = (limit.label("prefix"), limit.label("kind"));
            let used = usages.iter().find(|(known, _)| *known == prefix).map_or(0.0, |(_, used)| *used);
            if used > if kind == "hard" { FULL * limit.value } else { limit.value } {
                let shown = |amount| if unit == "bytes" { size(amount) } else { format!("{amount} keys") };
                let evidence = format!(
                    "the prefix {prefix} has {}; its {kind} quota is {}",
                    shown(used),
                    shown(limit.value)
                );
                findings.push(Finding::new(Warning, "prefix-quota", &[], &evidence).advise(
                    "Run `keelson policy usage`. Delete keys, or raise the quota.",
                    "overload.md#limit-a-prefixs-size",
                ));
            }
        }
    }
    findings
}

pub(super) fn history(cluster: &Cluster) -> Vec<Finding> {
    let members = uncompacted(cluster);
    let space =
        cluster.space.as_ref().filter(|space| space.history_bytes > space.live_bytes && !members.is_empty());
    let finding = |space: &Space| {
        let (history, live) = (bytes(space.history_bytes), bytes(space.live_bytes));
        let evidence =
            format!("nothing compacts {history} of history, beside {live} of live keys{}", largest(cluster));
        Finding::new(Warning, "history-not-compacted", &members, &evidence).advise(
            "Set --auto-compaction-retention on every member, or run `etcdctl compact` regularly.",
            "capacity.md#disk-space",
        )
    };
    Vec::from_iter(space.map(finding))
}

pub(super) fn syncs(cluster: &Cluster) -> Vec<Finding> {
    let finding = |(member, &Details { syncs, slow_syncs, .. }): (&Member, &Details)| {
        (slow_syncs >= SLOW_SYNCS_MIN && slow_syncs as f64 > (1.0 - SYNC_QUANTILE) * syncs as f64).then(
            || {
                let (name, limit, window) = (member.label(), SLOW_SYNC.as_secs_f64(), RECENT.as_secs());
                let evidence = format!(
                    "{slow_syncs} of {name}'s {syncs} log syncs in the last {window} s took over {limit} s"
                );
                Finding::new(Warning, "slow-syncs", &[member], &evidence)
                    .advise("Check its disk, and what else writes to it.", "capacity.md#disk-speed")
            },
        )
    };
    cluster.details().filter_map(finding).collect()
}

/// The members whose database is large, if nothing compacts.
fn uncompacted(cluster: &Cluster) -> Vec<&Member> {
    let compacts = |(_, report): (&Member, &Report)| {
        // A restart forgets when the last compaction was.
        let last = report.metrics.value("etcd_debugging_mvcc_db_compaction_last");
        let age = cluster.seconds_since(report, last).min(cluster.uptime_seconds(report));
        let is_recent = report.metrics.value("etcd_debugging_mvcc_compact_revision") > 0.0
            && age < COMPACTION_AGE.as_secs_f64();
        is_recent || report.details.as_ref().is_some_and(|details| details.has_auto_compaction)
    };
    if cluster.reports().any(compacts) {
        return Vec::new();
    }
    let large = cluster.reports().filter(|(_, report)| report.size_and_quota().0 > HISTORY * scale(report));
    large.map(|(member, _)| member).collect()
}

fn scale(report: &Report) -> f64 {
    report.size_and_quota().1.unwrap_or(NO_QUOTA_BYTES)
}

/// A clause that names what takes the most space.
fn largest(cluster: &Cluster) -> String {
    match &cluster.space {
        Some(Space { resource: Some((name, used)), prefix: Some((_, all)), .. }) if *used >= all / 4 => {
            format!("; the largest resource is {name}, with {}", bytes(*used))
        }
        Some(Space { prefix: Some((name, used)), .. }) if name.is_empty() => {
            format!("; the keys without a prefix take {}", bytes(*used))
        }
        Some(Space { prefix: Some((name, used)), .. }) => {
            format!("; the largest prefix is {name}, with {}", bytes(*used))
        }
        _ => String::new(),
    }
}
