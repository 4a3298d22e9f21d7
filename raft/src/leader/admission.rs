//! Decides whether a leader accepts a request, in any group. It checks, in order: the CORRUPT alarm, the
//! NOSPACE alarm, the free disk, the quota, and the engine's back-pressure. A request that adds no data is
//! subject to the CORRUPT check alone, so deletions and compactions always work.
//!
//! THE RESERVE. Requests of the admission class `system` may use some space beyond the quota, even during the
//! resulting NOSPACE alarm, so that a control plane stays up while an operator cleans up. There is no reserve
//! on a full disk, this member's or a peer's: its last free blocks are needed for deletions. Nor is there one
//! under an alarm that an operator raised.

use std::sync::Arc;
use std::time::Duration;

use engine::Engine;
use sorted::VecSet;

use crate::local::StoreConfig;
use crate::replica::{AppliedState, Availability, Participation, size_for_quota};
use crate::types::policy::Policy;
use crate::types::request::{Alarm, AlarmKind, Put, Txn, TxnOp};
use crate::types::{Command, Error, Result, Write};

/// Bytes that etcd's quota charges for a put, in addition to its key and value.
const PUT_OVERHEAD: usize = 256;
/// Bytes that etcd's quota charges for a lease.
const LEASE_COST: usize = 64;

/// The minimum size of the reserve for class `system` under NOSPACE, in bytes. That class may also write this
/// much while a flush is overdue.
const RESERVE_BYTES_MIN: u64 = 16 * 1024 * 1024;

/// Checks requests against alarms, disk space, the quota and back-pressure. Each evaluator has its own.
pub(crate) struct Admission {
    engine: Arc<Engine>,
    availability: Arc<Availability>,
    applied: Arc<AppliedState>,
    /// The backend quota; 0 for none.
    quota_bytes: u64,
    /// Whether class `system` may use the reserve under NOSPACE; `false` if the alarm is to behave as in
    /// etcd.
    has_reserve: bool,
    election: Duration,
    /// Bytes that were admitted since the flush became overdue.
    overdue_bytes: u64,
}

/// How full the engine is. Sampled once for all requests of a turn.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fill {
    /// Bytes that count against the quota.
    db_size: u64,
    is_flush_overdue: bool,
}

/// The resources that a request needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Demand {
    /// Bytes that the request is expected to add to the log.
    pub(super) bytes: usize,
    /// Whether the request reads or changes keys, which the CORRUPT alarm forbids.
    touches_data: bool,
}

/// The decision on a request.
#[derive(Debug)]
pub(super) struct Decision {
    pub(super) result: Result<()>,
    /// This member has run out of space and no alarm is on yet: the caller must raise it.
    pub(super) shortage: Option<Shortage>,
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
            Command::Across(_)
            | Command::Compact(_)
            | Command::LeaseRevoke(_)
            | Command::Lock(_)
            | Command::LockWithLease(..) => Demand { bytes: 0, touches_data: true },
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
            | Command::GroupAdd
            | Command::Dictionary(_)
            | Command::SetRangePolicy(_)
            | Command::RangeStep(_)
            | Command::GroupRetire(_)
            | Command::GroupDrain { .. }
            | Command::Set(_)
            | Command::Receive(..)
            | Command::SetPolicy(_) => Demand { bytes: 0, touches_data: false },
        }
    }

    /// The resources needed to store `bytes` of rows that move here from another set.
    pub(super) fn of_rows(bytes: usize) -> Demand {
        Demand { bytes, touches_data: false }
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
    pub(crate) fn new(
        engine: Arc<Engine>,
        applied: Arc<AppliedState>,
        availability: Arc<Availability>,
        config: &StoreConfig,
    ) -> Self {
        Admission {
            engine,
            availability,
            applied,
            quota_bytes: u64::try_from(config.quota_bytes).unwrap_or(0),
            has_reserve: config.clears_alarms,
            election: Duration::from_millis(config.election_ms),
            overdue_bytes: 0,
        }
    }

    pub(super) fn fill(&self) -> Fill {
        Fill { db_size: size_for_quota(&self.engine), is_flush_overdue: self.engine.is_flush_overdue() }
    }

    /// Decides whether to admit a request, given the alarms, disk space, quota and back-pressure. A rejection
    /// gives the first reason that applies. `decides_alone` says whether this leader is its group's only
    /// voter.
    pub(super) fn check(
        &mut self,
        demand: Demand,
        is_first_class: impl Fn(&Policy) -> bool,
        alarms: &VecSet<Alarm>,
        fill: Fill,
        decides_alone: bool,
    ) -> Decision {
        let decided = |result| Decision { result, shortage: None };
        let is_on = |kind| alarms.iter().any(|alarm| alarm.kind == kind);
        if demand.touches_data && is_on(AlarmKind::Corrupt) {
            return decided(Err(Error::CorruptAlarm));
        }
        if demand.bytes == 0 {
            return decided(Ok(()));
        }
        let (db_size, quota) = (fill.db_size, self.quota_bytes);
        let (is_alarm_on, size_after) = (is_on(AlarmKind::NoSpace), db_size + demand.bytes as u64);
        let is_disk_full = self.engine.is_short_of_space();
        if !is_alarm_on
            && is_disk_full
            && !decides_alone
            && self.availability.participation() != Participation::Required
        {
            // A member with free space may take over (see `cluster::disk_guard`); the request is retried
            // until that is decided.
            return decided(Err(Error::NoLeader));
        }
        let is_full = is_alarm_on || is_disk_full || quota > 0 && size_after >= quota;
        let result = if is_full && (is_disk_full || !self.fits_reserve(size_after, &is_first_class)) {
            Err(Error::NoSpace)
        } else {
            self.check_back_pressure(demand, fill, &is_first_class)
        };
        Decision {
            result,
            shortage: (is_full && !is_alarm_on).then_some(Shortage { is_disk_full, db_size, quota }),
        }
    }

    fn fits_reserve(&self, size_after: u64, is_first_class: &impl Fn(&Policy) -> bool) -> bool {
        let policy = Arc::clone(&self.applied.policy());
        let reserve = (self.quota_bytes / 100 * u64::from(policy.reserve_percent)).max(RESERVE_BYTES_MIN);
        self.has_reserve
            && policy.reserve_percent > 0
            && self.quota_bytes > 0
            && size_after < self.quota_bytes.saturating_add(reserve)
            && is_first_class(&policy)
            && !self.applied.has_manual_nospace_alarm()
            && !self.availability.was_peer_disk_full(2 * self.election)
    }

    fn check_back_pressure(
        &mut self,
        demand: Demand,
        fill: Fill,
        is_first_class: &impl Fn(&Policy) -> bool,
    ) -> Result<()> {
        if !fill.is_flush_overdue {
            self.overdue_bytes = 0;
        } else if self.overdue_bytes < RESERVE_BYTES_MIN && is_first_class(&self.applied.policy()) {
            self.overdue_bytes += demand.bytes as u64;
        } else {
            return Err(Error::TooManyRequests);
        }
        Ok(())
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

/// The quota cost of a transaction: as in etcd, that of the larger branch.
fn txn_cost(txn: &Txn) -> usize {
    let op_cost = |op: &TxnOp| match op {
        TxnOp::Put(put) => put_cost(put),
        TxnOp::Txn(nested) => txn_cost(nested),
        TxnOp::Range(_) | TxnOp::DeleteRange(_) | TxnOp::Unknown => 0,
    };
    let branch_cost = |ops: &[TxnOp]| ops.iter().map(op_cost).sum::<usize>();
    branch_cost(&txn.success).max(branch_cost(&txn.failure))
}
