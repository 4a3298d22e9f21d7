//! Updates or deletes a NodeDrain when the taint that requested it (a notice) changes. A notice may be
//! withdrawn, issued again, or left over from before a reboot.

use jiff::{SignedDuration, Timestamp};

use super::{Change, delete, name_of};
use crate::api::{Cause, NodeDrain, Phase};
use crate::cluster::{Cluster, Node, STALE_NOTICES};

pub(super) fn changes(cluster: &Cluster, now: Timestamp) -> Vec<Change> {
    let of_drains = cluster.drains.iter().filter_map(|drain| {
        let node = cluster.node(&drain.spec.node)?;
        if !node.is_machine_of(drain)
            || matches!(drain.phase(), Phase::Terminating | Phase::Removing | Phase::Settling)
        {
            return None;
        }
        if drain.spec.causes.iter().all(|cause| node.has_withdrawn(cause)) {
            return delete(drain);
        }
        let causes: Vec<Cause> = drain.spec.causes.iter().map(|cause| refreshed(cause, node, now)).collect();
        changed(drain, causes)
    });
    of_drains.chain(cluster.nodes.iter().filter_map(prune_stale)).collect()
}

fn changed(drain: &NodeDrain, causes: Vec<Cause>) -> Option<Change> {
    (causes != drain.spec.causes && !drain.phase().is_final())
        .then(|| Change::AddCauses { drain: name_of(drain), causes })
}

/// Updates a cause's termination time from the node's taints. Causes cannot be removed from a drain, so a
/// withdrawn cause only loses its termination time. It gets a new time if the taint returns.
fn refreshed(cause: &Cause, node: &Node, now: Timestamp) -> Cause {
    let gone_at = if node.has_withdrawn(cause) {
        None
    } else {
        let seconds = node.notice_for(cause).and_then(|notice| notice.seconds);
        cause.gone_at.or(seconds.map(|seconds| now + SignedDuration::from_secs(seconds)))
    };
    Cause { gone_at, ..cause.clone() }
}

/// Drops removed taints from the node's list of stale notices, so that the next taint with the same key
/// counts as a new notice.
fn prune_stale(node: &Node) -> Option<Change> {
    let (kept, gone): (Vec<&str>, Vec<&str>) = node.stale_notices().partition(|taint| node.has_taint(taint));
    let annotations = vec![(STALE_NOTICES, kept.join(","))];
    (!gone.is_empty()).then(|| Change::Annotate { node: node.name.clone(), annotations })
}
