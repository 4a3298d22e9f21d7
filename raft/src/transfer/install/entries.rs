//! Requests one group's log entries from the base ahead of their replay, so that a long history does not take
//! a round trip for each response.
//!
//! Entries are requested by index, and their sizes are unknown. So each request names as many as would have
//! filled the last response to its target size. If a response ends early, the rest is requested again.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use engine::log::GroupId;

use super::inventory::EntryId;
use super::requests::{RESPONSE_BYTES, Requests, Sent};
use super::{Attempt, Piece, Want};
use crate::types::Error;

/// The entries of one group that a replay has yet to receive.
pub(super) struct EntryQueue {
    group: GroupId,
    /// Consecutive ranges of raft indexes, each with its request if that was sent.
    ranges: VecDeque<(Range<u64>, Option<Sent>)>,
    /// Number of entries to request at once; `None` until a response has shown their size.
    count: Option<u64>,
    in_flight_max: usize,
}

impl EntryQueue {
    pub(super) fn new(group: GroupId, indexes: Range<u64>, in_flight_max: usize) -> Self {
        EntryQueue { group, ranges: [(indexes, None)].into(), count: None, in_flight_max }
    }

    /// The term and body of the next entries, from `base` or else from another source. They come from a log
    /// that contains the entry `last`. Empty at the end.
    pub(super) async fn next(
        &mut self,
        requests: &Requests<'_>,
        base: u64,
        last: EntryId,
    ) -> Attempt<Vec<(u64, Bytes)>> {
        self.send(requests, base);
        let Some((range, Some(sent))) = self.ranges.pop_front() else { return Ok(Vec::new()) };
        let entries = match requests.receive(sent).await {
            Ok(Ok(Piece::Entries(entries))) => requests.sources.counted(entries),
            response => {
                let is_purged = matches!(response, Ok(Err(Error::Compacted)));
                requests.sources.applied_entries((self.group, last), range.clone(), is_purged).await?
            }
        };
        let (count, bytes) = (entries.len() as u64, entries.iter().map(|it| it.1.len() as u64).sum::<u64>());
        self.count =
            Some((count * RESPONSE_BYTES / bytes.max(1)).clamp(1, 2 * self.count.unwrap_or(count).max(1)));
        if range.start + count < range.end {
            self.ranges.push_front((range.start + count..range.end, None));
        }
        Ok(entries)
    }

    /// Sends the requests for the first ranges. Those that an early end has pushed back count too, so at most
    /// twice the limit wait in memory.
    fn send(&mut self, requests: &Requests<'_>, base: u64) {
        let mut sent = self.ranges.iter().filter(|(_, sent)| sent.is_some()).count();
        for at in 0..self.in_flight_max {
            let Some((range, request)) = self.ranges.get_mut(at) else { return };
            if request.is_some() || at > 0 && sent >= 2 * self.in_flight_max {
                continue;
            }
            let rest = self.count.map_or(range.end, |count| range.end.min(range.start + count))..range.end;
            range.end = rest.start;
            *request = Some(
                requests.send(base, Want::Entries { group: self.group, from: range.start, to: range.end }),
            );
            sent += 1;
            if !rest.is_empty() {
                self.ranges.insert(at + 1, (rest, None));
            }
        }
    }
}
