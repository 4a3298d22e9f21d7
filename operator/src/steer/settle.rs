//! Matches each removed node with one new node that replaces it, and then completes the removed node's drain.
//!
//! A removed node counts as unavailable while its drain is `Settling`. If no replacement joins, the drain
//! ends when its NodeDrain is deleted. It also ends after the policy's `settle` period, unless
//! [`replacement`] decides that the pool must not shrink.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use jiff::Timestamp;

use super::arrivals::{self, Arrival};
use super::{Change, Wait, name_of};
use crate::api::{NodeDrain, NodeDrainStatus, Phase};
use crate::cluster::Cluster;
use crate::plan::replacement;

fn settling(cluster: &Cluster) -> Vec<(&NodeDrain, &NodeDrainStatus)> {
    let mut settling: Vec<_> =
        cluster.statuses().filter(|(drain, _)| drain.phase() == Phase::Settling).collect();
    settling.sort_by_key(|(_, status)| status.progress.since);
    settling
}

/// The earliest future time at which a drain's `settle` period, the wait for its replacement node, ends.
pub(super) fn next(cluster: &Cluster, now: Timestamp) -> Option<Timestamp> {
    let ends =
        settling(cluster).into_iter().filter_map(|(_, status)| replacement::expected_by(cluster, status));
    ends.filter(|ends| *ends > now).min()
}

/// The finished drains that must be kept, because a waiting drain would otherwise count their replacements a
/// second time.
pub(super) fn needed(cluster: &Cluster) -> BTreeSet<String> {
    let arrivals = LazyCell::new(|| arrivals::all(cluster));
    let nodes = settling(cluster).into_iter().flat_map(|(_, waiting)| candidates(&arrivals, waiting));
    nodes.filter_map(|node| node.replaces).map(name_of).collect()
}

/// Status updates for drains that end now, or whose replacement is overdue.
pub(super) fn settled(cluster: &Cluster, now: Timestamp) -> Vec<Change> {
    let arrivals = LazyCell::new(|| arrivals::all(cluster));
    let mut taken: Vec<&str> = Vec::new();
    let mut changes = Vec::new();
    for (drain, status) in settling(cluster) {
        let new = candidates(&arrivals, status)
            .find(|node| node.counts && node.replaces.is_none() && !taken.contains(&node.name));
        let (phase, message) = if let Some(node) = new {
            taken.push(node.name);
            (Phase::Done, format!("{} has taken its place", node.name))
        } else if drain.metadata.deletion_timestamp.is_some() {
            (Phase::Done, "it was deleted before anything had taken its place".to_owned())
        } else if replacement::expected_by(cluster, status).is_some_and(|ends| ends > now) {
            continue;
        } else if let Some(message) = replacement::missing(cluster, drain, now) {
            let mut overdue = NodeDrainStatus { message: Some(message.clone()), ..status.clone() };
            Wait::set(Some(&Wait::new(replacement::MISSING, message)), &mut overdue.conditions, now);
            if overdue != *status {
                changes.push(Change::Note { drain: name_of(drain), status: Box::new(overdue) });
            }
            continue;
        } else {
            let since = status.progress.begun_at.unwrap_or(now);
            match cluster.pods.iter().find(|pod| pod.homeless_since.is_some_and(|at| at >= since)) {
                None => (Phase::Done, "nothing has taken its place, and no pod lacks room".to_owned()),
                Some(pod) => {
                    let pod = format!("{}/{}", pod.namespace, pod.name);
                    (Phase::Failed, format!("nothing has taken its place, and {pod} finds no room"))
                }
            }
        };
        let status = NodeDrainStatus {
            progress: status.progress.to(phase, now),
            replaced_by: new.map(|node| node.name.to_owned()),
            message: Some(message),
            ..status.clone()
        };
        changes.push(Change::Note { drain: name_of(drain), status: Box::new(status) });
    }
    changes
}

/// The time after which a drain's replacement must have been created: normally the drain's start. If an
/// earlier drain was matched to a node created after that time, the earlier drain's start applies, since
/// replacements become ready in any order.
fn joined_after(arrivals: &[Arrival<'_>], waiting: &NodeDrainStatus) -> Option<Timestamp> {
    let mut after = waiting.progress.begun_at?;
    for node in arrivals.iter().rev() {
        if let Some(status) = node.replaces.and_then(|drain| drain.status.as_ref())
            && let Some(begun_at) = status.progress.begun_at
            && status.policy == waiting.policy
            && node.created > after
        {
            after = after.min(begun_at);
        }
    }
    Some(after)
}

/// The nodes of the drain's pool that are new enough to replace its node.
fn candidates<'a>(
    arrivals: &'a [Arrival<'a>],
    waiting: &'a NodeDrainStatus,
) -> impl Iterator<Item = &'a Arrival<'a>> {
    let after = joined_after(arrivals, waiting);
    arrivals.iter().filter(move |node| {
        node.policy == waiting.policy.as_deref() && after.is_some_and(|after| node.created > after)
    })
}
