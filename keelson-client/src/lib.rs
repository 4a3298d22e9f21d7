//! Interactive transactions for Keelson and etcd.
//!
//! etcd's `Txn` is a single request, so its comparisons and writes must be known in advance. With this crate a program reads from one
//! revision, decides what to write, and commits all its writes atomically.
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
//! Concurrency control is optimistic. Writes are buffered until the commit, a `Txn` that applies them unless a concurrent change
//! conflicts. Nothing is locked, so a program that crashes leaves nothing to clean up.
//!
//! | To | See |
//! | --- | --- |
//! | Connect with failover, TLS and a login | [`ClientBuilder`] |
//! | Retry a transaction after conflicts | [`Client::transact`]; under `tokio::spawn`, [`Client::transact_send`] |
//! | Read and write keys | [`Transaction`] |
//! | Choose which changes conflict | [`Isolation`] |
//! | Get the current revision, or read at an earlier one | [`Client::revision`], [`Client::begin_at`] |
//! | Find out whether a failed commit wrote anything | [`Error`] |

// Reading order: client, transaction, commit; then error, cluster, builder, transport.
mod builder;
mod client;
mod cluster;
mod commit;
mod error;
mod transaction;
mod transport;

pub use builder::ClientBuilder;
pub use client::{Client, TransactionGuard};
pub use commit::Isolation;
pub use error::{ConnectError, Error};
pub use transaction::Transaction;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
