//! Runs real members, of Keelson or of etcd, on this machine: for the server's tests, `life` and `keelson-load`.
//!
//! It knows the flags that both servers share, and nothing of their API. It needs Linux, and no privilege.
//!
//! Reading order: [`port`], [`Member`] (flags), [`certificates`], [`Process`], [`Running`] (a process in a test),
//! [`Cluster`], `delay_line`, [`Proxy`] (a slow network), [`SlowSyncs`] (a slow disk).

#![allow(clippy::disallowed_methods, reason = "real processes, in real time")]

pub mod certificates;
mod cluster;
mod delay_line;
mod member;
mod ports;
mod process;
mod proxy;
mod running;
mod syncs;

pub use cluster::{Cluster, Launch};
pub use member::{Member, initial_cluster, path_flag};
pub use ports::{check_ports_free, port};
pub use process::Process;
pub use proxy::{Proxy, Silence};
pub use running::{Lines, READY, Running};
pub use rustix::process::Signal;
pub use syncs::SlowSyncs;
