//! Copies the cluster's log into the location, one increment at a time.
//!
//! INVARIANTS
//! * `pending` has the frames from `stored` to `read`. Entries that change nothing, such as lease renewals, wait
//!   there for the next change or sign of life.
//! * A step stores at most one object, except the first, which begins with the sign of life.

use std::io::Write as _;
use std::time::Duration;

use raft::{Clocks, LogPosition};
use tokio::time::Instant;

use super::super::BackupError;
use super::super::catalogue::{Catalogue, Increment, LogWriter, add_frame};
use super::super::entry::{Backup, hash};
use super::super::meter::Meter;
use super::super::storage::Upload;
use super::metrics::Metrics;
use super::reader::{Confirmed, Reader};
use super::{FollowOptions, INTERVAL, Need};
use crate::client::ClientError;
use crate::util::clock;

/// How often the location gets a sign of life, and the member a report.
const SIGN_INTERVAL: Duration = Duration::from_secs(60);
/// The pause before another member is tried. Once all have failed, it is [`INTERVAL`].
const FAILOVER_PAUSE: Duration = Duration::from_millis(100);
/// Frames beyond this size are written before the increment is complete.
const PENDING_BYTES_MAX: usize = 8 << 20;
/// The number of increments from which a backup is worth taking although nothing has changed.
const IDLE_INCREMENTS_MAX: u32 = 120;
/// Increments are folded early once they have half the size of their backup, and this many bytes. The member begins
/// a new segment that often anyway.
const EARLY_BYTES_MIN: u64 = 64 << 20;

/// Why a step has failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Cluster(#[from] ClientError),
    #[error(transparent)]
    Location(#[from] BackupError),
    /// The log does not continue the location's.
    #[error("{0}")]
    Lost(&'static str),
}

const GONE: Failure =
    Failure::Lost("it no longer has the log from the end of the location on, or has another");

/// The position of the copy, in the chain of one backup.
struct Cursor {
    /// The newest backup, whose history and replica sets the cluster must have.
    base: Backup,
    chain: u64,
    /// The last home entry that the location has.
    stored: LogPosition,
    /// The last one that was read.
    read: LogPosition,
    pending: Vec<u8>,
    has_changes: bool,
}

impl Cursor {
    fn at_end_of(base: Backup) -> Option<Cursor> {
        let (chain, end) = base.log_end()?;
        Some(Cursor { base, chain, stored: end, read: end, pending: Vec::new(), has_changes: false })
    }

    fn restart_at(&mut self, stored: LogPosition) {
        (self.stored, self.read, self.pending, self.has_changes) = (stored, stored, Vec::new(), false);
    }

    /// Checks that `confirmed` can be the end of this cursor's log.
    fn check(&self, Confirmed { end, cluster_id, .. }: &Confirmed) -> Result<(), Failure> {
        if !self.base.is_continued_by(*cluster_id, end) {
            Err(Failure::Lost("its cluster has another history than the newest backup"))
        } else if !self.base.log.as_ref().is_some_and(|log| end.sets.keys().eq(&log.sets)) {
            Err(Failure::Lost("other replica sets have the keys than in the newest backup"))
        } else if end.position.index <= self.read.index && end.position != self.read {
            Err(Failure::Lost("its cluster was rolled back"))
        } else {
            Ok(())
        }
    }
}

/// What was stored since the last backup began.
#[derive(Debug, Clone, Copy, Default)]
struct Copied {
    increments: u32,
    bytes: u64,
    has_changes: bool,
}

/// The state of the copy.
pub(super) struct Copier<'a> {
    options: &'a FollowOptions<'a>,
    metrics: &'a Metrics,
    reader: Reader,
    writer: LogWriter,
    /// `None` until the location has a backup that a follower took.
    cursor: Option<Cursor>,
    /// Where the log ended when it was last copied in full.
    current: Option<Increment>,
    /// When this copier last stored an object; `None` until it has stored the sign of life.
    signed: Option<Instant>,
    reported: Option<Instant>,
    checked: Option<Instant>,
    /// The number of steps that have failed in a row, and the last reason that was told.
    failures: (usize, String),
    /// Whether one of those found that the log does not continue, or could not write to the location.
    is_lost: bool,
    cannot_write: bool,
    since_backup: Copied,
}

impl<'a> Copier<'a> {
    pub(super) fn new(catalogue: &Catalogue, options: &'a FollowOptions<'a>, metrics: &'a Metrics) -> Self {
        metrics.gaps.set(catalogue.gaps().len() as i64);
        Copier {
            options,
            metrics,
            reader: Reader::new(options.cluster, hash(&options.location.to_string_lossy()) as u64),
            writer: catalogue.log_writer(),
            cursor: catalogue.newest().ok().cloned().and_then(Cursor::at_end_of),
            current: catalogue.sign_of_life().and_then(|sign| sign.followed.as_deref().copied()),
            signed: None,
            reported: None,
            checked: None,
            failures: (0, String::new()),
            is_lost: false,
            cannot_write: false,
            since_backup: Copied::default(),
        }
    }

    pub(super) fn need(&self) -> Need {
        let Copied { increments, bytes, has_changes } = self.since_backup;
        match &self.cursor {
            // A backup that fails has the location opened again.
            Some(_) if self.is_lost || self.cannot_write => Need::Urgent,
            None => Need::Urgent,
            Some(cursor) if bytes >= EARLY_BYTES_MIN.max(cursor.base.bytes() / 2) => Need::Early,
            _ if has_changes || increments >= IDLE_INCREMENTS_MAX || self.failures.0 > 0 => Need::InTurn,
            _ => Need::None,
        }
    }

    pub(super) fn begin_backup(&mut self) {
        self.since_backup = Copied::default();
    }

    /// Notes a new `backup`. If the copy has to resume from that, returns when it should.
    pub(super) fn rebase(&mut self, backup: Backup) -> Option<Instant> {
        let new = Cursor::at_end_of(backup)?;
        self.cannot_write = false;
        match &mut self.cursor {
            // It may be behind the backup, and then copies the revisions that a compaction has taken from that.
            Some(cursor)
                if cursor.chain == new.chain && !self.is_lost && cursor.base.has_sets_of(&new.base) =>
            {
                cursor.base = new.base;
                None
            }
            cursor => {
                (*cursor, self.is_lost) = (Some(new), false);
                Some(Instant::now())
            }
        }
    }

    /// Checks that the newest backup's files and increments still exist: on each call for a directory, and once a
    /// minute for S3. Do not call it during a backup, which also removes files.
    pub(super) fn check_location(&mut self) -> Result<(), BackupError> {
        let is_due = self.signed.is_some() && (self.writer.is_local() || is_due(self.checked));
        let Some(cursor) = self.cursor.as_ref().filter(|_| is_due) else { return Ok(()) };
        self.checked = Some(Instant::now());
        self.writer.check_present(&cursor.base, cursor.stored.index)
    }

    /// Brings the location up to date. Returns the pause before the next step.
    pub(super) async fn step(&mut self) -> Duration {
        let (begun, copied) = (Instant::now(), self.copy().await);
        let needed =
            |cursor: &Cursor| if cursor.has_changes { cursor.stored.index } else { cursor.read.index };
        self.reader.release(self.cursor.as_ref().map_or(0, needed));
        let failure = match copied {
            Ok(()) => return INTERVAL.saturating_sub(begun.elapsed()),
            Err(failure) => failure,
        };
        self.metrics.errors.with_label_values(&["log"]).inc();
        self.is_lost |= matches!(failure, Failure::Lost(_));
        self.cannot_write = matches!(failure, Failure::Location(_));
        let endpoint = if self.cannot_write { String::new() } else { self.reader.fail() };
        let from = if endpoint.is_empty() { endpoint } else { format!(" from {endpoint}") };
        let reason = failure.to_string();
        if reason != self.failures.1 {
            (self.options.warn)(&format!("cannot copy the log{from}: {reason}"));
        }
        // The member that has the last report may be gone.
        (self.failures, self.reported) = ((self.failures.0 + 1, reason), None);
        let (failures, endpoints) = (self.failures.0, self.options.cluster.endpoints.len());
        if failures <= endpoints {
            return FAILOVER_PAUSE;
        }
        if failures == endpoints + 1 || is_due(self.signed) {
            // It says that the follower is alive, but not current. If it fails too, the last one grows old.
            _ = self.sign(clock::wall_time_ms());
        }
        INTERVAL
    }

    async fn copy(&mut self) -> Result<(), Failure> {
        if self.cursor.is_none() {
            return Ok(());
        }
        let made_ms = clock::wall_time_ms();
        let confirmed = self.reader.end().await?;
        let cursor = self.cursor.as_ref().expect("it was checked");
        cursor.check(&confirmed)?;
        let increment = Increment {
            chain: cursor.chain,
            after: cursor.stored.index,
            end: confirmed.end.position,
            revision: confirmed.end.revision,
            made_ms,
            member_ms: confirmed.member_ms,
            clocks: Clocks { wall_ms: confirmed.end.wall_ms, lease_ms: confirmed.end.lease_ms },
            is_encrypted: self.options.recipients.is_some(),
        };
        let (name, mut upload) = (increment.name(), None);
        let is_signing = is_due(self.signed) || self.failures.0 > 0;
        if self.signed.is_none() {
            self.sign(made_ms)?;
        }
        let copied = self.copy_to(&increment, &confirmed, is_signing, &mut upload).await;
        if copied.is_err() && (upload.take().is_some() || matches!(copied, Err(Failure::Location(_)))) {
            self.writer.discard(&name);
            let cursor = self.cursor.as_mut().expect("it was checked");
            cursor.restart_at(cursor.stored);
        }
        let has_stored = copied?;
        if self.cursor.as_ref().is_some_and(|cursor| cursor.stored == increment.end) {
            self.current = Some(increment);
        }
        if is_signing && !has_stored {
            self.sign(made_ms)?;
        }
        (self.failures, self.is_lost, self.cannot_write) = ((0, String::new()), false, false);
        self.reader.succeed();
        self.metrics.current_seconds.set((made_ms / 1000).cast_signed());
        self.metrics.revision.set(increment.revision);
        if is_due(self.reported) {
            self.reported = Some(Instant::now());
            self.reader.report_stored().await;
        }
        Ok(())
    }

    /// Reads the log up to the end of `increment`. Stores that if it has changes, or `is_signing` and it has any
    /// entry, and returns whether it did. A failure leaves a begun upload in `upload`.
    async fn copy_to(
        &mut self,
        increment: &Increment,
        Confirmed { end, .. }: &Confirmed,
        is_signing: bool,
        upload: &mut Option<Box<dyn Upload>>,
    ) -> Result<bool, Failure> {
        let (name, mut ignore) = (increment.name(), |_| ());
        let meter = Meter::new(std::iter::empty(), self.options.rate, &mut ignore);
        while let Some(after) = Some(self.cursor().read).filter(|read| read.index < end.position.index) {
            let page = self.reader.page(after, end).await?.ok_or(GONE)?;
            for set in end.sets.keys().filter(|set| **set != end.own_set) {
                let mut at = after;
                while at.index < page.end.index {
                    let entries;
                    (entries, at) =
                        self.reader.page_of_set(*set, (at, page.end.index), end).await?.ok_or(GONE)?;
                    self.add(&name, (after.index, &entries), upload)?;
                    meter.add(entries.len() as u64).await;
                }
            }
            self.add(&name, (page.end.index, &page.entries), upload)?;
            let cursor = self.cursor();
            (cursor.read, cursor.has_changes) = (page.end, cursor.has_changes || page.has_changes);
            meter.add(page.entries.len() as u64).await;
        }
        let Cursor { read, stored, has_changes, .. } = *self.cursor();
        if read != increment.end {
            return Err(GONE);
        }
        if read == stored || !has_changes && !is_signing && upload.is_none() {
            return Ok(false);
        }
        self.write_pending(&name, upload)?;
        self.writer.finish(&name, upload.take().expect("it was just written"))?;
        self.cursor().restart_at(read);
        self.signed = Some(Instant::now());
        self.since_backup.increments += 1;
        self.since_backup.has_changes |= has_changes;
        Ok(true)
    }

    /// Adds a page, with which the log is complete up to the home entry `reached`, to the increment `name`.
    fn add(
        &mut self,
        name: &str,
        (reached, page): (u64, &[u8]),
        upload: &mut Option<Box<dyn Upload>>,
    ) -> Result<(), BackupError> {
        let mut encrypted = Vec::new();
        if page.is_empty() {
            return Ok(());
        } else if let Some(recipients) = &self.options.recipients {
            let written = recipients.encryptor()?.wrap_output(&mut encrypted).and_then(|mut stream| {
                stream.write_all(page)?;
                stream.finish().map(drop)
            });
            written.map_err(|error| self.writer.failed(name, &error))?;
        }
        let pending = &mut self.cursor().pending;
        add_frame(pending, reached, if encrypted.is_empty() { page } else { &encrypted });
        if pending.len() >= PENDING_BYTES_MAX { self.write_pending(name, upload) } else { Ok(()) }
    }

    fn write_pending(&mut self, name: &str, upload: &mut Option<Box<dyn Upload>>) -> Result<(), BackupError> {
        let upload = match upload {
            Some(upload) => upload,
            None => upload.insert(self.writer.create(name)?),
        };
        let pending = std::mem::take(&mut self.cursor().pending);
        self.since_backup.bytes += pending.len() as u64;
        upload.write(&pending).map_err(|error| self.writer.failed(name, &error))
    }

    fn sign(&mut self, made_ms: u64) -> Result<(), BackupError> {
        self.writer.store_sign(&Backup::sign_of_life(made_ms, self.current))?;
        self.signed = Some(Instant::now());
        Ok(())
    }

    fn cursor(&mut self) -> &mut Cursor {
        self.cursor.as_mut().expect("the log is copied only after a backup")
    }
}

/// Whether something that is done once a minute, and was `last` done then, is due.
fn is_due(last: Option<Instant>) -> bool {
    last.is_none_or(|last| last.elapsed() >= SIGN_INTERVAL)
}
