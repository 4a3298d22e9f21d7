//! Loads a cluster's state from an API server or from manifests. Read-only.

pub mod clusterman;
pub(crate) mod document;
pub mod manifests;
pub mod server;
