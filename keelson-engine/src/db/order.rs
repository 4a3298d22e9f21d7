//! Orders commits: under one lock, each transaction gets the next revision and is appended to the log.
//!
//! INVARIANT: both the log entries and the queue of commits in flight are in revision order, without gaps.

use std::collections::VecDeque;

use bytes::Bytes;

use super::effects::{self, Latest, Writes};
use super::recent::Recent;
use crate::error::Result;
use crate::log::{Entry, Log, Ticket};

/// See the module's text.
#[derive(Debug)]
pub(super) struct Order {
    /// Revision of the last transaction.
    pub(super) revision: i64,
    /// Ticket of the last record.
    pub(super) ticket: Ticket,
    pub(super) recent: Recent,
    /// The highest compaction revision that was appended.
    compacted: i64,
    /// What was appended and is not in the index yet, oldest first.
    in_flight: VecDeque<(Ticket, Step)>,
    /// Bytes of the entries in flight.
    pub(super) in_flight_bytes: usize,
}

/// What a record comes to once it is durable.
#[derive(Debug)]
pub(super) enum Step {
    /// A transaction.
    Entry(Entry),
    /// Revisions below this one are given up.
    Compact(i64),
}

impl Order {
    /// Goes on after `revision`, which the index has, as it has the compaction revision.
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

    /// Gives the transaction `body`, which stands for `writes`, the next revision and its place in the log. `latest` tells
    /// of each key before it.
    ///
    /// # Errors
    /// [`crate::Error::Full`] if it does not fit on the disk, and then nothing changes; what poisoned the log, if it is.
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

    /// Gives up revisions below `revision`, if that is new.
    ///
    /// # Errors
    /// What poisoned the log, if it is.
    pub(super) fn compact(&mut self, log: &Log, revision: i64) -> Result<()> {
        if revision > self.compacted {
            self.ticket = log.append([effects::compaction(revision)])?;
            self.compacted = revision;
            self.in_flight.push_back((self.ticket, Step::Compact(revision)));
        }
        Ok(())
    }

    /// Ends the log's segment: it gets no more records, and the next one begins with what was compacted last, once more.
    ///
    /// # Errors
    /// What poisoned the log, if it is.
    pub(super) fn end_segment(&mut self, log: &Log) -> Result<()> {
        log.end_segment();
        self.ticket = log.append([effects::compaction(self.compacted)])?;
        self.in_flight.push_back((self.ticket, Step::Compact(self.compacted)));
        Ok(())
    }

    /// Takes out what is durable: the index is to have it next.
    pub(super) fn take_durable(&mut self, durable: Ticket) -> Vec<Step> {
        let count = self.in_flight.partition_point(|(ticket, _)| *ticket <= durable);
        let steps: Vec<Step> = self.in_flight.drain(..count).map(|(_, step)| step).collect();
        let bytes = |step: &Step| if let Step::Entry(entry) = step { entry.body.len() } else { 0 };
        self.in_flight_bytes -= steps.iter().map(bytes).sum::<usize>();
        steps
    }
}
