//! Options of `unread`.

use clap::Args;

use super::positive;
use crate::client::Endpoint;
use crate::load::process::Processes;

/// Options of `unread`.
#[derive(Debug, Clone, Args)]
pub(crate) struct UnreadArgs {
    /// Client URL of the server.
    #[arg(long, default_value = "http://127.0.0.1:2379")]
    pub(crate) endpoint: Endpoint,
    /// PID of the server, whose memory is reported.
    #[arg(long)]
    pub(crate) server_pid: Processes,
    /// Number of streams of each type.
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) streams: u32,
    /// Number of TCP connections that the streams share.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) connections: u16,
    /// Start revision of the watches. 0 means the current revision, which requires a concurrent writer.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(i64).range(0..))]
    pub(crate) from: i64,
    /// Delay in seconds before each memory sample.
    #[arg(long, default_value_t = 5.0, value_parser = positive)]
    pub(crate) seconds: f64,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}
