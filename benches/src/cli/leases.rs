//! Options of `leases`.

use clap::Args;

use crate::client::Endpoint;

/// Options of `leases`.
#[derive(Debug, Clone, Args)]
pub(crate) struct LeasesArgs {
    /// Client URL of the server.
    #[arg(long, default_value = "http://127.0.0.1:2379")]
    pub(crate) endpoint: Endpoint,
    /// Number of leases.
    #[arg(long, default_value_t = 100_000)]
    pub(crate) leases: u32,
    /// Seconds after the start at which all of them expire.
    #[arg(long, default_value_t = 3600)]
    pub(crate) expire_after: u32,
    /// Renew the leases of an earlier run once, instead of granting them.
    #[arg(long)]
    pub(crate) renew: bool,
}
