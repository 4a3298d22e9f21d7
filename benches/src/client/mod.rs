//! A lean gRPC client for any etcd endpoint, straight on `h2`: one connection is one TCP stream and one task.
//!
//! It knows gRPC framing and the requests that the tool sends, and nothing of load or checking. It does not
//! reconnect, retry or time out: whoever measures wants to see each failure.
//!
//! Reading order: [`wire`] (messages), [`failure`], [`coalesce`] (one write system call for a batch of frames),
//! `tls`, [`connection`] (unary calls), `requests`, [`stream`] (watch), [`fields`] (answers read in place),
//! [`skim`] (long lists).

pub(crate) mod coalesce;
pub(crate) mod connection;
pub(crate) mod failure;
pub(crate) mod fields;
mod requests;
#[cfg(test)]
pub(crate) mod scripted;
pub(crate) mod skim;
pub(crate) mod stream;
pub(crate) mod tls;
pub(crate) mod wire;

pub(crate) use connection::{Connection, Endpoint};
pub(crate) use failure::Failure;
pub(crate) use requests::{Leadership, head_revision};
