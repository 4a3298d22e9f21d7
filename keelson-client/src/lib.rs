//! Transactions over many requests, for programs that use etcd's API: on Keelson, and on etcd.
//!
//! etcd's own transaction is one request: what it compares and what it writes have to be known before. Here a program reads, decides
//! and writes as it goes along; what it has read stays as it was, and all that it writes takes effect at once, or not at all.
//!
//! ```no_run
//! use keelson_client::{Client, Error, Isolation};
//!
//! # async fn example() -> Result<(), Error> {
//! let channel = tonic::transport::Channel::from_static("http://127.0.0.1:2379").connect().await.expect("it is there");
//! let client = Client::new(channel);
//! let left = client
//!     .transact(Isolation::Serializable, async |transaction| {
//!         let apples = transaction.get("stock/apples").await?.map_or(0, |text| text[0] - b'0');
//!         transaction.put("stock/apples", apples.saturating_sub(1).to_string());
//!         Ok::<_, Error>(apples.saturating_sub(1))
//!     })
//!     .await?;
//! println!("{left} apples left");
//! # Ok(())
//! # }
//! ```
//!
//! HOW IT WORKS. The first read tells the store's revision, and all others are asked at that one. Writes stay here until the commit: one
//! request of etcd's, which compares the revisions of keys with those that were read ([`Isolation`]), and writes if they are the same.
//! Nothing is locked, and nobody has to clean up after a program that dies.
//!
//! READING ORDER: `transaction`; `commit`: what is compared.
//!
//! WHAT IT DOES NOT KNOW: endpoints, TLS, logins. A [`Channel`] is made with what tonic has for that.

mod commit;
mod transaction;

use std::time::Duration;

use keelson_proto::rpc::etcdserverpb::kv_client::KvClient;
use rand::Rng as _;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

pub use transaction::Transaction;

/// Longest pause before the second try; each further one may be twice as long.
const PAUSE: Duration = Duration::from_millis(4);
/// How often that doubles.
const DOUBLINGS_MAX: u32 = 6;

/// Why a transaction came to nothing.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// Another one got in its way. Nothing was written: begin again.
    #[error("transaction conflict; retry")]
    Conflict,
    /// It took so long that the revision which it reads was compacted. Nothing was written: begin again.
    #[error("the transaction's read revision was compacted; retry")]
    Expired,
    /// The connection broke, or a leader was lost, during the commit: nobody knows whether it has written. Read to find out.
    #[error("transaction commit outcome is unknown: {}", .0.message())]
    Unknown(Status),
    /// The store refused a request. Nothing was written.
    #[error("{}", .0.message())]
    Refused(#[from] Status),
}

/// What a transaction may rely on until it is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Nobody else has changed a key that it writes: the first committer wins, and no update is lost. Two transactions that each read
    /// what the other one writes can both be committed.
    Snapshot,
    /// Nobody else has changed anything that it has read, either. All that are committed did what they would have done one after the
    /// other.
    ///
    /// Each key that was read is compared, and stores allow so many comparisons in a request (`--max-txn-ops`, 128).
    Serializable,
}

/// A store. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Client {
    kv: KvClient<Channel>,
    token: Option<MetadataValue<Ascii>>,
}

impl Client {
    /// The store that a channel leads to.
    #[must_use]
    pub fn new(channel: Channel) -> Client {
        // A store says itself how much it gives at once.
        Client { kv: KvClient::new(channel).max_decoding_message_size(usize::MAX), token: None }
    }

    /// The same for somebody who has logged in: `token` is what `Authenticate` gave.
    #[must_use]
    pub fn with_token(self, token: MetadataValue<Ascii>) -> Client {
        Client { token: Some(token), ..self }
    }

    /// Begins a transaction. Nothing is asked before its first read.
    pub fn begin(&self, isolation: Isolation) -> Transaction {
        Transaction::new(self.clone(), isolation)
    }

    /// Runs `run` in a transaction and commits it; again from the beginning, after a pause, if another one got in the way.
    ///
    /// # Errors
    /// What `run` returns, and then nothing was written; [`Error::Unknown`] and [`Error::Refused`] from the commit.
    pub async fn transact<T, E: From<Error>>(
        &self,
        isolation: Isolation,
        mut run: impl AsyncFnMut(&mut Transaction) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut tries = 0;
        loop {
            let mut transaction = self.begin(isolation);
            match run(&mut transaction).await {
                // Whatever it made of that.
                Err(_) if transaction.is_expired() => {}
                Err(error) => return Err(error),
                Ok(result) => match transaction.commit().await {
                    Ok(_) => return Ok(result),
                    Err(Error::Conflict | Error::Expired) => {}
                    Err(error) => return Err(error.into()),
                },
            }
            tokio::time::sleep(pause(tries)).await;
            tries += 1;
        }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }
}

/// A time between none and the longest, so that those who met do not meet again.
#[expect(clippy::disallowed_methods, reason = "two programs must not draw the same")]
fn pause(tries: u32) -> Duration {
    let most = PAUSE * 2u32.pow(tries.min(DOUBLINGS_MAX));
    rand::rng().random_range(Duration::ZERO..=most)
}

/// Whether a store may have done what it answered so.
fn is_unknown(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Unknown | Code::DeadlineExceeded | Code::Cancelled)
}

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
