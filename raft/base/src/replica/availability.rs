//! Tracks the conditions that prevent a running member from serving clients.
//!
//! AN UNCONFIRMED TAIL. After a restart the log may end with entries that are not known to be committed. The
//! member may have served them before, and they may revoke access. Until a leader has committed or replaced
//! them, it serves nothing (see `consensus::replay`).
//!
//! A PENDING BUMP. Until the first leader of a restored cluster has raised the revision, clients may have seen
//! higher ones. The member serves nothing.
//!
//! A FULL DISK. While a majority has free space, a member without any stops replicating, and so cannot serve
//! requests that need the newest state (see `disk_guard`).
//!
//! A WRITE THAT WOULD NOT BE DURABLE. The member rejects writes while its cluster has too few voters yet, or a
//! restart would not find its files (see `store::durability`).

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::sync_times::SyncTimer;
use crate::types::{Error, FormatVersion, Result};

/// Whether a member replicates its groups, depending on whether its disk is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Participation {
    /// Full participation. Its disk has space, or it is still querying the peers about theirs.
    Normal,
    /// The member's disk is full, and there is no majority without it: it replicates from its reserve, under
    /// the NOSPACE alarm.
    Required,
    /// The member's disk is full: it hands over leadership, and finishes the requests that it has accepted.
    Leaving,
    /// The member's disk is full, and it has stopped replicating: raft sees it as down.
    Suspended,
}

impl Participation {
    /// Whether the cluster continues without the member.
    pub fn is_withdrawn(self) -> bool {
        matches!(self, Participation::Leaving | Participation::Suspended)
    }
}

/// The conditions that prevent this member from serving.
#[derive(Debug, Default)]
pub struct Availability {
    /// Term and raft index of the last entry that was in the log at startup but was not known to be
    /// committed.
    tail: OnceLock<(u64, u64)>,
    /// A raft index that the member is known to have applied before its restart.
    pub applied_before: AtomicU64,
    is_unconfirmed: AtomicBool,
    awaits_bump: AtomicBool,
    is_forming: AtomicBool,
    /// The lowest cluster version that the member runs at.
    min_version: FormatVersion,
    is_version_too_low: AtomicBool,
    lacks_files: AtomicBool,
    /// Whether the member lags the majority, as determined by `cluster::lag`.
    pub is_left_behind: AtomicBool,
    /// The member's [`Participation`], as its discriminant.
    participation: AtomicU8,
    pub syncs: Mutex<SyncTimer>,
    /// When a peer last asked for this member's disk state. A peer asks only while its own disk is full.
    peer_disk_full_at: Mutex<Option<Instant>>,
    /// Signalled when the disk becomes full, or has space again.
    pub space_changed: Notify,
    changes: watch::Sender<()>,
}

impl Availability {
    /// The availability of a member that has not replayed its log yet.
    pub fn new(awaits_bump: bool, min_version: FormatVersion) -> Availability {
        Availability { awaits_bump: awaits_bump.into(), min_version, ..Availability::default() }
    }

    /// Notes that a compaction is visible. The first one of a restored cluster is its bump.
    pub fn note_compacted(&self) {
        if self.awaits_bump.swap(false, Ordering::AcqRel) {
            self.changes.send_replace(());
        }
    }

    /// Whether the applied state may be served at all.
    ///
    /// # Errors
    /// [`Error::Unconfirmed`].
    pub fn check_recovered(&self) -> Result<()> {
        let waits = self.is_unconfirmed.load(Ordering::Acquire) || self.awaits_bump.load(Ordering::Acquire);
        if waits { Err(Error::Unconfirmed) } else { Ok(()) }
    }

    /// Notes the cluster version of a state that has members. A new cluster has neither before its first leader.
    pub fn note_version(&self, version: FormatVersion) {
        let is_too_low = version < self.min_version;
        if self.is_version_too_low.swap(is_too_low, Ordering::AcqRel) != is_too_low {
            self.changes.send_replace(());
        }
    }

    /// Checks that the member does not wait for a raise of the cluster version.
    ///
    /// # Errors
    /// [`Error::VersionTooLow`].
    pub fn check_version(&self) -> Result<()> {
        if self.is_version_too_low.load(Ordering::Acquire) { Err(Error::VersionTooLow) } else { Ok(()) }
    }

    /// Checks that the member has not withdrawn from replication.
    ///
    /// # Errors
    /// [`Error::DiskFull`].
    pub fn check_replicating(&self) -> Result<()> {
        if self.participation().is_withdrawn() { Err(Error::DiskFull) } else { Ok(()) }
    }

    /// Checks that a write through this member would be as durable as its client expects.
    ///
    /// # Errors
    /// [`Error::FilesMissing`], [`Error::Forming`].
    pub fn check_durable(&self) -> Result<()> {
        if self.lacks_files.load(Ordering::Acquire) {
            return Err(Error::FilesMissing);
        }
        if self.is_forming.load(Ordering::Acquire) { Err(Error::Forming) } else { Ok(()) }
    }

    pub fn set_forming(&self, is_forming: bool) {
        self.is_forming.store(is_forming, Ordering::Release);
        self.changes.send_replace(());
    }

    /// Returns the previous value.
    pub fn set_lacks_files(&self, lacks_files: bool) -> bool {
        let before = self.lacks_files.swap(lacks_files, Ordering::AcqRel);
        if before != lacks_files {
            self.changes.send_replace(());
        }
        before
    }

    /// Waits until `holds` returns true.
    pub async fn until(&self, holds: impl Fn(&Availability) -> bool) {
        // The sender lives as long as this.
        let _ = self.changes.subscribe().wait_for(|()| holds(self)).await;
    }

    /// Refuses to serve until the home group's log up to `tail` is applied or superseded by a later term.
    /// Called at most once, before raft starts.
    pub fn await_confirmation(&self, tail: (u64, u64)) {
        self.tail.set(tail).expect("the log is replayed once");
        self.is_unconfirmed.store(true, Ordering::Release);
    }

    /// Notes that the home group's log is applied and visible up to this term and raft index.
    pub fn note_applied(&self, (term, index): (u64, u64)) {
        if !self.is_unconfirmed.load(Ordering::Acquire) {
            return;
        }
        // Terms never decrease along the committed log: behind an entry of a later term, the rest of the tail
        // is void.
        if self.tail.get().is_some_and(|tail| index >= tail.1 || term > tail.0) {
            self.is_unconfirmed.store(false, Ordering::Release);
            self.changes.send_replace(());
            tracing::info!(term, index, "leader confirmed the end of the log");
        }
    }

    /// Ends the wait for confirmation, because the entry after raft index `applied` is a committed cut of
    /// entries that this member lacks. The member cannot have served a later state, so it may serve this one.
    /// Does nothing if it had applied more before its restart.
    pub fn note_blocked(&self, applied: u64) {
        if applied >= self.applied_before.load(Ordering::Acquire)
            && self.is_unconfirmed.swap(false, Ordering::AcqRel)
        {
            self.changes.send_replace(());
            tracing::info!(applied, "the end of the log was never applied here; serving the state before it");
        }
    }

    pub fn participation(&self) -> Participation {
        use Participation::{Leaving, Normal, Required, Suspended};
        [Normal, Required, Leaving, Suspended][usize::from(self.participation.load(Ordering::Acquire))]
    }

    pub fn set_participation(&self, participation: Participation) {
        if self.participation.swap(participation as u8, Ordering::AcqRel) != participation as u8 {
            self.changes.send_replace(());
        }
    }

    pub fn note_peer_disk_full(&self) {
        *self.peer_disk_full_at.lock() = Some(Instant::now());
    }

    /// Whether a peer has had a full disk within the last `time`.
    pub fn was_peer_disk_full(&self, time: Duration) -> bool {
        self.peer_disk_full_at.lock().is_some_and(|at| at.elapsed() <= time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tail_is_settled_by_its_index_or_a_later_term() {
        for (applied, is_settled, why) in [
            ((3, 9), false, "an entry of the tail is missing"),
            ((3, 10), true, "the tail was committed"),
            ((4, 8), true, "another leader replaced it"),
            ((2, 9), false, "an older entry in its place decides nothing about the next"),
            ((2, 10), true, "older entries replaced all of it"),
        ] {
            let availability = Availability::default();
            availability.await_confirmation((3, 10));
            availability.note_applied(applied);
            assert_eq!(availability.check_recovered().is_ok(), is_settled, "{why}");
        }
    }
}
