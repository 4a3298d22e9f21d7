//! Derives the replicated state with which a recovered or restored cluster begins, and records whose successor it is.
//!
//! A recovery writes that record once, and no log entry changes it. The records are the store's LINEAGE, which
//! later recoveries, restores and salvages keep. Backups read it to tell which history has replaced which, peers
//! to find a second cluster with the same origin, and the next recovery to choose its revision.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::auth::Auth;
use super::home::{GroupState, HomeState};
use crate::types::Past;
use crate::types::policy::Policy;
use crate::types::ranges::RangePolicy;
use crate::types::request::Member;

/// Maximum length of [`HomeState::predecessors`]; a further recovery drops the oldest.
const PREDECESSORS_MAX: usize = 16;

/// A cluster that a recovery has replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    /// Its cluster ID.
    pub cluster_id: u64,
    /// The store ID of each member that it ever had, by member ID. Unlike the cluster ID, these differ between
    /// two clusters that were founded or restored with the same flags.
    pub stores: BTreeMap<u64, u64>,
    /// The ID of the member that was recovered; 0 if the record [is inherited](Predecessor::is_inherited).
    pub survivor: u64,
    /// Its other members; none if the record is inherited.
    pub peers: Vec<Member>,
    /// The first revision of its successor.
    pub next_revision: i64,
    /// When it was recovered, in Unix milliseconds.
    pub recovered_ms: u64,
}

impl Predecessor {
    /// Whether a restore or a salvage lies between that recovery and this cluster.
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        self.survivor == 0
    }
}

/// The cluster that a store was restored or salvaged from.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Source {
    /// Its cluster ID; 0 if that is unknown.
    pub cluster_id: u64,
    /// The peer URLs of all its members. They are only compared, never dialled.
    pub peer_urls: Vec<String>,
}

/// The policies that an operator has set; `None` is the default one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Policies {
    /// Request classes, rate limits and quotas.
    pub admission: Option<Box<Policy>>,
    /// Splits, merges and moves of ranges.
    pub ranges: Option<RangePolicy>,
}

impl HomeState {
    /// What a successor needs to choose its first revision.
    pub fn past(&self) -> Past {
        let recovery = self.predecessors.last().map(|it| (it.next_revision, it.recovered_ms));
        Past { highest: self.revision, last_write_ms: self.wall_time_ms, recovery }
    }

    pub fn policies(&self) -> Policies {
        let ranges = Some(self.ranges.automatic.policy()).filter(|it| *it != RangePolicy::default());
        Policies { admission: self.policy.clone(), ranges }
    }

    /// Records that this cluster replaces `predecessor`.
    pub fn add_predecessor(&mut self, predecessor: Predecessor) {
        if self.predecessors.len() >= PREDECESSORS_MAX {
            self.predecessors.remove(0);
        }
        self.predecessors.push(predecessor);
    }

    /// The lineage of a cluster that is restored from this one. It names no member, since such a cluster may
    /// be a test that must not contact any.
    pub fn inherited_lineage(&self) -> Vec<Predecessor> {
        let inherited = |it: &Predecessor| Predecessor { survivor: 0, peers: Vec::new(), ..it.clone() };
        self.predecessors.iter().map(inherited).collect()
    }

    /// The state of a new cluster, before its first log entry, that has this cluster's configuration and
    /// leases. `member` founds every group, and all groups are in one replica set.
    ///
    /// Renewals, logouts and changes of locks may be among the lost writes. So leases get their full TTL once,
    /// and tokens end.
    pub fn successor(&self, member: u64) -> HomeState {
        let group = |old: &GroupState| GroupState {
            founders: [member].into(),
            is_draining: old.is_draining,
            ..GroupState::default()
        };
        let mut next = HomeState {
            auth: Auth::of(self.auth.accounts()),
            imported: true,
            predecessors: self.predecessors.clone(),
            cluster_version: self.cluster_version,
            policy: self.policy.clone(),
            groups: self.groups.iter().map(|(id, old)| (*id, group(old))).collect(),
            highest_retired: self.highest_retired,
            ranges: self.ranges.clone(),
            dictionaries: self.dictionaries.clone(),
            ..HomeState::default()
        };
        next.ranges.automatic.leaders.clear();
        next.dictionaries.forget_superseded();
        for (id, lease) in self.leases.iter() {
            next.leases.start(id, lease.ttl_seconds, 0);
        }
        next.leases.end_sessions(|_| true);
        next
    }
}
