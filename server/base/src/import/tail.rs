//! Replays the entries of etcd's WAL that its database has not applied yet.
//!
//! Entries up to the commit index are replayed. A later entry makes the import fail: other members may have
//! committed it, which one member's files cannot show. In two cases the whole log is replayed: if the member
//! is the only voter, since etcd would commit it at startup; and if the members have chosen this log for
//! `--import-etcd-data`, which makes it like a new leader's.

use std::collections::BTreeSet;

use prost::Message;
use raft::request::{Member, Txn, TxnOp};
use raft::{Asker, LoggedRequest};
use serde::{Deserialize, Serialize};

use super::database::{Alarms, Position};
use super::logged::{Meaning, meaning};
use super::membership::Membership;
use crate::protocol::pb::etcdserverpb::AlarmType;
use crate::protocol::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::wal::{ConfChangeKind, Log, LogError, Logged};

/// Why the end of the log cannot be applied.
#[derive(Debug, thiserror::Error)]
pub(super) enum TailError {
    /// The WAL cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// It cannot be determined whether or how etcd would apply an entry.
    #[error(
        "WAL entry {index} is not applied to the database yet, and is {reason}. To apply it, start etcd \
         on the directory once and stop it with SIGTERM; or import a snapshot from `etcdctl snapshot \
         save`"
    )]
    Unsure {
        /// The entry's raft index.
        index: u64,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// Applying a request to the new store failed.
    #[error(transparent)]
    Target(#[from] raft::Error),
}

/// etcd's WAL `Metadata`: the member that wrote the log.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Owner {
    #[prost(uint64, tag = "1")]
    pub(super) member_id: u64,
    #[prost(uint64, tag = "2")]
    pub(super) cluster_id: u64,
}

/// Which entries are replayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    Committed,
    All,
}

/// The term and index of an entry in etcd's log. Of two logs, the one whose last entry compares greater is
/// more up to date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EntryId {
    pub term: u64,
    pub index: u64,
}

/// The WAL entries that the database has not applied.
pub(super) struct Tail {
    log: Log,
    extent: Extent,
    after: u64,
    /// The term of the entry at `after`.
    term: u64,
    voters: BTreeSet<u64>,
    alarms: Alarms,
    ttl_seconds_min: i64,
}

impl Tail {
    /// The entries of `log` after `position`. Lease TTLs are raised to `ttl_seconds_min`, as a leader would.
    pub(super) fn new(
        log: Log,
        extent: Extent,
        position: Position,
        alarms: Alarms,
        ttl_seconds_min: i64,
    ) -> Tail {
        Tail {
            log,
            extent,
            after: position.index,
            term: position.term,
            voters: position.voters,
            alarms,
            ttl_seconds_min,
        }
    }

    /// Passes each request to replay to `take`, in order. Returns the number of entries.
    ///
    /// # Errors
    /// [`TailError`], possibly only at the last entry, so validate first with a `take` that does nothing.
    pub(super) fn each(
        &self,
        take: &mut dyn FnMut(&Asker, LoggedRequest) -> raft::Result<()>,
    ) -> Result<u64, TailError> {
        let (mut voters, mut alarms) = (self.voters.clone(), self.alarms.clone());
        for index in self.after + 1..=self.log.last() {
            let unsure = |reason| TailError::Unsure { index, reason };
            let entry = self.log.entry(index)?;
            if matches!(&entry, Logged::Request(data) if data.is_empty()) {
                continue;
            }
            if self.extent == Extent::Committed && index > self.log.commit() && voters.len() != 1 {
                return Err(unsure("not known to be committed"));
            }
            let data = match entry {
                Logged::Request(data) => data,
                Logged::Member { kind, member, .. } => {
                    match kind {
                        ConfChangeKind::AddVoter => _ = voters.insert(member),
                        ConfChangeKind::Remove | ConfChangeKind::AddLearner => _ = voters.remove(&member),
                        ConfChangeKind::Update => {}
                    }
                    continue;
                }
            };
            match meaning(&data).map_err(unsure)? {
                Meaning::Nothing => {}
                Meaning::Alarm(alarm) => {
                    let which = (alarm.member_id, alarm.alarm);
                    match AlarmAction::try_from(alarm.action) {
                        Ok(AlarmAction::Activate) if alarm.alarm != 0 => _ = alarms.insert(which),
                        Ok(AlarmAction::Deactivate) => _ = alarms.remove(&which),
                        _ => {}
                    }
                }
                Meaning::Requests(asker, requests) => {
                    if alarms.iter().any(|(_, kind)| *kind == AlarmType::Corrupt as i32) {
                        return Err(unsure(
                            "blocked by a CORRUPT alarm (use a member with intact data, or disarm the alarm of a migration)",
                        ));
                    }
                    let is_full = alarms.iter().any(|(_, kind)| *kind == AlarmType::Nospace as i32);
                    for request in requests.into_iter().filter(|request| !is_full || !needs_space(request)) {
                        take(&asker, self.raised(request))?;
                    }
                }
            }
        }
        Ok(self.log.last().saturating_sub(self.after))
    }

    /// The member that wrote the log; `None` if the log does not name it.
    pub(super) fn owner(&self) -> Option<Owner> {
        Owner::decode(&self.log.metadata[..]).ok().filter(|owner| owner.member_id != 0)
    }

    pub(super) fn last(&self) -> EntryId {
        self.id_at(self.log.last())
    }

    /// The last entry that is known to be committed.
    pub(super) fn committed(&self) -> EntryId {
        self.id_at(self.log.commit().max(self.after))
    }

    /// The database's `members` after all membership changes in the log.
    ///
    /// # Errors
    /// [`TailError`] if a change cannot be read.
    pub(super) fn membership(&self, members: Vec<Member>) -> Result<Membership, TailError> {
        let mut membership = Membership::new(members, &self.voters);
        for index in self.after + 1..=self.log.last() {
            if let Logged::Member { kind, member, context } = self.log.entry(index)? {
                let applied = membership.apply(kind, member, &context, index <= self.log.commit());
                applied.map_err(|_| TailError::Unsure { index, reason: "a malformed membership change" })?;
            }
        }
        Ok(membership)
    }

    /// Whether etcd has found the data of `member` to differ from that of its peers.
    pub(super) fn is_corrupt(&self, member: u64) -> bool {
        self.alarms.contains(&(member, AlarmType::Corrupt as i32))
    }

    fn id_at(&self, index: u64) -> EntryId {
        EntryId { term: self.log.term(index).unwrap_or(self.term), index }
    }

    fn raised(&self, mut request: LoggedRequest) -> LoggedRequest {
        if let LoggedRequest::LeaseGrant(grant) = &mut request {
            grant.ttl_seconds = grant.ttl_seconds.max(self.ttl_seconds_min);
        }
        request
    }
}

/// Whether etcd rejects the request during a NOSPACE alarm.
fn needs_space(request: &LoggedRequest) -> bool {
    let puts = |Txn { success, failure, .. }: &Txn| {
        success.iter().chain(failure).any(|op| matches!(op, TxnOp::Put(_)))
    };
    match request {
        LoggedRequest::Put(_) | LoggedRequest::LeaseGrant(_) => true,
        LoggedRequest::Txn(txn) => puts(txn),
        _ => false,
    }
}
