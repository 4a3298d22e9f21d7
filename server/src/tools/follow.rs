//! Streams all changes of another cluster, in revision order and without gaps.
//!
//! A watch of all keys delivers each revision in one response. After a disconnect, a new watch resumes at the
//! next revision, so no change is lost or duplicated.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use raft::ImportedChange;
use raft::request::KeyValue;
use tonic::Streaming;

use crate::client::{Client, ClientError, ClientOptions, interval};
use crate::protocol::pb::etcdserverpb::watch_request::RequestUnion;
use crate::protocol::pb::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use crate::protocol::pb::mvccpb;

/// How often a lost connection is made anew before it is given up, and the time between.
const TRIES: u32 = 120;
const TRY_EVERY: Duration = Duration::from_millis(500);

/// Why another store cannot be followed.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// It does not answer any more, or refuses.
    #[error(transparent)]
    Store(#[from] ClientError),
    /// It threw away changes before they were read.
    #[error(
        "history up to revision {0} was compacted before it was read; compact the source less often \
         (kube-apiserver: --etcd-compaction-interval, etcd: --auto-compaction-retention) and retry"
    )]
    Compacted(i64),
}

type Result<T> = std::result::Result<T, FollowError>;

/// See the module's text.
pub(crate) struct Follower {
    options: ClientOptions,
    client: Client,
    answers: Streaming<WatchResponse>,
    /// The newest that was given.
    revision: i64,
}

impl Follower {
    /// Begins behind `revision`.
    pub(crate) async fn connect(options: &ClientOptions, revision: i64) -> Result<Follower> {
        let (client, answers) = watch(options, revision + 1).await?;
        Ok(Follower { options: options.clone(), client, answers, revision })
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// The newest revision that was given.
    pub(crate) fn revision(&self) -> i64 {
        self.revision
    }

    /// The newest revision of the source.
    pub(crate) async fn source_revision(&mut self) -> Result<i64> {
        loop {
            match self.client.revision().await {
                Ok(revision) => return Ok(revision),
                Err(error) => self.connect_again(error).await?,
            }
        }
    }

    /// The next changes, of whole revisions. May be given up while it waits.
    pub(crate) async fn next(&mut self) -> Result<Vec<ImportedChange>> {
        loop {
            let answer = match self.answers.message().await {
                Ok(Some(answer)) => answer,
                Ok(None) => {
                    let ended = tonic::Status::unavailable("the watch was closed");
                    self.connect_again(ended.into()).await?;
                    continue;
                }
                Err(status) => {
                    self.connect_again(status.into()).await?;
                    continue;
                }
            };
            if answer.compact_revision > 0 {
                return Err(FollowError::Compacted(answer.compact_revision));
            }
            if answer.canceled {
                let reason = tonic::Status::failed_precondition(answer.cancel_reason);
                return Err(ClientError::from(reason).into());
            }
            if !answer.events.is_empty() {
                return Ok(self.changes(answer.events));
            }
        }
    }

    fn changes(&mut self, events: Vec<mvccpb::Event>) -> Vec<ImportedChange> {
        let mut sub = 0;
        let changes = events.into_iter().filter_map(|event| {
            let deleted = event.r#type == mvccpb::event::EventType::Delete as i32;
            let pair = event.kv?;
            let main = pair.mod_revision;
            sub = if main == self.revision { sub + 1 } else { 0 };
            self.revision = main;
            let mvccpb::KeyValue { key, create_revision, mod_revision, version, value, lease } = pair;
            let pair = if deleted {
                KeyValue { key, ..KeyValue::default() }
            } else {
                KeyValue { key, create_revision, mod_revision, version, value, lease }
            };
            Some(ImportedChange { revision: engine::Revision { main, sub }, pair, deleted })
        });
        changes.collect()
    }

    async fn connect_again(&mut self, mut error: ClientError) -> Result<()> {
        for _ in 0..TRIES {
            if !error.is_transient() {
                return Err(error.into());
            }
            match watch(&self.options, self.revision + 1).await {
                Ok((client, answers)) => {
                    (self.client, self.answers) = (client, answers);
                    return Ok(());
                }
                Err(again) => error = again,
            }
            tokio::time::sleep(TRY_EVERY).await;
        }
        Err(error.into())
    }
}

/// Connects, and watches all keys from `revision` on.
async fn watch(
    options: &ClientOptions,
    revision: i64,
) -> std::result::Result<(Client, Streaming<WatchResponse>), ClientError> {
    let client = Client::connect(options).await?;
    let (key, range_end) = interval(b"");
    let create =
        WatchCreateRequest { key, range_end, start_revision: revision, ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    // The watch lasts as long as more may be asked.
    let asked = stream::once(std::future::ready(create)).chain(stream::pending());
    let answers = client.watch().watch(asked).await?.into_inner();
    Ok((client, answers))
}
