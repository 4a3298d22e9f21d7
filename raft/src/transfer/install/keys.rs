//! Copies the keys and values of a raft snapshot, as of its compaction revision.
//!
//! 1. The target lists the source's index in key order. Each row has the location and the checksum of its value.
//! 2. Values that are in the source's page cache are requested at once, so they arrive in key order.
//! 3. The other rows are sorted by location, in a temporary file of the target. Their values are requested in
//!    that order, so the source reads each file once, in large pieces.
//!
//! The source neither sorts nor writes anything. A page of the index that the base cannot read comes from
//! another holder, and so do that page's values. A value that fails its checksum is fetched by key and revision
//! from any member.
//!
//! Below cluster version 9, sources send each page with its values, which they read one by one.
//!
//! INVARIANT: only listed values are transferred, so the new store gets no compacted value.

use std::collections::VecDeque;

use bytes::Bytes;

use super::requests::{IN_FLIGHT_MAX, RESPONSE_BYTES, Requests, Sent};
use super::sources::missing_value;
use super::target::Target;
use super::{Attempt, Clue, Failure, IndexPage, IndexRow, Piece, Rows, StoredRow, Want, malformed};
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
    /// The base comes first.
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
        let mut next = Some((self.request_index(None), None));
        while let Some((sent, after)) = next.take() {
            let (holder, page) = self.index_page(sent, after.clone()).await?;
            let last = page.rows.last().filter(|_| !page.is_last).map(|last| last.row.key.clone());
            next = last.clone().map(|last| (self.request_index(Some(last.clone())), Some(last)));
            let Some(rows) = target.without_copied(page.rows, (after, last)).await? else { return Ok(false) };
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

    /// Copies the keys below cluster version 9.
    pub(super) async fn copy_in_key_order(&self, target: &mut Target) -> Attempt<()> {
        let mut after = None;
        loop {
            let page = self.rows(after).await?;
            after = page.rows.last().map(|last| last.row.key.clone());
            for row in page.rows {
                target.add(row.row, row.compression).await?;
            }
            if page.is_last || after.is_none() {
                return Ok(());
            }
        }
    }

    /// Adds up the lengths of the values, until they exceed `bytes_max`. With `has_locations`, it fetches none.
    pub(super) async fn measure(&self, bytes_max: u64, has_locations: bool) -> Attempt<u64> {
        let (mut bytes, mut after) = (0, None);
        loop {
            let (lengths, is_last): (Vec<_>, _) = if has_locations {
                let (_, page) = self.index_page(self.request_index(after.clone()), after).await?;
                (page.rows.into_iter().map(|it| (it.value_bytes(), it.row.key)).collect(), page.is_last)
            } else {
                let page = self.rows(after).await?;
                let length = |it: StoredRow| (it.row.value.map_or(0, |value| value.len() as u64), it.row.key);
                (page.rows.into_iter().map(length).collect(), page.is_last)
            };
            bytes += lengths.iter().map(|(len, _)| len).sum::<u64>();
            after = lengths.last().map(|(_, key)| key.clone());
            if is_last || after.is_none() || bytes > bytes_max {
                return Ok(bytes);
            }
        }
    }

    fn request_index(&self, after: Option<Bytes>) -> Sent {
        self.requests.send(self.members[0], Want::Index { revision: self.revision, after })
    }

    /// The page of the index after `after`, which `sent` has requested, and the holder that has supplied it.
    async fn index_page(&self, sent: Sent, after: Option<Bytes>) -> Attempt<(u64, IndexPage)> {
        match self.page(sent, Want::Index { revision: self.revision, after: after.clone() }, after).await? {
            (holder, Piece::Index(page)) => Ok((holder, page)),
            _ => Err(malformed("response has no keys")),
        }
    }

    /// The next keys with all their values.
    async fn rows(&self, after: Option<Bytes>) -> Attempt<Rows> {
        let want = Want::Rows { revision: self.revision, after: after.clone() };
        let sent = self.requests.send(self.members[0], want.clone());
        let (_, Piece::Rows(mut page)) = self.page(sent, want, after).await? else {
            return Err(malformed("response has no keys"));
        };
        self.complete(&mut page.rows).await.map(|()| page)
    }

    /// The base's response to `sent`, or else that of the first other holder that can serve `want`.
    async fn page(&self, sent: Sent, want: Want, after: Option<Bytes>) -> Attempt<(u64, Piece)> {
        let failure = match self.requests.receive(sent).await {
            Ok(Ok(piece)) => return Ok((self.members[0], piece)),
            Ok(Err(Error::Storage(_))) => Failure::Missing(format!(
                "no responding member has an intact index of the keys after {:?} at revision {}",
                String::from_utf8_lossy(&after.unwrap_or_default()),
                self.revision
            )),
            Ok(Err(error)) => Failure::There(error),
            Err(failure) => failure,
        };
        for member in &self.members[1..] {
            if let Ok(piece) = self.requests.sources.ask(*member, want.clone()).await {
                return Ok((*member, piece));
            }
        }
        Err(failure)
    }

    /// Fetches the values that the source of `rows` could not read.
    async fn complete(&self, rows: &mut [StoredRow]) -> Attempt<()> {
        let sources = self.requests.sources;
        sources.charge(rows.iter().map(|it| it.row.value.as_ref().map_or(0, Bytes::len) as u64).sum());
        let wanted =
            rows.iter().filter_map(|it| Some((it.row.key.clone(), it.row.revision, it.corrupt.clone()?)));
        let found = sources.values(wanted.collect()).await;
        for (StoredRow { row, .. }, value) in rows.iter_mut().filter(|it| it.corrupt.is_some()).zip(found) {
            row.value = Some(value.ok_or_else(|| missing_value(&row.key, row.revision.0))?);
        }
        Ok(())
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
            if is_full
                || (next.holder, next.are_cold) != (holder, are_cold)
                || row.value_bytes() > RESPONSE_BYTES
            {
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
        let mut values = values.into_iter();
        let verified = |IndexRow { mut row, compression, location }| {
            let mut corrupt = None;
            if let Some(location) = location {
                match values.next().flatten() {
                    Some(value) if location.matches(&value) => row.value = Some(value),
                    remains => corrupt = Some(Clue::new(&location.pointer(), remains)),
                }
            }
            StoredRow { row, compression, corrupt }
        };
        let mut rows: Vec<_> = batch.rows.into_iter().map(verified).collect();
        self.holders.complete(&mut rows).await?;
        for row in rows {
            target.add(row.row, row.compression).await?;
        }
        Ok(())
    }
}
