//! Copies the keys and values of a raft snapshot, as of its compaction revision.
//!
//! 1. The target lists the source's index in key order. Each row has the location and the checksum of its value.
//! 2. Values that are in the source's page cache are requested at once, so they arrive in key order.
//! 3. The other rows are sorted by location, in a temporary file of the target. Their values are requested in
//!    that order, so the source reads each file once, in large pieces.
//!
//! The source neither sorts nor writes anything. A page of the index that it cannot read comes from
//! another holder, and so do that page's values. A value that fails its checksum is fetched by key and revision
//! from any member.
//!
//! INVARIANT: only listed values are transferred, so the new store gets no compacted value.

use std::collections::VecDeque;

use bytes::Bytes;

use super::requests::{IN_FLIGHT_MAX, RESPONSE_BYTES, Requests, Sent};
use super::sources::missing_value;
use super::target::Target;
use super::{Attempt, Clue, Failure, IndexPage, IndexRow, Piece, Want, malformed};
use crate::types::Error;

/// Maximum number of rows that wait for one response.
const BATCH_ROWS_MAX: usize = 4096;
/// A gap between requested values counts as this many bytes at most, since the source skips a wider one.
const GAP_BYTES_MAX: u64 = 64 << 10;
/// Bytes of its files that one request makes the source read, at most.
const READ_BYTES_MAX: u64 = 4 * RESPONSE_BYTES;

/// The members that hold a raft snapshot's keys.
pub(super) struct Holders<'a> {
    pub(super) requests: &'a Requests<'a>,
    /// The source comes first.
    pub(super) members: Vec<u64>,
    /// The snapshot's compaction revision.
    pub(super) revision: i64,
}

/// Rows whose values are requested together, from the holder that listed them.
#[derive(Default)]
struct Batch {
    holder: u64,
    are_cold: bool,
    rows: Vec<IndexRow>,
    /// Bytes of the rows' keys and values.
    bytes: u64,
    /// Bytes of the gaps between cold values, which the holder reads too.
    gap_bytes: u64,
}

/// Fetches the values of rows, and adds the rows to the new store in their order.
struct Fetcher<'a> {
    holders: &'a Holders<'a>,
    next: Batch,
    /// Each batch has a request, unless its rows need none.
    in_flight: VecDeque<(Batch, Option<Sent>)>,
}

impl Holders<'_> {
    /// Copies the keys that `target` lacks. Returns `false` if it has others, from an earlier attempt.
    pub(super) async fn copy(&self, target: &mut Target) -> Attempt<bool> {
        let mut fetcher = Fetcher { holders: self, next: Batch::default(), in_flight: VecDeque::new() };
        let copied = self.copy_with(&mut fetcher, target).await;
        // The connections are not equally fast, so many later responses may have arrived.
        while matches!(copied, Err(Failure::Moved)) && !fetcher.in_flight.is_empty() {
            if let Err(failure @ Failure::Here(_)) = fetcher.receive(target).await {
                return Err(failure);
            }
        }
        copied
    }

    async fn copy_with(&self, fetcher: &mut Fetcher<'_>, target: &mut Target) -> Attempt<bool> {
        let mut next = Some(self.request_page(None));
        while let Some((sent, after)) = next.take() {
            let (holder, page) = self.page((sent, after.clone())).await?;
            next = page.continues_after().map(|last| self.request_page(Some(last)));
            let keys = (after, page.continues_after());
            let Some(rows) = target.without_copied(page.rows, keys).await? else { return Ok(false) };
            let (cold, rows) = rows.into_iter().partition(|it| page.are_cold && it.location.is_some());
            target.defer(holder, cold).await?;
            fetcher.push(rows.into_iter().map(|row: IndexRow| (holder, row)), false, target).await?;
        }
        while let Some(rows) = target.next_deferred(BATCH_ROWS_MAX).await? {
            fetcher.push(rows.into_iter(), true, target).await?;
        }
        fetcher.send();
        while !fetcher.in_flight.is_empty() {
            fetcher.receive(target).await?;
        }
        Ok(true)
    }

    /// Adds up the lengths of the values, until they exceed `bytes_max`.
    pub(super) async fn measure(&self, bytes_max: u64) -> Attempt<u64> {
        let (mut bytes, mut after) = (0, None);
        loop {
            let (_, page) = self.page(self.request_page(after)).await?;
            bytes += page.rows.iter().map(IndexRow::value_bytes).sum::<u64>();
            after = page.continues_after();
            if after.is_none() || bytes > bytes_max {
                return Ok(bytes);
            }
        }
    }

    fn request_page(&self, after: Option<Bytes>) -> (Sent, Option<Bytes>) {
        (
            self.requests
                .send(self.members[0], Want::Index { revision: self.revision, after: after.clone() }),
            after,
        )
    }

    /// The requested page, and the first holder that could supply it.
    async fn page(&self, (sent, after): (Sent, Option<Bytes>)) -> Attempt<(u64, IndexPage)> {
        let (mut holder, mut response) = (self.members[0], self.requests.receive(sent).await?);
        for &other in &self.members[1..] {
            let ask = || {
                self.requests
                    .sources
                    .ask(other, Want::Index { revision: self.revision, after: after.clone() })
            };
            if response.is_err()
                && let Ok(piece) = ask().await
            {
                (holder, response) = (other, Ok(piece));
            }
        }
        match response {
            Ok(Piece::Index(page)) => Ok((holder, page)),
            Ok(_) => Err(malformed("response has no keys")),
            Err(Error::Storage(_)) => {
                let (after, at) = (after.unwrap_or_default(), self.revision);
                let keys = format!("the keys after {:?} at revision {at}", String::from_utf8_lossy(&after));
                Err(Failure::Missing(format!("no responding member has an intact index of {keys}")))
            }
            Err(error) => Err(Failure::There(error)),
        }
    }
}

impl IndexPage {
    /// Its last key, unless it is the last page.
    fn continues_after(&self) -> Option<Bytes> {
        self.rows.last().filter(|_| !self.is_last).map(|last| last.row.key.clone())
    }
}

impl Fetcher<'_> {
    /// Adds rows, each with the holder that has listed it. Cold ones must be sorted by location.
    async fn push(
        &mut self,
        rows: impl Iterator<Item = (u64, IndexRow)>,
        are_cold: bool,
        target: &mut Target,
    ) -> Attempt<()> {
        for (holder, row) in rows {
            let next = &self.next;
            let is_full = next.bytes >= RESPONSE_BYTES
                || next.bytes + next.gap_bytes >= READ_BYTES_MAX
                || next.rows.len() >= BATCH_ROWS_MAX;
            // A long value is requested alone, which keeps a response within its limit.
            let is_other_kind = (next.holder, next.are_cold) != (holder, are_cold);
            if is_full || is_other_kind || row.value_bytes() > RESPONSE_BYTES {
                self.send();
                (self.next.holder, self.next.are_cold) = (holder, are_cold);
            }
            while self.in_flight.len() >= IN_FLIGHT_MAX {
                self.receive(target).await?;
            }
            let previous = self.next.rows.last().and_then(|it| it.location).filter(|_| are_cold);
            if let Some((previous, location)) = previous.zip(row.location) {
                let end = previous.at + u64::from(previous.len);
                self.next.gap_bytes += location.at.saturating_sub(end).min(GAP_BYTES_MAX);
            }
            self.next.bytes += row.row.key.len() as u64 + row.value_bytes();
            self.next.rows.push(row);
        }
        Ok(())
    }

    fn send(&mut self) {
        let batch = std::mem::take(&mut self.next);
        let locations: Vec<_> = batch.rows.iter().filter_map(|it| it.location).collect();
        let (revision, are_cold) = (self.holders.revision, batch.are_cold);
        let sent = (!locations.is_empty()).then(|| {
            self.holders.requests.send(batch.holder, Want::ValuesAt { revision, locations, are_cold })
        });
        self.in_flight.push_back((batch, sent));
    }

    /// Adds the oldest batch to the new store.
    async fn receive(&mut self, target: &mut Target) -> Attempt<()> {
        let Some((batch, sent)) = self.in_flight.pop_front() else { return Ok(()) };
        let values = match sent {
            None => Vec::new(),
            Some(sent) => match self.holders.requests.receive(sent).await?.map_err(Failure::There)? {
                Piece::Values(values) => values,
                _ => return Err(malformed("response has no values")),
            },
        };
        let (mut values, mut rows, mut corrupt) = (values.into_iter(), batch.rows, Vec::new());
        let sources = self.holders.requests.sources;
        sources.charge(rows.iter().map(IndexRow::value_bytes).sum());
        for IndexRow { row, location, .. } in &mut rows {
            let Some(location) = location else { continue };
            match values.next().flatten() {
                Some(value) if location.matches(&value) => row.value = Some(value),
                remains => {
                    corrupt.push((row.key.clone(), row.revision, Clue::new(&location.pointer(), remains)))
                }
            }
        }
        let found = sources.values(Some(batch.holder), corrupt).await;
        let missing = rows.iter_mut().filter(|it| it.location.is_some() && it.row.value.is_none());
        for (IndexRow { row, .. }, value) in missing.zip(found) {
            row.value = Some(value.ok_or_else(|| missing_value(&row.key, row.revision.0))?);
        }
        for IndexRow { row, compression, .. } in rows {
            target.add(row, compression).await?;
        }
        Ok(())
    }
}
