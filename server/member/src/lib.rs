//! A running member: etcd's API on Keelson's store.
//!
//! READING ORDER (each imports only `server-base` and those before it, which the test in
//! `server/src/layers.rs` checks)
//! 1. [`metrics`]; `api`: the gRPC services; `gateway`: their JSON gateway; `http`: health, version and the
//!    status page.
//! 2. [`serve`]: start-up, requests, connections, the member and its background work.
//!
//! A request goes: socket → `serve::connection` → `serve::request` → `api` → [`raft::Store`], and back. Every
//! rule of etcd about keys, revisions, leases and watches is implemented by [`raft::Store`].

mod api;
mod gateway;
mod http;
pub mod metrics;
#[cfg(test)]
#[path = "../../../simtest/fuzz/mutate.rs"]
mod mutate;
pub mod serve;

use server_base::{
    auth, bolt, config, data_dir, descriptors, discovery, errors, health, import, logging, peers, protocol,
    recover, runtime, settings, tls, util, values,
};
