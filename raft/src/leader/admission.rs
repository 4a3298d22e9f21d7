//! Whether a leader accepts a request, in any group. In order: the CORRUPT alarm, the NOSPACE alarm, the free disk, the quota, and the
//! engine's back-pressure. A request that adds no data is subject to the first alone, so deletions and compactions always work.

use std::collections::BTreeSet;
use std::sync::Arc;

use engine::Engine;

use crate::local::StoreConfig;
use crate::replica::{Availability, Participation};
use crate::types::request::{Alarm, AlarmKind, Put, Txn, TxnOp};
use crate::types::{Command, Error, Write};

/// What etcd's quota charges for a put beside its key and value, bytes.
const PUT_OVERHEAD: usize = 256;
/// What it charges for a lease.
const LEASE_COST: usize = 64;

/// See the module's text.
#[derive(Clone)]
pub(crate) struct Admission {
    engine: Arc<Engine>,
    availability: Arc<Availability>,
    /// 0: no quota.
    quota_bytes: u64,
}

/// How full the engine is. Sampled once for all requests of a turn.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    /// Bytes that count against the quota.
    db_size: u64,
    is_flush_overdue: bool,
}

/// What a request needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Demand {
    /// Bytes that it is expected to add to the log.
    pub(super) bytes: usize,
    /// Whether it reads or changes keys, which the CORRUPT alarm forbids.
    touches_data: bool,
}

/// Why a request is not accepted.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Rejection {
    With(Error),
    /// This member has run out of space and no alarm is on yet: the caller must raise it.
    OutOfSpace(Shortage),
}

/// The cause of a new NOSPACE alarm.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Shortage {
    is_disk_full: bool,
    db_size: u64,
    quota: u64,
}

impl Demand {
    pub(super) fn of(command: &Command) -> Demand {
        match command {
            Command::Write(write) => Demand::of_write(write),
            Command::By(_, command) => Demand { touches_data: true, ..Demand::of(command) },
            Command::LeaseGrant(_) => Demand { bytes: LEASE_COST, touches_data: true },
            Command::Across(_) | Command::Compact(_) | Command::LeaseRevoke(_) | Command::Lock(_) => {
                Demand { bytes: 0, touches_data: true }
            }
            Command::LeaseRenew(_)
            | Command::AlarmRaise(_)
            | Command::AlarmClear(_)
            | Command::Short(_)
            | Command::MemberStart(..)
            | Command::Member(_)
            | Command::LogFloor(_)
            | Command::Mark
            | Command::Auth(_)
            | Command::GroupLogFloor { .. }
            | Command::Range(_)
            | Command::Lead { .. }
            | Command::GroupAdd => Demand { bytes: 0, touches_data: false },
        }
    }

    pub(super) fn of_write(write: &Write) -> Demand {
        let bytes = match write {
            Write::Put(put) => put_cost(put),
            Write::Txn(txn) => txn_cost(txn),
            Write::DeleteRange(_) => 0,
        };
        Demand { bytes, touches_data: true }
    }
}

impl Admission {
    pub(crate) fn new(engine: Arc<Engine>, availability: Arc<Availability>, config: &StoreConfig) -> Self {
        Admission { engine, availability, quota_bytes: u64::try_from(config.quota_bytes).unwrap_or(0) }
    }

    pub(super) fn usage(&self) -> Usage {
        Usage { db_size: self.engine.db_size_bytes(), is_flush_overdue: self.engine.is_flush_overdue() }
    }

    /// `decides_alone`: this leader is its group's only voter.
    ///
    /// # Errors
    /// The first reason, in the order given in the module's text.
    pub(super) fn check(
        &self,
        demand: Demand,
        alarms: &BTreeSet<Alarm>,
        usage: Usage,
        decides_alone: bool,
    ) -> std::result::Result<(), Rejection> {
        let is_on = |kind| alarms.iter().any(|alarm| alarm.kind == kind);
        if demand.touches_data && is_on(AlarmKind::Corrupt) {
            return Err(Rejection::With(Error::CorruptAlarm));
        }
        if demand.bytes == 0 {
            return Ok(());
        }
        if is_on(AlarmKind::NoSpace) {
            return Err(Rejection::With(Error::NoSpace));
        }
        let is_disk_full = self.engine.is_short_of_space();
        if is_disk_full && !decides_alone && self.availability.participation() != Participation::Required {
            // A member with free space may take over (see `cluster::disk_guard`); the request is retried until that is decided.
            return Err(Rejection::With(Error::NoLeader));
        }
        let (db_size, quota) = (usage.db_size, self.quota_bytes);
        if is_disk_full || quota > 0 && db_size + demand.bytes as u64 >= quota {
            return Err(Rejection::OutOfSpace(Shortage { is_disk_full, db_size, quota }));
        }
        if usage.is_flush_overdue { Err(Rejection::With(Error::TooManyRequests)) } else { Ok(()) }
    }
}

impl Shortage {
    pub(super) fn log(&self) {
        let Shortage { is_disk_full: is_short, db_size, quota } = *self;
        let reason = if is_short { "disk is full" } else { "space quota exceeded" };
        tracing::warn!(
            db_size,
            quota,
            "{reason}; raising NOSPACE alarm, deletes and compactions are still accepted"
        );
    }
}

fn put_cost(put: &Put) -> usize {
    PUT_OVERHEAD + put.key.len() + put.value.len()
}

/// As in etcd, the larger of the two branches.
fn txn_cost(txn: &Txn) -> usize {
    let op_cost = |op: &TxnOp| match op {
        TxnOp::Put(put) => put_cost(put),
        TxnOp::Txn(nested) => txn_cost(nested),
        TxnOp::Range(_) | TxnOp::DeleteRange(_) | TxnOp::Unknown => 0,
    };
    let branch_cost = |ops: &[TxnOp]| ops.iter().map(op_cost).sum::<usize>();
    branch_cost(&txn.success).max(branch_cost(&txn.failure))
}
