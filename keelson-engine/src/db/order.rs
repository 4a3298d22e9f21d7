//! Orders commits: under one lock, each transaction gets the next revision and is appended to the log.
//!
//! INVARIANT: both the log entries and the queue of commits in flight are in revision order, without gaps.

use std::collections::VecDeque;

use bytes::Bytes;

use super::effects::{self, Latest, Writes};
use super::recent::Recent;
use crate::batch::Deletions;
use crate::error::Result;
use crate::log::{Entry, Log, Ticket};
use crate::types::Space;

#[derive(Debug)]
pub(super) struct Order {
    /// Revision of the last transaction.
    pub(super) revision: i64,
    /// The log ticket (append position) of the last appended record.
    pub(super) ticket: Ticket,
    pub(super) recent: Recent,
    /// The highest compaction revision that was appended.
    compacted: i64,
    /// Transactions that are appended but not yet applied to the index, oldest first.
    in_flight: VecDeque<(Ticket, Entry)>,
    /// The revisions of the compactions that are appended but not yet applied, oldest first.
    compactions: VecDeque<(Ticket, i64)>,
}

impl Order {
    /// Resumes after `revision`. The index must have applied `revision` and the compaction at `compacted`.
    pub(super) fn new(revision: i64, compacted: i64, recent_changes_max: usize) -> Self {
        Order {
            revision,
            ticket: Ticket::default(),
            recent: Recent::new(revision, recent_changes_max),
            compacted,
            in_flight: VecDeque::new(),
            compactions: VecDeque::new(),
        }
    }

    /// Assigns the next revision to the transaction `body`, the encoding of `writes`, and appends it to the
    /// log. `latest` is the previous state of each key.
    ///
    /// # Errors
    /// [`crate::Error::Full`] if it does not fit on the disk, in which case nothing changes; the error that
    /// poisoned the log, if any.
    pub(super) fn append(
        &mut self,
        log: &Log,
        body: Bytes,
        writes: &Writes,
        latest: &[Latest],
    ) -> Result<()> {
        let revision = self.append_body(log, body, writes.values().all(Option::is_none))?;
        for ((space, key, value), latest) in writes.iter().zip(latest) {
            if latest.is_changed_by(value) {
                self.recent.add(space, key, latest.after(revision, value.is_some()));
            }
        }
        Ok(())
    }

    /// As [`Order::append`], for a range deletion.
    pub(super) fn append_deletions(&mut self, log: &Log, space: Space, deletions: &Deletions) -> Result<()> {
        let revision = self.append_body(log, deletions.batch().clone(), true)?;
        self.recent.add_deletions(space, deletions, revision);
        Ok(())
    }

    fn append_body(&mut self, log: &Log, body: Bytes, frees_space: bool) -> Result<i64> {
        log.admit(body.len(), frees_space)?;
        let revision = self.revision + 1;
        let (ticket, entry) = log.append_entry(effects::record(revision, body))?;
        (self.ticket, self.revision) = (ticket, revision);
        self.in_flight.push_back((self.ticket, entry));
        Ok(revision)
    }

    /// Appends a compaction of the revisions below `revision`, unless they are already compacted.
    ///
    /// # Errors
    /// The error that poisoned the log, if any.
    pub(super) fn compact(&mut self, log: &Log, revision: i64) -> Result<()> {
        if revision > self.compacted {
            self.ticket = log.append([effects::compaction(revision)])?;
            self.compacted = revision;
            self.compactions.push_back((self.ticket, revision));
        }
        Ok(())
    }

    /// Whether a compaction is appended but not yet applied.
    pub(super) fn is_compacting(&self) -> bool {
        !self.compactions.is_empty()
    }

    /// Ends the current log segment, and starts the next one with a copy of the last compaction record.
    ///
    /// # Errors
    /// The error that poisoned the log, if any.
    pub(super) fn end_segment(&mut self, log: &Log) -> Result<()> {
        log.end_segment();
        self.ticket = log.append([effects::compaction(self.compacted)])?;
        Ok(())
    }

    /// Moves the in-flight transactions up to ticket `upto` into `entries`. The caller must apply them to the
    /// index.
    pub(super) fn take_entries(&mut self, upto: Ticket, entries: &mut Vec<Entry>) {
        while let Some((_, entry)) = self.in_flight.pop_front_if(|(ticket, _)| *ticket <= upto) {
            entries.push(entry);
        }
    }

    /// Removes the pending compactions up to ticket `durable`, and returns the last one's revision. The
    /// caller must apply that compaction.
    pub(super) fn take_compaction(&mut self, durable: Ticket) -> Option<i64> {
        let count = self.compactions.partition_point(|(ticket, _)| *ticket <= durable);
        self.compactions.drain(..count).next_back().map(|(_, revision)| revision)
    }
}
