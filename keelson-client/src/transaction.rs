//! A transaction while it runs.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use keelson_proto::etcdserverpb::{RangeRequest, RangeResponse};

use crate::commit::{Reads, Writes, request};
use crate::{Client, Error, Isolation, is_unknown};

/// Keys asked for at once.
const PAGE_KEYS: i64 = 1000;

/// A transaction under way; dropped, it never was. See [`Client::begin`].
#[derive(Debug)]
#[must_use = "nothing happens before the commit"]
pub struct Transaction {
    client: Client,
    isolation: Isolation,
    /// What it reads; 0 before the first read.
    revision: i64,
    reads: Reads,
    writes: Writes,
    is_expired: bool,
}

impl Transaction {
    pub(crate) fn new(client: Client, isolation: Isolation) -> Self {
        let (reads, writes) = (Reads::default(), Writes::new());
        Transaction { client, isolation, revision: 0, reads, writes, is_expired: false }
    }

    /// The revision that it reads, once it has read something.
    #[must_use]
    pub fn revision(&self) -> Option<i64> {
        (self.revision > 0).then_some(self.revision)
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.is_expired
    }

    /// The value of a key, as this transaction has left it; `None` if it does not exist.
    ///
    /// # Errors
    /// [`Error::Expired`], [`Error::Refused`].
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

    /// All keys that begin with `prefix`, with their values, as this transaction has left them.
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

    /// Gives a key a value.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.writes.insert(key.into(), Some(value.into()));
    }

    /// Removes a key, if it exists.
    pub fn delete(&mut self, key: impl Into<Bytes>) {
        self.writes.insert(key.into(), None);
    }

    /// Makes all changes at once, and returns the revision at which they are there. If there are none, it is the one that was read, 0 if
    /// nothing was.
    ///
    /// # Errors
    /// [`Error::Conflict`], [`Error::Refused`] (too many operations: see [`Isolation::Serializable`]), and nothing was written;
    /// [`Error::Unknown`].
    pub async fn commit(self) -> Result<i64, Error> {
        let Transaction { client, isolation, revision, reads, writes, .. } = self;
        if writes.is_empty() {
            return Ok(revision);
        }
        let asked = client.request(request(isolation, revision, &reads, &writes));
        let answer = client.kv.clone().txn(asked).await;
        let answer = answer
            .map_err(
                |status| if is_unknown(&status) { Error::Unknown(status) } else { Error::Refused(status) },
            )?
            .into_inner();
        if answer.succeeded {
            Ok(answer.header.map_or(0, |header| header.revision))
        } else {
            Err(Error::Conflict)
        }
    }

    /// Asks at the transaction's revision; the first answer tells which that is.
    async fn read(&mut self, range: RangeRequest) -> Result<RangeResponse, Error> {
        let asked = self.client.request(RangeRequest { revision: self.revision, ..range });
        let answer = match self.client.kv.range(asked).await {
            Ok(answer) => answer.into_inner(),
            Err(status) if status.message().contains("required revision has been compacted") => {
                self.is_expired = true;
                return Err(Error::Expired);
            }
            Err(status) => return Err(Error::Refused(status)),
        };
        if self.revision == 0 {
            self.revision = answer.header.as_ref().map_or(0, |header| header.revision);
        }
        Ok(answer)
    }
}

/// First key and end of all keys that begin with `prefix`, as requests name them.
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
