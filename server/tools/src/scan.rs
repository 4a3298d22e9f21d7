//! Reads key ranges a page at a time, from a cluster or from a backup, and joins two such scans by key.

use std::cmp::Ordering;
use std::collections::VecDeque;

use bytes::Bytes;
use engine::KeyRange;

use crate::client::{Client, ClientError, Failover, interval};
use crate::protocol::pb::etcdserverpb::RangeRequest;
use crate::protocol::pb::mvccpb::KeyValue;

/// The keys of a store at one revision.
pub(crate) trait Snapshot {
    type Error;

    /// The first keys of `range`; fewer than `limit` only if there are no more.
    async fn page(&self, range: &KeyRange, limit: usize) -> Result<Vec<KeyValue>, Self::Error>;

    /// Whether pages have values.
    fn has_values(&self) -> bool;

    async fn first(&self, range: &KeyRange) -> Result<Option<KeyValue>, Self::Error> {
        Ok(self.page(range, 1).await?.pop())
    }
}

/// A running cluster, read as a snapshot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Live<'a> {
    pub(crate) cluster: &'a Failover,
    /// The revision to read. With 0, each page has the newest data, and no compaction can fail the scan.
    pub(crate) revision: i64,
    pub(crate) keys_only: bool,
}

impl Snapshot for Live<'_> {
    type Error = ClientError;

    async fn page(&self, range: &KeyRange, limit: usize) -> Result<Vec<KeyValue>, ClientError> {
        let ((key, range_end), Live { cluster, revision, keys_only }) = (on_wire(range), *self);
        let request =
            RangeRequest { key, range_end, revision, limit: limit as i64, keys_only, ..Default::default() };
        let read = async |client: Client| Ok(client.kv().range(request.clone()).await?.into_inner().kvs);
        // A page of values can have 150 MB.
        if keys_only || limit == 1 { cluster.call(read).await } else { cluster.call_untimed(read).await }
    }

    fn has_values(&self) -> bool {
        !self.keys_only
    }
}

/// The keys of sorted, disjoint ranges, in order.
pub(crate) struct Scan<'a, S> {
    snapshot: &'a S,
    unread: VecDeque<KeyRange>,
    page: VecDeque<KeyValue>,
}

impl<'a, S: Snapshot> Scan<'a, S> {
    pub(crate) fn new(snapshot: &'a S, ranges: &[KeyRange]) -> Self {
        Scan { snapshot, unread: ranges.iter().cloned().collect(), page: VecDeque::new() }
    }

    pub(crate) async fn next(&mut self) -> Result<Option<KeyValue>, S::Error> {
        self.fill().await?;
        Ok(self.page.pop_front())
    }

    /// One step of a merge join: takes the lowest key of the two scans, and returns its pair from each that
    /// has it. Both are `None` at the end.
    pub(crate) async fn join<T: Snapshot<Error = S::Error>>(
        &mut self,
        other: &mut Scan<'_, T>,
    ) -> Result<(Option<KeyValue>, Option<KeyValue>), S::Error> {
        futures_util::future::try_join(self.fill(), other.fill()).await?;
        let order = match (self.page.front(), other.page.front()) {
            (Some(own), Some(others)) => own.key.cmp(&others.key),
            _ => Ordering::Equal,
        };
        Ok(match order {
            Ordering::Less => (self.page.pop_front(), None),
            Ordering::Equal => (self.page.pop_front(), other.page.pop_front()),
            Ordering::Greater => (None, other.page.pop_front()),
        })
    }

    async fn fill(&mut self) -> Result<(), S::Error> {
        let limit = if self.snapshot.has_values() { 100 } else { 1000 };
        while self.page.is_empty()
            && let Some(range) = self.unread.pop_front()
        {
            self.page = self.snapshot.page(&range, limit).await?.into();
            if let Some(last) = self.page.get(limit - 1) {
                let rest = KeyRange { start: successor(&last.key), ..range };
                if rest.contains(&rest.start) {
                    self.unread.push_front(rest);
                }
            }
        }
        Ok(())
    }
}

pub(crate) fn prefix_range(prefix: &[u8]) -> KeyRange {
    let (start, end) = interval(prefix);
    KeyRange { start, end: (end != "\0").then_some(end) }
}

pub(crate) fn key_range(key: &[u8]) -> KeyRange {
    KeyRange { start: Bytes::copy_from_slice(key), end: Some(successor(key)) }
}

pub(crate) fn is_one_key(range: &KeyRange) -> bool {
    range.end == Some(successor(&range.start))
}

pub(crate) fn successor(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}

/// The `key` and `range_end` of a request for `range`. A single key gets an empty `range_end`, so that a
/// permission for that key is enough.
pub(crate) fn on_wire(range: &KeyRange) -> (Bytes, Bytes) {
    let end = if is_one_key(range) { Some(Bytes::new()) } else { range.end.clone() };
    (range.start.clone(), end.unwrap_or(Bytes::from_static(b"\0")))
}
