//! Interactive transactions for Keelson and etcd.
//!
//! etcd's `Txn` is a single request, so its comparisons and writes must be known in advance. With this crate
//! a program reads from one revision, decides what to write, and commits all its writes atomically.
//!
//! ```no_run
//! use keelson_client::{Client, Error, Isolation};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::builder(["127.0.0.1:2379"]).connect().await?;
//! let is_mine = client
//!     .transact(Isolation::Serializable, async |transaction| {
//!         let is_free = transaction.get("job/owner").await?.is_none();
//!         if is_free {
//!             transaction.put("job/owner", "me");
//!         }
//!         Ok::<_, Error>(is_free)
//!     })
//!     .await?;
//! # Ok(())
//! # }
//! ```
//!
//! Concurrency control is optimistic. Writes are buffered until the commit, a `Txn` that applies them unless
//! a concurrent change conflicts. Nothing is locked, so a program that crashes leaves nothing to clean up.
//!
//! | To | See |
//! | --- | --- |
//! | Connect with failover, TLS and a login | [`ClientBuilder`] |
//! | Retry a transaction after conflicts | [`Client::transact`]; under `tokio::spawn`, [`Client::transact_send`] |
//! | Set a deadline, or get the revision of the commit | [`Client::transaction`] |
//! | Read and write keys | [`Transaction`]; for borrowed keys, [`IntoBytes`] |
//! | Read or delete a range | [`Transaction::range`], [`Transaction::delete_range`], [`KeyRange`] |
//! | Choose which changes conflict | [`Isolation`] |
//! | Get the current revision, or read at an earlier one | [`Client::revision`], [`Client::begin_at`] |
//! | Find out whether a failed commit wrote anything | [`Error`] |
//!
//! # Watches, leases and the rest
//!
//! For the rest of etcd's API, connect a second client, such as [`etcd-client`](https://docs.rs/etcd-client),
//! to the same endpoints. Revisions and lease IDs mean the same in both.
//!
//! ```ignore
//! let mut etcd = etcd_client::Client::connect(["127.0.0.1:2379"], None).await?;
//! let client = keelson_client::Client::builder(["127.0.0.1:2379"]).connect().await?;
//!
//! let lease = etcd.lease_grant(60, None).await?.id();
//! let registered = client
//!     .transaction(Isolation::Serializable)
//!     .run(async |transaction| {
//!         transaction.put_with_lease("app/workers/1", "idle", lease);
//!         transaction.prefix("app/workers/").await
//!     })
//!     .await?;
//!
//! // The watch continues from the state in `registered.value`, without a gap.
//! let options = etcd_client::WatchOptions::new().with_prefix().with_start_revision(registered.revision + 1);
//! let mut changes = etcd.watch("app/workers/", Some(options)).await?;
//! ```

// Reading order: client, retry, transaction, range_read, commit; key_range, into_bytes; error, cluster,
// member, delivery; builder, transport.
mod builder;
mod client;
mod cluster;
mod commit;
mod delivery;
mod error;
mod into_bytes;
mod key_range;
mod member;
mod range_read;
mod retry;
mod transaction;
mod transport;

pub use builder::ClientBuilder;
pub use client::Client;
pub use commit::Isolation;
pub use error::{ConnectError, Error};
pub use into_bytes::{Copied, IntoBytes, Moved};
pub use key_range::KeyRange;
pub use range_read::RangeRead;
pub use retry::{Committed, TransactionBuilder, TransactionGuard};
pub use transaction::Transaction;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
