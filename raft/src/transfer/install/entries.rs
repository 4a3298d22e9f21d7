//! Requests one group's log entries from the source ahead of their replay, so that a long history does not take
//! a round trip for each response.
//!
//! Entries are requested by index, and their sizes are unknown. So each request names as many as would have
//! filled the last response to its target size. If a response ends early, the rest is requested again.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use engine::log::GroupId;

use super::inventory::{EntryId, terms_before};
use super::requests::{RESPONSE_BYTES, Requests, Sent};
use super::sources::missing_entry;
use super::{Attempt, Failure, Piece, Want};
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

    /// The term and body of the next entries, from the source or else from another member. They come from the
    /// log of `base`, or from another that contains the entry `last`. Empty at the end.
    pub(super) async fn next(
        &mut self,
        requests: &Requests<'_>,
        base: u64,
        last: EntryId,
    ) -> Attempt<Vec<(u64, Bytes)>> {
        let (range, response) = loop {
            self.send(requests, base, last);
            let Some((range, Some(sent))) = self.ranges.pop_front() else { return Ok(Vec::new()) };
            match requests.receive(sent).await {
                Err(Failure::Moved) => self.ranges.push_front((range, None)),
                response => break (range, response),
            }
            self.ranges.iter_mut().for_each(|(_, sent)| _ = sent.take_if(|sent| requests.is_lost(sent)));
        };
        let entries = match response {
            Ok(Ok(Piece::Entries(entries))) => requests.sources.counted(entries),
            response => {
                let found = match term_of(requests, (self.group, last), &range) {
                    Some((term, range)) => requests.sources.entries(self.group, term, range).await,
                    None => Err(missing_entry(self.group, range.start)),
                };
                // The base has compacted since, and its next state does not need these entries.
                let is_purged = matches!(response, Ok(Err(Error::Compacted)));
                found.map_err(|missing| if is_purged { Failure::There(Error::Compacted) } else { missing })?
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
    fn send(&mut self, requests: &Requests<'_>, base: u64, last: EntryId) {
        let mut sent = self.ranges.iter().filter(|(_, sent)| sent.is_some()).count();
        for at in 0..self.in_flight_max {
            let Some((range, request)) = self.ranges.get_mut(at) else { return };
            if request.is_some() || at > 0 && sent >= 2 * self.in_flight_max {
                continue;
            }
            let rest = self.count.map_or(range.end, |count| range.end.min(range.start + count))..range.end;
            range.end = rest.start;
            let (group, from, to) = (self.group, range.start, range.end);
            // Another member's log may differ from the base's, so its entries are requested by term.
            let by_term = term_of(requests, (group, last), range).filter(|_| requests.source() != base);
            *request = Some(match by_term {
                Some((term, it)) => {
                    requests.send(requests.source(), Want::EntriesOfTerm { group, term, from, to: it.end })
                }
                None => requests.send(base, Want::Entries { group, from, to }),
            });
            sent += 1;
            if !rest.is_empty() {
                self.ranges.insert(at + 1, (rest, None));
            }
        }
    }
}

/// The term of the first entry of `range` in the log that contains `last`, and the part of `range` in that term.
fn term_of(
    requests: &Requests<'_>,
    (group, last): (GroupId, EntryId),
    range: &Range<u64>,
) -> Option<(u64, Range<u64>)> {
    let mut terms = terms_before(&requests.sources.inventories, group, last);
    terms.find(|it| it.1.contains(&range.start)).map(|(term, it)| (term, range.start..range.end.min(it.end)))
}
