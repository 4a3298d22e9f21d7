//! Where a cluster is read from: an API server, or manifests. Nothing is ever written.

pub mod clusterman;
pub(crate) mod document;
pub mod manifests;
pub mod server;
