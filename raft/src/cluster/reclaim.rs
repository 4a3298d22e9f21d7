//! Flushes this member's memtable or defragments its storage, on request.
//!
//! A defragmentation frees unused space and erases compacted values. If some of those values cannot be erased
//! yet, it logs each reason and still succeeds, as etcd's clients expect.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::batch::Decoder;
use engine::{Engine, Holder};
use tokio::time::Instant;

use super::router::Router;
use crate::consensus::Group;
use crate::replica::{AppliedState, Flushes, Leadership, ValueCompression};
use crate::types::{Command, HOME, Result};

/// How long to wait for a flush before it is requested again.
const FLUSH_WAIT: Duration = Duration::from_millis(200);
/// How long defragmentation waits for all members to replicate the flushed log, and for open reads to end.
const FLOOR_WAIT: Duration = Duration::from_secs(2);
/// Number of idle maintenance steps after which all reclaimable space has been freed.
const IDLE_STEPS: u64 = 4;
/// With fewer sealed segments than this, a backup always seals the newest segment, however short.
const SHORT_SEGMENTS_MAX: usize = 32;
/// With `SHORT_SEGMENTS_MAX` or more sealed segments, a backup seals the newest segment only if it has this
/// many bytes per sealed segment.
const BYTES_PER_SEGMENT: u64 = 1024;

/// Flushes or defragments this member's storage.
pub(crate) struct Reclaimer<'a> {
    pub(crate) engine: &'a Engine,
    pub(crate) applied: &'a AppliedState,
    pub(crate) leadership: &'a Leadership,
    pub(crate) flushes: &'a Flushes,
    pub(crate) compression: &'a ValueCompression,
    pub(crate) home: &'a Group,
    pub(crate) router: &'a Router,
    /// The shard of the calling task.
    pub(crate) shard: usize,
}

impl Reclaimer<'_> {
    /// Frees all unused space and erases compacted values, and returns when both are done. `erased` tracks
    /// the compaction revision of the last complete erasure.
    ///
    /// # Errors
    /// As [`Reclaimer::flush`].
    pub(crate) async fn defragment(&self, erased: &mut i64, other_reasons: &[&str]) -> Result<()> {
        // A follower may not have applied the compaction yet.
        self.append(Command::Mark).await;
        let compacted = self.engine.compacted();
        if compacted == 0 {
            return self.free_space(|| Some(BTreeSet::new())).await.map(drop);
        }
        self.compression.discard_samples();
        let mut holders = match self.engine.erase() {
            Ok(erasure) => self.free_space(|| erasure.holders()).await?,
            Err(engine::Error::Full(_)) => self.free_space(|| Some([Holder::DiskSpace].into())).await?,
            Err(error) => return Err(error.into()),
        };
        if holders.is_empty() || *erased == compacted {
            holders.clear();
            *erased = compacted;
        }
        self.report(compacted, &holders, other_reasons);
        Ok(())
    }

    /// Flushes, and waits until maintenance is idle and `holders` returns a result. Returns that result: the
    /// reasons, if any, why compacted values are still on disk.
    async fn free_space(&self, holders: impl Fn() -> Option<BTreeSet<Holder>>) -> Result<BTreeSet<Holder>> {
        let _saving = self.engine.save_space();
        let mut idle_steps = self.flushes.idle_steps.subscribe();
        let flushed = self.flush().await?;
        let deadline = Instant::now() + FLOOR_WAIT;
        if !self.leadership.leads_alone() {
            // The log is purged once all members are known to have it; one that is down is not waited for.
            let mut floor = self.applied.subscribe_log_floor();
            let _ = tokio::time::timeout_at(deadline, floor.wait_for(|floor| *floor >= flushed)).await;
        }
        let is_final = |holders: &BTreeSet<Holder>| {
            Instant::now() >= deadline || holders.is_disjoint(&[Holder::Replica, Holder::Reader].into())
        };
        loop {
            let start = *idle_steps.borrow_and_update();
            let _ = idle_steps.wait_for(|steps| *steps >= start + IDLE_STEPS).await;
            if let Some(holders) = holders().filter(is_final) {
                return Ok(holders);
            }
        }
    }

    fn report(&self, compacted: i64, holders: &BTreeSet<Holder>, other_reasons: &[&str]) {
        const REMAINS: &str = "compacted values may remain after defragmentation";
        for reason in other_reasons {
            tracing::warn!(compacted, reason, "{REMAINS}");
        }
        for holder in holders {
            let reason = match holder {
                Holder::NewestSegment => {
                    "there is no leader, so the newest log segment stays; restore the quorum"
                }
                Holder::History => {
                    "the watch history shares log segments with them; compact again later, at the newest revision"
                }
                Holder::Replica => {
                    "an absent or lagging member needs the log; retry once all members are healthy"
                }
                Holder::Reader => "a snapshot, scrub or other long read uses their files; wait for its end",
                Holder::Corruption => "a corrupt file cannot be rewritten; see `keelson check`",
                Holder::DiskSpace => "the disk has no room to rewrite files; free space on it",
                Holder::Dictionary => {
                    "a compression dictionary of an earlier release is in use; upgrade all members"
                }
                _ => "a file is in use",
            };
            let is_in_log = matches!(holder, Holder::History | Holder::Replica);
            let written_since = is_in_log.then(|| self.log_start()).flatten();
            tracing::warn!(compacted, reason, written_since, "{REMAINS}");
        }
        let standbys = self.applied.standbys();
        let leaves_standbys = !standbys.is_empty() && !standbys.contains(&self.home.member());
        if leaves_standbys {
            let reason = "a standby has its own files, and `defrag --cluster` skips it; defragment it at its own client URL";
            tracing::warn!(compacted, reason, standbys = %format_args!("{standbys:x?}"), "{REMAINS}");
        }
        if holders.is_empty() && other_reasons.is_empty() && !leaves_standbys {
            tracing::info!(compacted, "defragmentation erased all compacted values");
        }
    }

    /// When the first batch in the oldest segment was proposed.
    fn log_start(&self) -> Option<String> {
        let log = self.engine.log();
        let (_, first, last) = *log.sealed().first()?.groups.iter().find(|(group, ..)| *group == HOME)?;
        let entries = log.entries(HOME, first, last + 1, 64 << 10).ok()?;
        let ms = entries.into_iter().find_map(|entry| Decoder::new(entry.body).ok())?.header().wall_time_ms;
        // An import writes no time, and the format ends with the year 9999.
        let time = (1..1 << 47).contains(&ms).then(|| std::time::UNIX_EPOCH + Duration::from_millis(ms))?;
        Some(humantime::format_rfc3339_seconds(time).to_string())
    }

    /// Whether a backup should seal the newest segment. Each backup lists all sealed segments, and copies the
    /// unsealed segment again. This rule balances the two costs, so that without compaction both grow only
    /// with the square root of the log's length.
    pub(crate) fn is_segment_worth_ending(&self) -> bool {
        let log = self.engine.log();
        let sealed = log.sealed();
        let newest_bytes = log.live_bytes().saturating_sub(sealed.iter().map(|segment| segment.bytes).sum());
        sealed.len() < SHORT_SEGMENTS_MAX || newest_bytes >= sealed.len() as u64 * BYTES_PER_SEGMENT
    }

    /// Appends an entry and waits until it is applied here, if there is a leader.
    pub(crate) async fn append(&self, command: Command) {
        if self.home.status().leader != 0
            && let Err(error) = self.router.submit(command, self.shard).await
        {
            tracing::debug!(%error, "failed to append a log entry before a flush");
        }
    }

    /// Flushes all applied entries to the tables, and returns the raft index of the last flushed entry. This
    /// needs no quorum. If there is a leader, it also seals the log's newest segment.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if the store has stopped.
    pub(crate) async fn flush(&self) -> Result<u64> {
        self.engine.end_early();
        // The next segment starts with an entry.
        self.append(Command::Mark).await;
        self.flush_applied().await
    }

    /// Flushes all applied entries without proposing the entry that ends the segment, for a member that could
    /// not apply that entry. Returns the raft index of the last flushed entry.
    pub(crate) async fn flush_applied(&self) -> Result<u64> {
        let mut flushed = self.flushes.flushed.subscribe();
        let applied = self.applied.index();
        while *flushed.borrow_and_update() < applied {
            // This has no effect until a flush in progress has ended.
            let mut frozen = std::pin::pin!(self.home.freeze());
            loop {
                match tokio::time::timeout(FLUSH_WAIT, &mut frozen).await {
                    Ok(frozen) => break frozen?,
                    Err(_) if *flushed.borrow() >= applied => return Ok(applied),
                    Err(_) => self.flushes.wanted.notify_waiters(),
                }
            }
            let _ = tokio::time::timeout(FLUSH_WAIT, flushed.changed()).await;
        }
        Ok(applied)
    }
}
