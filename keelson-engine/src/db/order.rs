//! Orders commits: under one lock, each transaction gets the next revision and is appended to the log.
//!
//! INVARIANT: both the log entries and the queue of commits in flight are in revision order, without gaps.

use std::collections::VecDeque;

use bytes::Bytes;

use super::effects::{self, Latest, Writes};
use super::recent::Recent;
use crate::error::Result;
use crate::log::{Entry, Log, Ticket};

#[derive(Debug)]
pub(super) struct Order {
    /// Revision of the last transaction.
    pub(super) revision: i64,
    /// Ticket of the last record.
    pub(super) ticket: Ticket,
    pub(super) recent: Recent,
    /// The highest compaction revision that was appended.
    compacted: i64,
    /// Records that are appended but not yet applied to the index, oldest first.
    in_flight: VecDeque<(Ticket, Step)>,
    /// Bytes of the entries in flight.
    pub(super) in_flight_bytes: usize,
}

/// The change to apply once a record is durable.
#[derive(Debug)]
pub(super) enum Step {
    /// A transaction.
    Entry(Entry),
    /// A compaction of the revisions below this one.
    Compact(i64),
}

impl Order {
    /// Resumes after `revision`. The index has applied both that and `compacted`.
    pub(super) fn new(revision: i64, compacted: i64, recent_changes_max: usize) -> Self {
        Order {
            revision,
            ticket: Ticket::default(),
            recent: Recent::new(revision, recent_changes_max),
            compacted,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
        }
    }

    /// Assigns the next revision to the transaction `body`, the encoding of `writes`, and appends it to the log. `latest` is the previous
    /// state of each key.
    ///
    /// # Errors
    /// [`crate::Error::Full`] if it does not fit on the disk, in which case nothing changes; the error that poisoned the log, if any.
    pub(super) fn append(
        &mut self,
        log: &Log,
        body: Bytes,
        writes: &Writes,
        latest: &[Latest],
    ) -> Result<()> {
        log.admit(body.len(), writes.values().all(Option::is_none))?;
        let revision = self.revision + 1;
        let (ticket, entry) = log.append_entry(effects::record(revision, body))?;
        (self.ticket, self.revision) = (ticket, revision);
        self.in_flight_bytes += entry.body.len();
        self.in_flight.push_back((self.ticket, Step::Entry(entry)));
        for ((space, key, value), latest) in writes.iter().zip(latest) {
            if latest.is_changed_by(value) {
                self.recent.add(space, key, latest.after(revision, value.is_some()));
            }
        }
        Ok(())
    }

    /// Appends a compaction of the revisions below `revision`, unless they are already compacted.
    ///
    /// # Errors
    /// The error that poisoned the log, if any.
    pub(super) fn compact(&mut self, log: &Log, revision: i64) -> Result<()> {
        if revision > self.compacted {
            self.ticket = log.append([effects::compaction(revision)])?;
            self.compacted = revision;
            self.in_flight.push_back((self.ticket, Step::Compact(revision)));
        }
        Ok(())
    }

    /// Ends the current log segment, and starts the next one with a copy of the last compaction record.
    ///
    /// # Errors
    /// The error that poisoned the log, if any.
    pub(super) fn end_segment(&mut self, log: &Log) -> Result<()> {
        log.end_segment();
        self.ticket = log.append([effects::compaction(self.compacted)])?;
        self.in_flight.push_back((self.ticket, Step::Compact(self.compacted)));
        Ok(())
    }

    /// Removes and returns the durable steps, which the caller must apply to the index.
    pub(super) fn take_durable(&mut self, durable: Ticket) -> Vec<Step> {
        let count = self.in_flight.partition_point(|(ticket, _)| *ticket <= durable);
        let steps: Vec<Step> = self.in_flight.drain(..count).map(|(_, step)| step).collect();
        let bytes = |step: &Step| if let Step::Entry(entry) = step { entry.body.len() } else { 0 };
        self.in_flight_bytes -= steps.iter().map(bytes).sum::<usize>();
        steps
    }
}
