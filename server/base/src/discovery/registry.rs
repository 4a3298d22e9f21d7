//! etcd's v3 discovery protocol: the members of a new cluster register in another etcd or Keelson cluster.
//!
//! LAYOUT (etcd's `v3discovery`), under `/_etcd/registry/TOKEN/`:
//! * `_config/size`: the initial cluster size, written by the creator of the token.
//! * `members/ID`, with the ID in hexadecimal: `NAME=URL,NAME=URL`. Each member writes its own.
//!
//! The first `size` members by revision form the cluster. Every step is idempotent, so a member starts over
//! after a transient failure.

use std::time::Duration;

use bytes::Bytes;
use sorted::DynSort as _;

use super::DiscoveryError;
use crate::client::{Client, ClientError, ClientOptions, interval};
use crate::protocol::pb::etcdserverpb as pb;
use crate::protocol::pb::mvccpb::KeyValue;
use crate::values::members::{InitialMember, pairs, parse_members};

/// The backoff doubles this many times at most, starting from one second.
const PAUSE_DOUBLINGS_MAX: u32 = 8;

/// Discovery by keys in another store, where each member registers itself.
#[derive(Debug, Clone)]
pub struct Registry {
    /// The discovery token, which identifies the cluster.
    pub(crate) token: String,
    /// The endpoints and credentials of the discovery service.
    pub(crate) store: ClientOptions,
    /// How long one request may take.
    pub(crate) request_timeout: Duration,
}

/// A member's registration.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Entry {
    created: i64,
    key: Bytes,
    urls: String,
}

impl Registry {
    /// Registers this member, and waits until the initial cluster is complete.
    pub(super) async fn join(
        &self,
        myself: &InitialMember,
        id: u64,
    ) -> Result<Vec<InitialMember>, DiscoveryError> {
        let mut attempts = 0;
        loop {
            match self.attempt(myself, id, attempts).await {
                Err(DiscoveryError::Client(error)) if error.is_transient() => {
                    attempts = PAUSE_DOUBLINGS_MAX.min(attempts + 1);
                    let pause = Duration::from_secs(1 << attempts);
                    tracing::warn!(%error, backoff = ?pause, "retry connecting to discovery service");
                    tokio::time::sleep(pause).await;
                }
                done => return done,
            }
        }
    }

    async fn attempt(
        &self,
        myself: &InitialMember,
        id: u64,
        failures: u32,
    ) -> Result<Vec<InitialMember>, DiscoveryError> {
        let client = Client::reconnect(&self.store, failures).await?;
        let size = self.size(&client).await?;
        let key = Bytes::from(format!("{}/{id:x}", self.folder()));
        // Do not register in a cluster that is already full.
        first(self.entries(&client).await?.0, size, &key)?;
        let put = pb::PutRequest {
            key: key.clone(),
            value: pairs(std::slice::from_ref(myself)).into(),
            ..pb::PutRequest::default()
        };
        self.in_time(client.kv().put(put)).await?;
        tracing::info!(key = %String::from_utf8_lossy(&key), "registered this member in the discovery service");
        let (entries, mut revision) = self.entries(&client).await?;
        let mut entries = first(entries, size, &key)?;
        while entries.len() < size {
            tracing::info!(found = entries.len(), size, "waiting for peers from discovery service");
            self.wait(&client, revision).await?;
            let (all, newest) = self.entries(&client).await?;
            entries = first(all, size, &key)?;
            revision = newest;
        }
        let all: Vec<&str> = entries.iter().map(|entry| entry.urls.as_str()).collect();
        let all = all.join(",");
        tracing::info!(cluster = all, "found all needed peers from discovery service");
        parse_members(&all).map_err(|_| DiscoveryError::MemberMalformed(all))
    }

    fn root(&self) -> String {
        format!("/_etcd/registry/{}", self.token)
    }

    fn folder(&self) -> String {
        format!("{}/members", self.root())
    }

    async fn size(&self, client: &Client) -> Result<usize, DiscoveryError> {
        let key = format!("{}/_config/size", self.root());
        let request = pb::RangeRequest { key: key.clone().into(), ..pb::RangeRequest::default() };
        let answer = self.in_time(client.kv().range(request)).await?;
        let Some(found) = answer.kvs.first() else { return Err(DiscoveryError::SizeMissing(key)) };
        let size = std::str::from_utf8(&found.value).ok().and_then(|text| text.parse().ok());
        size.filter(|size| *size > 0).ok_or(DiscoveryError::SizeMalformed(key))
    }

    /// The registered members in order of registration, and the revision of the read.
    async fn entries(&self, client: &Client) -> Result<(Vec<Entry>, i64), DiscoveryError> {
        let (key, range_end) = interval(self.folder().as_bytes());
        let request = pb::RangeRequest { key, range_end, ..pb::RangeRequest::default() };
        let answer = self.in_time(client.kv().range(request)).await?;
        let mut entries: Vec<Entry> = answer.kvs.into_iter().filter_map(Entry::read).collect();
        entries.dyn_sort_by_key(|entry| entry.created);
        Ok((entries, answer.header.map_or(0, |header| header.revision)))
    }

    /// Waits for a change to the registrations after `revision`.
    async fn wait(&self, client: &Client, revision: i64) -> Result<(), ClientError> {
        let mut answers = client.watch_prefix(self.folder().as_bytes(), revision + 1).await?;
        loop {
            let answer = answers.message().await?.filter(|answer| !answer.canceled);
            let ended = || ClientError::Unreachable("the watch for other members was closed".to_owned());
            if !answer.ok_or_else(ended)?.events.is_empty() {
                return Ok(());
            }
        }
    }

    async fn in_time<T>(
        &self,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, ClientError> {
        let answer = tokio::time::timeout(self.request_timeout, call).await;
        let late = |_| ClientError::Unreachable("request timed out".to_owned());
        Ok(answer.map_err(late)??.into_inner())
    }
}

impl Entry {
    /// Parses a registration; `None` if it has no `NAME=URL` pair.
    fn read(row: KeyValue) -> Option<Entry> {
        let urls = String::from_utf8_lossy(&row.value).trim().to_owned();
        if !urls.contains('=') {
            tracing::warn!(urls, "invalid peer info returned from discovery service");
            return None;
        }
        Some(Entry { created: row.create_revision, key: row.key, urls })
    }
}

/// The first `size` registrations. Fails if the cluster is full without the member at `key`.
fn first(mut entries: Vec<Entry>, size: usize, key: &[u8]) -> Result<Vec<Entry>, DiscoveryError> {
    entries.truncate(size);
    if entries.len() == size && entries.iter().all(|entry| entry.key != key) {
        return Err(DiscoveryError::Full);
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_failure_allows_more_time_to_connect() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoints = vec![format!("https://{}", silent.local_addr().unwrap())];
        let store = ClientOptions { endpoints, trusts_anybody: true, ..ClientOptions::default() };
        let registry = Registry { token: "t".to_owned(), store, request_timeout: Duration::from_secs(5) };
        let myself = InitialMember { name: "a".to_owned(), peer_urls: Vec::new() };
        for (failures, want) in [(0, "within 5s"), (1, "within 10s"), (8, "within 80s")] {
            let error = registry.attempt(&myself, 1, failures).await.unwrap_err().to_string();
            assert!(error.contains(want), "{error}");
        }
    }
}
