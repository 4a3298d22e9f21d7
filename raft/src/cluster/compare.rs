//! Checks periodically that all members of a replica set have the same data.
//!
//! The leader hashes its history ([`digest`]) and has the others hash theirs, up to the same revision. A
//! member that differs from the majority is notified, sets its store aside and rebuilds it
//! (`transfer::install`). Without a majority it is unknown which member is right: the CORRUPT alarm then
//! stops all writes, as in etcd. A standby is checked too, but counts neither toward the majority nor toward
//! the alarm.
//!
//! In each replica set, the leader of the set's first raft group runs the check.
//!
//! Hashes cannot be compared if the members have different compaction revisions. The next check tries again.

use std::sync::Arc;
use std::time::Duration;

use engine::Engine;
use futures_util::future::join_all;
use sorted::VecMap;

use super::router::Router;
use crate::consensus::GroupSet;
use crate::replica::{AppliedState, DiskReads, HOME_SHARD, Lifecycle, Replacement};
use crate::transfer::{Piece, Want, digest, fetch};
use crate::transport::Links;
use crate::types::request::{Alarm, AlarmKind};
use crate::types::{Command, Counters, Error, Result};

/// Timeout for a member to compute its hash.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Periodically compares the history hashes of a replica set's members.
pub(crate) struct Comparer {
    /// Time between comparisons; zero disables them.
    pub(crate) interval: Duration,
    pub(crate) engine: Arc<Engine>,
    pub(crate) disk: DiskReads,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) groups: Arc<GroupSet>,
    pub(crate) links: Arc<Links>,
    pub(crate) router: Arc<Router>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) counters: Arc<Counters>,
}

impl Comparer {
    /// Compares the hashes periodically whenever this member leads.
    pub(crate) async fn run(&self) {
        while !self.interval.is_zero() {
            tokio::time::sleep(self.interval).await;
            if self
                .groups
                .voted_in(self.applied.own_set())
                .first()
                .is_some_and(|group| group.leads_in().is_some())
                && let Err(error) = self.compare().await
            {
                tracing::debug!(%error, "failed to compare member hashes");
            }
        }
    }

    async fn compare(&self) -> Result<()> {
        let (me, others) = (self.groups.home.member(), self.applied.set_peers());
        let standbys = self.applied.standbys();
        let majority = others.iter().filter(|id| !standbys.contains(id)).count().div_ceil(2) + 1;
        if others.is_empty() {
            return Ok(());
        }
        let (revision, compacted) = (self.engine.revision(), self.engine.compacted());
        let want = Want::Digest { revision, compacted };
        let requests = join_all(others.iter().map(|other| fetch(&self.links, *other, &want, TIMEOUT)));
        let (own, responses) = tokio::join!(digest(&self.engine, &self.disk, revision, compacted), requests);
        let mut sums = VecMap::from([(me, own?)]);
        sums.extend(others.into_iter().zip(responses).filter_map(|(id, response)| match response {
            Some(Piece::Digest(sum)) => Some((id, sum)),
            _ => None,
        }));
        let of_standbys: Vec<_> = standbys.iter().filter_map(|id| Some((*id, sums.remove(id)?))).collect();
        let right = sums.values().find(|sum| sums.values().filter(|other| other == sum).count() >= majority);
        let Some(right) = right.copied() else {
            if sums.values().all(|sum| *sum == sums[&me]) {
                return Ok(());
            }
            tracing::error!(revision, sums = %format_args!("{sums:x?}"), "member hashes differ and no majority agrees; raising CORRUPT alarm");
            for id in sums.keys().filter(|id| sums[id] != sums[&me]) {
                self.router
                    .submit(Command::AlarmRaise(Alarm { member: *id, kind: AlarmKind::Corrupt }), HOME_SHARD)
                    .await?;
            }
            return Ok(());
        };
        for (id, sum) in sums.into_iter().chain(of_standbys).filter(|(_, sum)| *sum != right) {
            tracing::error!(member = %format_args!("{id:x}"), revision, sum, right, "member hash differs from the majority");
            Counters::add(&self.counters.members_differ, 1);
            if id == me {
                self.lifecycle.replace_store(Error::Damaged, Replacement::hash_differs());
            } else {
                fetch(&self.links, id, &Want::Renew, TIMEOUT).await;
            }
        }
        Ok(())
    }
}
