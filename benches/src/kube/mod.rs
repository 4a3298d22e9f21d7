//! `kubemix`: the load that a Kubernetes cluster of N nodes puts on its store, generated without a
//! kube-apiserver.
//!
//! Requests have kube-apiserver's shapes. Each write is a transaction on one key, guarded by its mod
//! revision. Each API server has one connection and one watch stream per resource. Lists are RangeStreams at
//! a fixed revision, consistent reads request a key that does not exist, and events are attached to shared
//! leases that expire.
//!
//! Arrivals are an open loop: node leases are renewed at fixed phases, and other actions follow a Poisson
//! process. The calls for one pod are sequential. Latency counts from when a call is sent, and the
//! generator's own delay is reported separately.
//!
//! Reading order: [`sizes`], [`objects`] (the key space), [`rates`] (arrival rates), [`tally`], [`calls`]
//! (the requests), [`life`] (pods and the other actions), [`stretch`] (results by interval), [`run`],
//! [`report`].

pub(crate) mod calls;
pub(crate) mod life;
pub(crate) mod objects;
pub(crate) mod rates;
pub(crate) mod report;
pub(crate) mod run;
pub(crate) mod sizes;
mod stretch;
pub(crate) mod tally;
