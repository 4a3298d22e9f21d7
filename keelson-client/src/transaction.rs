//! Implements a client-side transaction, which reads at one revision and buffers its writes until the commit.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use keelson_proto::etcdserverpb::request_op::Request;
use keelson_proto::etcdserverpb::response_op::Response;
use keelson_proto::etcdserverpb::{RangeRequest, RangeResponse, RequestOp, TxnRequest};
use tonic::Status;

use crate::cluster::Kind;
use crate::commit::{Reads, Writes, request};
use crate::{Client, Error, Isolation};

/// Keys per range request.
const PAGE_KEYS: i64 = 1000;

/// Reads at one revision, and buffers writes until [`commit`](Transaction::commit). Dropping it discards them.
///
/// ```no_run
/// # use keelson_client::{Client, Error, Isolation};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let mut transaction = client.begin(Isolation::Snapshot);
/// if let Some((key, job)) = transaction.prefix("queue/").await?.pop_first() {
///     transaction.delete(key);
///     transaction.put("workers/1/job", job);
/// }
/// let revision = transaction.commit().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "nothing happens before the commit"]
pub struct Transaction {
    client: Client,
    isolation: Isolation,
    /// The revision of all reads; 0 until it is fixed.
    revision: i64,
    reads: Reads,
    writes: Writes,
    is_expired: bool,
}

impl Transaction {
    pub(crate) fn new(client: Client, isolation: Isolation, revision: i64) -> Self {
        let (reads, writes) = (Reads::default(), Writes::new());
        Transaction { client, isolation, revision, reads, writes, is_expired: false }
    }

    /// Returns the revision that it reads. After [`Client::begin`], this is `None` until the first read from the cluster.
    #[must_use]
    pub fn revision(&self) -> Option<i64> {
        (self.revision > 0).then_some(self.revision)
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.is_expired
    }

    /// Returns the value of a key, or `None` if it does not exist. Sees this transaction's writes.
    ///
    /// # Errors
    /// [`Error::Expired`] if the revision was compacted; [`Error::Refused`] if the request fails.
    pub async fn get(&mut self, key: impl Into<Bytes>) -> Result<Option<Bytes>, Error> {
        let key = key.into();
        if let Some(value) = self.writes.get(&key) {
            return Ok(value.clone());
        }
        let found = self.read(RangeRequest { key: key.clone(), ..RangeRequest::default() }).await?;
        let found = found.kvs.into_iter().next();
        self.reads.keys.insert(key, found.as_ref().map_or(0, |pair| pair.mod_revision));
        Ok(found.map(|pair| pair.value))
    }

    /// Returns all keys that begin with `prefix`, with their values. Sees this transaction's writes. Takes one request per 1,000 keys.
    ///
    /// # Errors
    /// As [`Transaction::get`].
    pub async fn prefix(&mut self, prefix: impl Into<Bytes>) -> Result<BTreeMap<Bytes, Bytes>, Error> {
        let (start, end) = interval(&prefix.into());
        let mut all = BTreeMap::new();
        let mut next = start.clone();
        loop {
            let page = RangeRequest {
                key: next,
                range_end: end.clone(),
                limit: PAGE_KEYS,
                ..RangeRequest::default()
            };
            let RangeResponse { kvs, more, .. } = self.read(page).await?;
            let last = kvs.last().map(|pair| pair.key.clone());
            for pair in kvs {
                self.reads.keys.insert(pair.key.clone(), pair.mod_revision);
                all.insert(pair.key, pair.value);
            }
            let Some(last) = last.filter(|_| more) else { break };
            next = [&last[..], &[0]].concat().into();
        }
        let to = if end[..] == [0] { Bound::Unbounded } else { Bound::Excluded(&end) };
        for (key, value) in self.writes.range::<Bytes, _>((Bound::Included(&start), to)) {
            match value {
                Some(value) => all.insert(key.clone(), value.clone()),
                None => all.remove(key),
            };
        }
        self.reads.ranges.insert((start, end));
        Ok(all)
    }

    /// Sets the value of a key at the commit.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.writes.insert(key.into(), Some(value.into()));
    }

    /// Deletes a key at the commit, if it exists.
    pub fn delete(&mut self, key: impl Into<Bytes>) {
        self.writes.insert(key.into(), None);
    }

    /// Applies all writes atomically, and returns the revision of the commit. Without writes it returns the transaction's revision, or 0
    /// if it has none.
    ///
    /// If it has a revision and writes keys that it has not read, it first looks them up in one more request.
    ///
    /// # Errors
    /// After [`Error::Unknown`] the writes may have been applied. After the others they were not: [`Error::Conflict`];
    /// [`Error::Expired`] from that lookup; [`Error::Refused`], for example for more writes or comparisons than the server allows
    /// (`--max-txn-ops`, 128 by default).
    pub async fn commit(mut self) -> Result<i64, Error> {
        if self.writes.is_empty() {
            return Ok(self.revision);
        }
        if self.revision > 0 {
            self.read_written_keys().await?;
        }
        let request = request(self.isolation, self.revision, &self.reads, &self.writes);
        let response = self.client.send(Kind::Write, request).await?;
        if response.succeeded {
            Ok(response.header.map_or(0, |header| header.revision))
        } else {
            Err(Error::Conflict)
        }
    }

    /// Reads the modification revisions of the keys that were only written. No comparison could otherwise distinguish a key that was
    /// deleted concurrently from one that never existed.
    async fn read_written_keys(&mut self) -> Result<(), Error> {
        let keys: Vec<_> =
            self.writes.keys().filter(|key| self.reads.revision_of(key).is_none()).cloned().collect();
        if keys.is_empty() {
            return Ok(());
        }
        let lookup = |key: &Bytes| {
            let range = RangeRequest {
                key: key.clone(),
                revision: self.revision,
                keys_only: true,
                ..RangeRequest::default()
            };
            RequestOp { request: Some(Request::RequestRange(range)) }
        };
        let request = TxnRequest { success: keys.iter().map(lookup).collect(), ..TxnRequest::default() };
        let mut responses = self.client.send(Kind::Read, request).await?.responses.into_iter();
        for key in keys {
            let Some(Response::ResponseRange(range)) = responses.next().and_then(|op| op.response) else {
                return Err(Status::internal("the response lacks the result of a read").into());
            };
            self.reads.keys.insert(key, range.kvs.first().map_or(0, |pair| pair.mod_revision));
        }
        Ok(())
    }

    /// Reads at the transaction's revision. If it has none, the response fixes it.
    async fn read(&mut self, range: RangeRequest) -> Result<RangeResponse, Error> {
        let result = self.client.send(Kind::Read, RangeRequest { revision: self.revision, ..range }).await;
        self.is_expired |= matches!(result, Err(Error::Expired));
        let response = result?;
        if self.revision == 0 {
            self.revision = response.header.as_ref().map_or(0, |header| header.revision);
        }
        Ok(response)
    }
}

/// The `key` and `range_end` of a request for all keys with `prefix`.
fn interval(prefix: &Bytes) -> (Bytes, Bytes) {
    let all = Bytes::from_static(b"\0");
    if prefix.is_empty() {
        return (all.clone(), all);
    }
    let Some(last) = prefix.iter().rposition(|byte| *byte != 0xff) else { return (prefix.clone(), all) };
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    (prefix.clone(), end.into())
}
