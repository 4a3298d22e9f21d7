//! Drains and recycles the nodes of a Kubernetes cluster, by policies, and says beforehand what it would do.
//!
//! It knows Kubernetes and nothing of Keelson's store. What decides is pure: a cluster and a time go in, decisions with their
//! reasons come out. What reads and writes is thin, and decides nothing.
//!
//! Reading order: [`api`] (the kinds that people write), [`cluster`] (what is known of a cluster), [`pdb`] and [`eviction`]
//! (what would become of a pod), [`plan`] (which nodes go, and when), [`lint`], [`drain`] (one node, step by step);
//! [`steer`] (all drains together); then [`source`] (where a cluster is read from), [`hands`] (what changes it), [`control`] (what
//! carries all of that out), [`run`] (a replica); [`drive`] and [`text`] are for people at a terminal.

pub mod api;
pub mod cluster;
pub mod control;
mod desired;
pub mod drain;
pub mod drive;
mod error;
mod error_budget;
mod events;
pub mod eviction;
pub mod hands;
pub mod lease;
pub mod lint;
pub mod metrics;
pub mod pdb;
pub mod plan;
mod probes;
pub mod provider;
mod proxy;
pub mod report;
pub mod run;
pub mod source;
pub mod steer;
pub mod text;
mod version;
mod window;

pub use error::{Error, with_sources};
