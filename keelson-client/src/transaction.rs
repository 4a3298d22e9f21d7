//! Implements a client-side transaction, which reads at one revision and buffers its writes until the commit.

use std::collections::BTreeMap;

use bytes::Bytes;
use keelson_proto::etcdserverpb::range_request::SortOrder;
use keelson_proto::etcdserverpb::request_op::Request;
use keelson_proto::etcdserverpb::response_op::Response;
use keelson_proto::etcdserverpb::{
    RangeRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse,
};
use tonic::Status;

use crate::cluster::{Call, Kind};
use crate::commit::{Check, Commit, OPS_MAX, Put, Reads, Writes};
use crate::range_read::Options;
use crate::{Client, Error, IntoBytes, Isolation, KeyRange, RangeRead};

/// Maximum number of keys per range request.
const PAGE_KEYS: usize = 1000;
/// The start of the message with which a server rejects a request for its size.
const TOO_LARGE: &str = "etcdserver: request is too large";

/// A transaction: it reads at one revision, and buffers writes until [`commit`](Transaction::commit).
/// Dropping it discards the writes.
///
/// ```no_run
/// # use keelson_client::{Client, Error, Isolation, KeyRange};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let mut transaction = client.begin(Isolation::Snapshot);
/// if let Some((key, job)) = transaction.range(KeyRange::prefix("queue/")).limit(1).await?.pop() {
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
        let (reads, writes) = (Reads::default(), Writes::default());
        Transaction { client, isolation, revision, reads, writes, is_expired: false }
    }

    /// Returns the revision at which the transaction reads. After [`Client::begin`], this is `None` until the
    /// first read from the cluster.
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
    pub async fn get<K>(&mut self, key: impl IntoBytes<K>) -> Result<Option<Bytes>, Error> {
        let key = IntoBytes::into_bytes(key);
        if let Some(value) = self.writes.get(&key) {
            return Ok(value.cloned());
        }
        let response = self.read_range(RangeRequest { key: key.clone(), ..RangeRequest::default() }).await?;
        Ok(self.record_key(key, response))
    }

    /// Returns the values of `keys` in their order, each as [`Transaction::get`] would. Takes one request per
    /// 128 keys.
    ///
    /// # Errors
    /// As [`Transaction::get`].
    pub fn get_many(
        &mut self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> impl Future<Output = Result<Vec<Option<Bytes>>, Error>> + Send {
        // Collected first, so that the future is `Send` whatever the iterator is.
        let keys: Vec<_> = keys.into_iter().map(|key| Bytes::copy_from_slice(key.as_ref())).collect();
        async move {
            let stored: Vec<_> = keys.iter().filter(|key| self.writes.get(key).is_none()).cloned().collect();
            let mut values = self.read_keys(&stored, false).await?.into_iter();
            let value = |key: &Bytes| match self.writes.get(key) {
                Some(written) => written.cloned(),
                None => values.next().expect("each stored key has a result"),
            };
            Ok(keys.iter().map(value).collect())
        }
    }

    /// Reads the keys in `range` with their values, in ascending order. Sees this transaction's writes. Takes
    /// one request per 1,000 keys.
    ///
    /// [`RangeRead`] has the options. It fails as [`Transaction::get`] does.
    pub fn range(&mut self, range: impl Into<KeyRange>) -> RangeRead<'_> {
        RangeRead::new(self, range.into())
    }

    /// Returns all keys that begin with `prefix`, with their values. For a limit and other options, use
    /// [`Transaction::range`].
    ///
    /// # Errors
    /// As [`Transaction::get`].
    pub async fn prefix<K>(&mut self, prefix: impl IntoBytes<K>) -> Result<BTreeMap<Bytes, Bytes>, Error> {
        let options = Options { limit: usize::MAX, is_reverse: false, keys_only: false };
        let range = KeyRange::prefix(IntoBytes::into_bytes(prefix));
        Ok(self.scan(range, options).await?.into_iter().collect())
    }

    /// Sets the value of a key at the commit, and detaches the key from its lease.
    pub fn put<K, V>(&mut self, key: impl IntoBytes<K>, value: impl IntoBytes<V>) {
        self.put_with_lease(key, value, 0);
    }

    /// As [`Transaction::put`], but the key is deleted when the lease with the ID `lease` ends. 0 is no
    /// lease.
    ///
    /// If the lease does not exist, the commit fails with [`Error::Refused`]. Grant and renew it with
    /// [another client](crate#watches-leases-and-the-rest).
    pub fn put_with_lease<K, V>(&mut self, key: impl IntoBytes<K>, value: impl IntoBytes<V>, lease: i64) {
        let put = Put { value: IntoBytes::into_bytes(value), lease };
        self.writes.keys.insert(IntoBytes::into_bytes(key), Some(put));
    }

    /// Deletes a key at the commit, if it exists.
    pub fn delete<K>(&mut self, key: impl IntoBytes<K>) {
        self.writes.keys.insert(IntoBytes::into_bytes(key), None);
    }

    /// Deletes all keys in `range` at the commit, except those that are put after this call.
    ///
    /// It counts as one write, plus one for each such put. A concurrent put in the range is a conflict, and
    /// so is the deletion of a key that this transaction has read.
    pub fn delete_range(&mut self, range: impl Into<KeyRange>) {
        self.writes.delete_range(range.into());
    }

    /// Applies all writes atomically, and returns the revision of the commit. Without writes it returns the
    /// transaction's revision, or 0 if it has none.
    ///
    /// If the transaction has a revision and writes keys that it has not read, the commit first looks them up
    /// in one more request.
    ///
    /// # Errors
    /// After [`Error::Unknown`] the writes may have been applied. After the others they were not:
    /// [`Error::Conflict`]; [`Error::Expired`] if the revision was compacted; [`Error::Refused`], for example
    /// for more writes or comparisons than the server allows (`--max-txn-ops`, 128 by default).
    pub async fn commit(mut self) -> Result<i64, Error> {
        if self.writes.is_empty() {
            return Ok(self.revision);
        }
        if self.revision > 0 {
            self.read_written_keys().await?;
        }
        let commit = Commit::new(self.isolation, self.revision, &self.reads, &self.writes);
        if commit.needs_whole_range() {
            if let Some(revision) = self.commit_whole_range(&commit).await? {
                return Ok(revision);
            }
        } else if commit.checks_deleted_range() {
            // This check scans no range. But it is stricter, needs the history, and is false on other servers, so
            // only its success is final.
            match self.client.send(Kind::Write, commit.request(Check::RangeAndKeys)).await {
                Ok(response) if response.succeeded => return Ok(revision_of(response.header)),
                Ok(_) | Err(Error::Expired) => {}
                Err(error) => return Err(error),
            }
        }
        let response = match self.client.send(Kind::Write, commit.request(Check::EachKey)).await {
            // Such a comparison reads every key of its range, and Keelson limits the keys that a write may
            // read.
            Err(Error::Refused(status)) if commit.has_ranges() && status.message().starts_with(TOO_LARGE) => {
                return self.commit_whole_range(&commit).await?.ok_or(Error::Refused(status));
            }
            response => response?,
        };
        if response.succeeded { Ok(revision_of(response.header)) } else { Err(Error::Conflict) }
    }

    /// Commits with [`Check::WholeRange`]. Returns `None`, having written nothing, if the server does not
    /// support that.
    ///
    /// Support is never cached, since it changes with failovers and upgrades.
    async fn commit_whole_range(&self, commit: &Commit<'_>) -> Result<Option<i64>, Error> {
        let mut request = commit.request(Check::WholeRange);
        // Nested, the probe is evaluated by the same member as the commit. But it counts against the
        // request's limit.
        if request.compare.len().max(request.success.len()) < OPS_MAX {
            request.failure.push(RequestOp { request: Some(Request::RequestTxn(commit.probe())) });
        }
        let mut response = self.client.send(Kind::Write, request).await?;
        if response.succeeded {
            return Ok(Some(revision_of(response.header)));
        }
        let probe = match response.responses.pop().and_then(|op| op.response) {
            Some(Response::ResponseTxn(probe)) => probe,
            _ => self.client.send(Kind::Read, commit.probe()).await?,
        };
        if probe.succeeded { Err(Error::Conflict) } else { Ok(None) }
    }

    /// Reads `range` page by page, merges in this transaction's writes, and adds the part that the result
    /// depends on to the read set.
    pub(crate) async fn scan(
        &mut self,
        range: KeyRange,
        options: Options,
    ) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let Options { limit, is_reverse, .. } = options;
        let (mut rows, mut parts) = (Vec::new(), self.writes.deleted.divide(&range));
        if !is_reverse {
            parts.reverse();
        }
        while rows.len() < limit
            && let Some((part, is_deleted)) = parts.pop()
        {
            let wanted = limit - rows.len();
            let page = if is_deleted {
                RangeResponse::default()
            } else {
                self.read_page(&part, Options { limit: wanted, ..options }).await?
            };
            let mut covered = part.clone();
            if let Some(last) = page.kvs.last().filter(|_| page.more) {
                let rest;
                (covered, rest) = part.split_at(&last.key, is_reverse);
                parts.extend((!rest.is_empty()).then_some((rest, false)));
            }
            let mut merged: BTreeMap<_, _> =
                page.kvs.iter().map(|pair| (pair.key.clone(), pair.value.clone())).collect();
            for (key, put) in self.writes.keys.range::<Bytes, _>(covered.bounds()) {
                match put {
                    Some(put) => merged.insert(key.clone(), put.value.clone()),
                    None => merged.remove(key),
                };
            }
            if is_reverse {
                rows.extend(merged.into_iter().rev().take(wanted));
            } else {
                rows.extend(merged.into_iter().take(wanted));
            }
            if let Some((last, _)) = rows.last().filter(|_| rows.len() == limit) {
                covered = covered.split_at(last, is_reverse).0;
            }
            if !is_deleted {
                let read = page.kvs.into_iter().filter(|pair| covered.contains(&pair.key));
                self.reads.keys.extend(read.map(|pair| (pair.key, pair.mod_revision)));
                self.reads.ranges.insert(covered);
            }
        }
        Ok(rows)
    }

    /// Reads one page of `range`, of at most `PAGE_KEYS` keys. Raises the limit by the number of keys that
    /// this transaction deletes in `range`, since the caller filters those out.
    async fn read_page(&mut self, range: &KeyRange, options: Options) -> Result<RangeResponse, Error> {
        let deleted =
            self.writes.keys.range::<Bytes, _>(range.bounds()).filter(|(_, put)| put.is_none()).count();
        let (key, range_end) = range.encode();
        let request = RangeRequest {
            key,
            range_end,
            limit: options.limit.saturating_add(deleted).min(PAGE_KEYS) as i64,
            sort_order: if options.is_reverse { SortOrder::Descend } else { SortOrder::None } as i32,
            keys_only: options.keys_only,
            ..RangeRequest::default()
        };
        self.read_range(request).await
    }

    /// Adds the keys that were written but not read to the read set. Without their modification revisions, no
    /// comparison could distinguish a concurrently deleted key from a key that never existed.
    async fn read_written_keys(&mut self) -> Result<(), Error> {
        let is_unread =
            |key: &&Bytes| self.reads.revision_of(key).is_none() && !self.writes.deleted.contains(key);
        let keys: Vec<_> = self.writes.keys.keys().filter(is_unread).cloned().collect();
        self.read_keys(&keys, true).await.map(drop)
    }

    /// Returns the stored value of each key, and adds the keys to the read set.
    async fn read_keys(&mut self, keys: &[Bytes], keys_only: bool) -> Result<Vec<Option<Bytes>>, Error> {
        let mut values = Vec::with_capacity(keys.len());
        for keys in keys.chunks(OPS_MAX) {
            let revision = self.revision;
            let lookup = |key: &Bytes| {
                let range = RangeRequest { key: key.clone(), revision, keys_only, ..RangeRequest::default() };
                RequestOp { request: Some(Request::RequestRange(range)) }
            };
            let request = TxnRequest { success: keys.iter().map(lookup).collect(), ..TxnRequest::default() };
            let TxnResponse { header, responses, .. } = self.read(request).await?;
            self.fix_revision(header);
            let mut responses = responses.into_iter();
            for key in keys {
                let Some(Response::ResponseRange(range)) = responses.next().and_then(|op| op.response) else {
                    return Err(Status::internal("the response lacks the result of a read").into());
                };
                values.push(self.record_key(key.clone(), range));
            }
        }
        Ok(values)
    }

    /// Adds `key` to the read set, and returns its value.
    fn record_key(&mut self, key: Bytes, response: RangeResponse) -> Option<Bytes> {
        let found = response.kvs.into_iter().next();
        self.reads.keys.insert(key, found.as_ref().map_or(0, |pair| pair.mod_revision));
        found.map(|pair| pair.value)
    }

    /// Reads at the transaction's revision. If it has none, the response fixes it.
    async fn read_range(&mut self, range: RangeRequest) -> Result<RangeResponse, Error> {
        let mut response = self.read(RangeRequest { revision: self.revision, ..range }).await?;
        self.fix_revision(response.header.take());
        Ok(response)
    }

    async fn read<C: Call>(&mut self, request: C) -> Result<C::Response, Error> {
        let result = self.client.send(Kind::Read, request).await;
        self.is_expired |= matches!(result, Err(Error::Expired));
        result
    }

    fn fix_revision(&mut self, header: Option<ResponseHeader>) {
        if self.revision == 0 {
            self.revision = revision_of(header);
        }
    }
}

fn revision_of(header: Option<ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
