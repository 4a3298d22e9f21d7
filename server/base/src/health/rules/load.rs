//! Rules for clients: rejected requests, and watchers that lag.

use raft::activity::{Rejections, WatcherLag};

use super::Finding;
use super::Severity::{Critical, Warning};
use crate::health::thresholds::{RECENT, WATCHER_REVISIONS};
use crate::health::{Cluster, Member};
use crate::protocol::space::readable;

pub(super) fn rejections(cluster: &Cluster) -> Vec<Finding> {
    let rejecting = Vec::from_iter(cluster.details().filter(|(_, details)| details.rejected > 0));
    let (all, system) = rejecting.iter().fold((0, 0), |(all, system), (_, details)| {
        (details.rejected.saturating_add(all), details.rejected_system.saturating_add(system))
    });
    if all == 0 {
        return Vec::new();
    }
    let mut evidence = format!("rejected requests in the last {} s: {all}", RECENT.as_secs());
    if system > 0 {
        evidence += &format!(", {system} of them in class system");
    }
    evidence += &match cluster.activity.as_ref().and_then(|activity| activity.rejections.first()) {
        Some(Rejections { client, prefix, per_second }) => {
            let under = if prefix.is_empty() { String::new() } else { format!(" under {prefix}") };
            readable(format!("; now most are from {client}{under}, {per_second:.1} a second"))
        }
        None => "; none of the latest samples was rejected".to_owned(),
    };
    let members = Vec::from_iter(rejecting.iter().map(|(member, _)| *member));
    let finding =
        Finding::new(if system > 0 { Critical } else { Warning }, "requests-rejected", &members, &evidence);
    vec![
        finding
            .advise("Run `keelson top`. Slow that client down, or change the policy.", "overload.md#monitor"),
    ]
}

/// Reports the worst watcher of each member.
pub(super) fn watchers(cluster: &Cluster) -> Vec<Finding> {
    let watchers = cluster.activity.as_ref().map_or(&[][..], |activity| &activity.watchers);
    let finding = |member: &Member| {
        let WatcherLag { key, client, lag_revisions, .. } =
            watchers.iter().find(|watcher| readable(&watcher.member) == member.label())?;
        let recent = member.report.as_ref().and_then(|report| {
            let earlier = report.details.as_ref()?.earlier_revision;
            (earlier > 0).then(|| report.revision().abs_diff(earlier))
        });
        (*lag_revisions > recent.unwrap_or(0).max(WATCHER_REVISIONS)).then(|| {
            let evidence =
                readable(format!("the watcher of {key} by {client} is {lag_revisions} revisions behind"));
            Finding::new(Warning, "watcher-lagging", &[member], &evidence).advise(
                "Run `keelson top`, and check that the client reads its events.",
                "activity.md#watchers",
            )
        })
    };
    cluster.members.iter().filter_map(finding).collect()
}
