//! Keeps one member's full disk from stopping the cluster.
//!
//! A member whose disk is full checks whether the other voters of its replica set have space. If a majority
//! does, the member suspends itself: it hands over its leadership, and ignores raft until it has space again.
//! It then catches up like a member that was down. Otherwise the cluster needs it: it keeps replicating,
//! using the disk space that was preallocated in the file `RESERVE`, and `space` raises the NOSPACE alarm, so
//! that deletions and compactions can still be committed. A standby is never needed, and always suspends
//! itself.
//!
//! INVARIANT: to raft, a suspended member looks like a crashed one, so no decision here can affect safety.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use engine::Engine;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::leaders::Leaders;
use super::router::Router;
use super::space::SpaceMonitor;
use crate::consensus::GroupSet;
use crate::replica::{AppliedState, Availability, Participation};
use crate::transport::{Lane, Links, kinds};
use crate::types::codec;

/// Maximum lag, in entries, at which a suspended member is expected to be able to catch up within its
/// reserved disk space.
const LAG_ENTRIES_MAX: u64 = 1000;
/// Pause between two checks of a hand-over in progress.
const PAUSE: Duration = Duration::from_millis(10);

/// A member's response to [`kinds::DISK`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DiskReport {
    has_space: bool,
    has_leader: bool,
    is_withdrawn: bool,
    /// Raft index up to which the member has applied the home group's log.
    applied: u64,
    /// The voters of each group. A suspended member learns of membership changes only from this field.
    voters: BTreeSet<BTreeSet<u64>>,
}

/// Whether the cluster needs a member whose disk is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    No,
    Yes,
    /// Undecided: the outcome depends on members that do not respond, or have no leader.
    Unknown,
}

/// The reports of the other voters, by member.
type Reports = Vec<(u64, DiskReport)>;

/// Decides from the other voters' reports whether member `me`, whose own report is `own`, is needed.
fn need(me: u64, own: &DiskReport, reports: &Reports) -> Need {
    let report = |member: u64| reports.iter().find(|(id, _)| *id == member).map(|(_, report)| report);
    let is_majority = |counts: &dyn Fn(Option<&DiskReport>) -> bool| {
        own.voters.iter().all(|voters| {
            2 * voters.iter().filter(|voter| **voter != me && counts(report(**voter))).count() > voters.len()
        })
    };
    let is_far_behind = reports.iter().any(|(_, report)| report.applied > own.applied + LAG_ENTRIES_MAX);
    // Catching up would use up its reserve, while the others can commit the entries that free space.
    let stays_out = own.is_withdrawn && is_far_behind;
    let can_write = |report: &DiskReport| report.has_space || stays_out && !report.is_withdrawn;
    if is_majority(&|report| report.is_some_and(|report| can_write(report) && report.has_leader)) {
        Need::No
    } else if is_majority(&|report| report.is_none_or(can_write)) {
        Need::Unknown
    } else {
        Need::Yes
    }
}

/// Suspends this member while its disk is full, if the cluster can continue without it.
pub(crate) struct DiskGuard {
    /// The election timeout.
    pub(crate) election: Duration,
    pub(crate) engine: Arc<Engine>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) availability: Arc<Availability>,
    pub(crate) groups: Arc<GroupSet>,
    pub(crate) links: Arc<Links>,
    pub(crate) leaders: Arc<Leaders>,
    pub(crate) router: Arc<Router>,
    pub(crate) space: Arc<SpaceMonitor>,
}

/// The guard's state while the disk is full.
#[derive(Default)]
struct FullDisk {
    /// The start of the current streak of polls that ended in [`Need::Unknown`].
    unknown_since: Option<Instant>,
    /// The report with the highest applied index since the disk became full.
    newest: Option<DiskReport>,
}

impl DiskGuard {
    /// Watches this member's disk for ever.
    pub(crate) async fn run(&self) {
        let mut full = FullDisk::default();
        loop {
            let is_full = self.engine.is_short_of_space();
            if is_full {
                self.decide(&mut full).await;
            } else {
                full = FullDisk::default();
                self.take_part(Participation::Normal);
            }
            let pause = if is_full { self.election / 2 } else { self.election };
            // Either is a reason to check again.
            let _ = tokio::time::timeout(pause, self.availability.space_changed.notified()).await;
        }
    }

    /// Records that a peer's disk is full, and returns this member's disk report for that peer.
    pub(super) fn report_to_peer(&self) -> DiskReport {
        self.availability.note_peer_disk_full();
        self.report()
    }

    fn report(&self) -> DiskReport {
        DiskReport {
            has_space: !self.engine.is_short_of_space(),
            has_leader: self.groups.home.status().leader != 0,
            is_withdrawn: self.availability.participation().is_withdrawn(),
            applied: self.applied.index(),
            voters: self
                .groups
                .voted_in(self.applied.own_set())
                .iter()
                .map(|group| group.configuration().voters)
                .collect(),
        }
    }

    /// Polls the other voters once, and decides whether this member keeps replicating with its full disk.
    async fn decide(&self, full: &mut FullDisk) {
        // A poll would close the voters' quota reserve, and a failed one would raise the alarm.
        if self.applied.is_standby(self.groups.home.member()) {
            return self.withdraw().await;
        }
        let mut own = self.report();
        if let Some(newest) = full.newest.as_ref().filter(|newest| newest.applied > own.applied) {
            own.voters.clone_from(&newest.voters);
        }
        let reports = self.reports(&own).await;
        let known = full.newest.take().into_iter().chain(reports.iter().map(|(_, report)| report.clone()));
        full.newest = known.max_by_key(|report| report.applied);
        let need = need(self.groups.home.member(), &own, &reports);
        let unknown_since = (need == Need::Unknown).then(|| full.unknown_since.unwrap_or_else(Instant::now));
        full.unknown_since = unknown_since;
        match need {
            Need::No => self.withdraw().await,
            // Do not raise an alarm just because an election is in progress.
            Need::Unknown if unknown_since.is_some_and(|since| since.elapsed() < 2 * self.election) => {}
            Need::Unknown | Need::Yes => {
                self.take_part(Participation::Required);
                // Without a leader the request can wait for seconds. It must not stop all writes after its cause
                // has gone.
                tokio::select! {
                    biased;
                    () = self.until_space_is_free() => {}
                    () = self.space.raise_alarm() => {}
                }
            }
        }
    }

    async fn until_space_is_free(&self) {
        while self.engine.is_short_of_space() {
            self.availability.space_changed.notified().await;
        }
    }

    async fn reports(&self, own: &DiskReport) -> Reports {
        let mut others: BTreeSet<u64> = own.voters.iter().flatten().copied().collect();
        others.remove(&self.groups.home.member());
        let request = |member: u64| async move {
            let link = self.links.to(member, Lane::Control);
            let response = tokio::time::timeout(self.election, link.call(kinds::DISK, Vec::new())).await;
            Some((member, codec::decode(&response.ok()?.ok()?)?))
        };
        join_all(others.into_iter().map(request)).await.into_iter().flatten().collect()
    }

    /// Continues or resumes replication.
    fn take_part(&self, participation: Participation) {
        let availability = &self.availability;
        if availability.participation().is_withdrawn() {
            self.groups.all().iter().for_each(|group| group.allow_campaigns(true));
            if participation == Participation::Normal {
                tracing::info!("disk has free space again; resuming replication");
            } else {
                tracing::warn!("disk is still full, but no majority has free space; resuming replication");
            }
        }
        availability.set_participation(participation);
    }

    /// Hands over leadership, and suspends replication once this member leads no group. If it still leads a
    /// group, the next disk check retries.
    async fn withdraw(&self) {
        if !self.availability.participation().is_withdrawn() {
            tracing::error!(
                "disk is full; suspending replication on this member until space is freed; the others continue"
            );
            self.availability.set_participation(Participation::Leaving);
        }
        let groups = self.groups.all();
        groups.iter().for_each(|group| group.allow_campaigns(false));
        if self.availability.participation() == Participation::Suspended {
            return;
        }
        self.leaders.hand_over().await;
        let leads = || groups.iter().any(|group| group.leads_in().is_some());
        let finished = async {
            self.space.withdraw_alarm().await;
            while leads() || self.router.waiting() > 0 {
                tokio::time::sleep(PAUSE).await;
            }
        };
        // Requests that take longer time out.
        let _ = tokio::time::timeout(self.election, finished).await;
        if !leads() {
            self.availability.set_participation(Participation::Suspended);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_needed_unless_a_majority_can_write_without_it() {
        let full = |voters: u64| DiskReport {
            has_space: false,
            has_leader: true,
            is_withdrawn: false,
            applied: 5000,
            voters: [(1..=voters).collect()].into(),
        };
        let free = DiskReport { has_space: true, ..full(3) };
        let leaderless = DiskReport { has_leader: false, ..free.clone() };
        let out = |applied| DiskReport { is_withdrawn: true, applied, ..full(3) };
        let two_groups = DiskReport { voters: [[1, 2, 3].into(), [1, 2].into()].into(), ..full(3) };
        for (own, others, want, why) in [
            (full(1), vec![], Need::Yes, "the only voter"),
            (full(2), vec![&free], Need::Yes, "one of two"),
            (full(3), vec![&free, &free], Need::No, "the others have space"),
            (full(3), vec![&free, &full(3)], Need::Yes, "two disks are full"),
            (full(3), vec![&free], Need::Unknown, "a member does not respond"),
            (full(3), vec![&free, &leaderless], Need::Unknown, "a member is cut off from the leader"),
            (full(5), vec![&free, &free, &free], Need::No, "three of five suffice"),
            (two_groups, vec![&free, &free], Need::Yes, "another group has fewer voters"),
            (out(4900), vec![&free, &full(3)], Need::Yes, "it can catch up, and get the compaction"),
            (out(10), vec![&free, &full(3)], Need::No, "the backlog would not fit"),
            (out(10), vec![&free, &out(10)], Need::Yes, "no majority replicates"),
        ] {
            let reports = (2..).zip(others.into_iter().cloned()).collect();
            assert_eq!(need(1, &own, &reports), want, "{why}");
        }
    }
}
