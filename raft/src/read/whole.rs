//! Provides a consistent view of all cluster data as one member has applied it, for a snapshot: the key
//! history, leases, alarms, members, users and roles.

use std::sync::Arc;

use super::history::HistoryRead;
use super::sets::Histories;
use crate::admission::Pacer;
use crate::consensus::Group;
use crate::replica::Leadership;
use crate::types::auth::Accounts;
use crate::types::request::{Alarm, Member};
use crate::types::{Error, Result};

/// A lease and its remaining TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GrantedLease {
    /// The lease ID.
    pub id: i64,
    /// The granted TTL, seconds.
    pub ttl_seconds: i64,
    /// Seconds left, at least 1.
    pub left_seconds: i64,
}

/// A member's state and history, opened for reading.
#[derive(Debug)]
pub struct WholeRead {
    /// All key changes up to the state's revision.
    pub history: HistoryRead,
    /// Raft index of the last applied entry.
    pub raft_index: u64,
    /// The term of the entry at `raft_index`.
    pub raft_term: u64,
    /// The leases, sorted by ID.
    pub leases: Vec<GrantedLease>,
    /// The active alarms.
    pub alarms: Vec<Alarm>,
    /// The members, sorted by ID.
    pub members: Vec<Member>,
    /// Users and roles.
    pub accounts: Accounts,
    /// The admission and range policies.
    pub policies: crate::state::Policies,
}

impl WholeRead {
    /// Takes a snapshot of the member's applied state, and opens the history of all replica sets up to its
    /// revision.
    pub(crate) async fn new(
        histories: &Arc<Histories>,
        leadership: &Leadership,
        pacer: &Pacer,
        home: &Group,
    ) -> Result<Self> {
        let applied = &histories.remote.applied;
        loop {
            let now_ms = leadership.lease_time_ms(applied);
            let state = applied.snapshot();
            match HistoryRead::open(histories, pacer, state.revision).await {
                // The index lags the state briefly, or the revision was just compacted: retry.
                Err(Error::FutureRevision | Error::Compacted) => tokio::task::yield_now().await,
                Err(error) => return Err(error),
                Ok(history) => {
                    let policies = state.policies();
                    let list = move || {
                        let leases = state.leases.iter().map(|(id, lease)| {
                            let left_ms = lease.deadline_ms.saturating_sub(now_ms);
                            let left_seconds =
                                i64::try_from(left_ms.div_ceil(1000)).unwrap_or(i64::MAX).max(1);
                            GrantedLease { id, ttl_seconds: lease.ttl_seconds, left_seconds }
                        });
                        (leases.collect(), state.auth.accounts())
                    };
                    let (leases, accounts) = home.run_blocking(list).await?;
                    return Ok(WholeRead {
                        history,
                        raft_index: state.index,
                        raft_term: state.term,
                        leases,
                        alarms: state.alarms.into_iter().collect(),
                        members: state.members.into_values().collect(),
                        accounts,
                        policies,
                    });
                }
            }
        }
    }
}
