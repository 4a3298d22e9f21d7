//! A Kubernetes operator that drains and replaces nodes according to policies, and can preview its plan.
//!
//! It does not depend on Keelson's store. Decisions are pure functions of the cluster's state and the time,
//! and come with their reasons. The modules that do I/O contain no decision logic.
//!
//! READING ORDER
//! 1. [`api`]: the custom resources; [`cluster`]: the model of a cluster.
//! 2. [`pdb`] and [`eviction`]: whether a pod can be evicted; [`plan`]: which nodes to drain, and when;
//!    [`lint`]: configuration checks.
//! 3. [`drain`]: the state machine of one drain; [`steer`]: coordination of all drains.
//! 4. [`source`]: reads a cluster; [`hands`]: modifies nodes and pods; [`control`]: the controller; [`run`]:
//!    one replica.
//! 5. [`drive`]: a drain from the command line; [`text`]: terminal output.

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
