//! Finds the groups that do not respond, in a cluster with several replica sets. The results are published in
//! `remote::outages`.
//!
//! Probing of a group starts when a request that needs it is slow, most of its set is disconnected, or this
//! member's replica knows no leader. It continues until the group responds. So a healthy cluster sends no
//! probes. Every member probes, so a new home leader already knows which groups are down.
//!
//! A missing response counts only while the home group has a leader. Without one no revisions are assigned,
//! so even a healthy group takes no requests.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::log::GroupId;
use futures_util::StreamExt as _;
use futures_util::future::{AbortHandle, abortable};
use futures_util::stream::FuturesUnordered;
use sorted::VecMap;
use tokio::time::{Instant, sleep_until};

use crate::leader::ToGroups;
use crate::types::sets::SetId;

/// Bytes of retained log at which the first warning is logged. Each doubling logs another.
const HELD_BYTES_WARNED: u64 = 64 * 1024 * 1024;

/// Probes the groups that are suspected to be down, and publishes those that do not respond.
pub(crate) struct OutageMonitor {
    to_groups: ToGroups,
    /// The running probes, and how long each has had no response.
    probes: VecMap<GroupId, (AbortHandle, Duration)>,
    next_warning_bytes: u64,
}

impl OutageMonitor {
    pub(crate) fn new(to_groups: ToGroups) -> Self {
        OutageMonitor { to_groups, probes: VecMap::new(), next_warning_bytes: HELD_BYTES_WARNED }
    }

    /// Checks the probes periodically. Never returns.
    pub(crate) async fn run(mut self) {
        let to_groups = &self.to_groups.clone();
        let probe = |group: GroupId| async move {
            to_groups.probe(group).await;
            group
        };
        let (remote, mut responses, mut next_check) =
            (&to_groups.remote, FuturesUnordered::new(), Instant::now());
        loop {
            tokio::select! {
                biased;
                Some(response) = responses.next() => {
                    if let Ok(group) = response {
                        self.probes.remove(&group);
                    }
                }
                () = sleep_until(next_check) => {
                    let interval = if remote.applied.is_divided() { remote.election / 4 } else { remote.election };
                    next_check = Instant::now() + interval;
                    for group in self.check(interval) {
                        let (response, handle) = abortable(probe(group));
                        responses.push(response);
                        self.probes.insert(group, (handle, Duration::ZERO));
                    }
                }
            }
            self.publish();
        }
    }

    /// Adds the elapsed time to each unanswered probe, and aborts the probes of groups that no longer exist.
    /// Returns the suspected groups that have no probe yet.
    fn check(&mut self, interval: Duration) -> BTreeSet<GroupId> {
        let ToGroups { remote, groups, .. } = &self.to_groups;
        let mut suspects = std::mem::take(&mut *remote.outages.suspects.lock());
        let (placement, mut existing) = (remote.applied.placement(), BTreeSet::new());
        for set in placement.sets.ids().filter(|_| placement.sets.is_divided()) {
            let is_disconnected = !remote.reaches_majority(set);
            for id in remote.groups_of(set) {
                existing.insert(id);
                if is_disconnected || groups.others.get(id).is_some_and(|group| group.status().leader == 0) {
                    suspects.insert(id);
                }
            }
        }
        self.probes.retain(|group, (probe, silence)| {
            if groups.home.status().leader != 0 {
                *silence += interval;
            }
            if !existing.contains(group) {
                probe.abort();
            }
            !probe.is_aborted()
        });
        suspects.retain(|group| existing.contains(group) && !self.probes.contains_key(group));
        suspects
    }

    fn publish(&mut self) {
        let remote = &self.to_groups.remote;
        let silent_for = |time: Duration| {
            self.probes.iter().filter(move |(_, (_, silence))| *silence >= time).map(|(group, _)| *group)
        };
        let silent: BTreeSet<GroupId> = silent_for(remote.election).collect();
        remote.outages.silent.send_if_modified(|known| std::mem::replace(known, silent) != *known);

        let placement = remote.applied.placement();
        let sets: BTreeSet<SetId> =
            silent_for(remote.patience).map(|group| placement.sets.of_group(group)).collect();
        let before = std::mem::replace(&mut *remote.outages.unavailable.lock(), sets.clone());
        for set in sets.difference(&before) {
            tracing::warn!(
                set,
                "replica set is unavailable; requests for its keys fail, and the home log is retained for it"
            );
        }
        for set in before.difference(&sets).filter(|set| !placement.sets.has_removed(**set)) {
            tracing::info!(set, "replica set is available again");
        }

        let held_bytes = remote.engine.log_held_bytes();
        if sets.is_empty() {
            self.next_warning_bytes = HELD_BYTES_WARNED;
        } else if held_bytes >= self.next_warning_bytes {
            self.next_warning_bytes = 2 * held_bytes;
            tracing::warn!(
                ?sets,
                held_bytes,
                "log retained for an unavailable replica set grows without limit; restore the set before the disk fills"
            );
        }
    }
}
