//! Section Member: names, listeners, timers, limits.

use crate::values::size::{SignedSize, Size};
use crate::values::url::UrlList;
use crate::values::{GoDuration, Signed, Switch, Whole, Whole32};

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Member")]
pub(crate) struct MemberFlags {
    /// Human-readable name of this member.
    #[arg(long, default_value = "default")]
    pub(crate) name: String,
    /// Path to the data directory. Empty means NAME.keelson in the working directory, or etcd's NAME.etcd if
    /// that has etcd's data, or if the first start has --import-etcd-data.
    #[arg(long, default_value = "")]
    pub(crate) data_dir: String,
    /// Path to etcd's dedicated WAL directory. Only an import of etcd's data reads it.
    #[arg(long, default_value = "")]
    pub(crate) wal_dir: String,
    /// Number of committed transactions between etcd's raft snapshots.
    #[arg(long, default_value = "10000")]
    pub(crate) snapshot_count: Whole,
    /// Interval between the leader's heartbeats, in milliseconds.
    #[arg(long, default_value = "100")]
    pub(crate) heartbeat_interval: Whole,
    /// Time in milliseconds without a heartbeat after which a follower starts an election. At least 5 heartbeat intervals, at
    /// most 50000.
    #[arg(long, default_value = "1000")]
    pub(crate) election_timeout: Whole,
    /// Shorten the first election timeout after startup.
    #[arg(long, default_value = "true")]
    pub(crate) initial_election_tick_advance: Switch,
    /// URLs to listen on for peer traffic.
    #[arg(long, default_value = "http://localhost:2380")]
    pub(crate) listen_peer_urls: UrlList,
    /// URLs to listen on for client traffic: gRPC, and HTTP unless --listen-client-http-urls is set.
    #[arg(long, default_value = "http://localhost:2379")]
    pub(crate) listen_client_urls: UrlList,
    /// URLs to listen on for HTTP client traffic only. If set, --listen-client-urls serves only gRPC.
    #[arg(long, default_value = "")]
    pub(crate) listen_client_http_urls: UrlList,
    /// Maximum number of snapshot files that etcd retains. Deprecated.
    #[arg(long, default_value = "5")]
    pub(crate) max_snapshots: Whole,
    /// Maximum number of WAL files that etcd retains.
    #[arg(long, default_value = "5")]
    pub(crate) max_wals: Whole,
    /// Lock the process's memory in RAM. Requires CAP_IPC_LOCK or an unlimited RLIMIT_MEMLOCK.
    #[arg(long, default_value = "false")]
    pub(crate) memory_mlock: Switch,
    /// Storage quota. Above it the member raises the NOSPACE alarm, and puts are rejected, except for a reserve for class
    /// system. 0 means 2 GiB; a negative value disables the quota.
    #[arg(long, default_value = "0")]
    pub(crate) quota_backend_bytes: SignedSize,
    /// Freelist type of etcd's bbolt backend.
    #[arg(long, default_value = "")]
    pub(crate) backend_bbolt_freelist_type: String,
    /// Maximum time before etcd commits a backend transaction.
    #[arg(long, default_value = "0s")]
    pub(crate) backend_batch_interval: GoDuration,
    /// Maximum number of operations in one of etcd's backend transactions.
    #[arg(long, default_value = "0")]
    pub(crate) backend_batch_limit: Signed,
    /// Maximum number of operations in a transaction.
    #[arg(long, default_value = "128")]
    pub(crate) max_txn_ops: Whole,
    /// Maximum size of a client request.
    #[arg(long, default_value = "1572864")]
    pub(crate) max_request_bytes: Size,
    /// Maximum number of concurrent streams per client connection.
    #[arg(long, default_value = "4294967295")]
    pub(crate) max_concurrent_streams: Whole32,
    /// Minimum interval between a client's keepalive pings. A client that repeatedly pings faster is disconnected. 0 means gRPC's
    /// default, 5m.
    #[arg(long, default_value = "5s")]
    pub(crate) grpc_keepalive_min_time: GoDuration,
    /// Idle time after which the server pings a client. 0 disables pings.
    #[arg(long, default_value = "2h")]
    pub(crate) grpc_keepalive_interval: GoDuration,
    /// Time to wait for a ping response before closing the connection. 0 means no timeout.
    #[arg(long, default_value = "20s")]
    pub(crate) grpc_keepalive_timeout: GoDuration,
    /// Set SO_REUSEPORT on listeners.
    #[arg(long, default_value = "false")]
    pub(crate) socket_reuse_port: Switch,
    /// Set SO_REUSEADDR on listeners.
    #[arg(long, default_value = "false")]
    pub(crate) socket_reuse_address: Switch,
    /// Serve the gRPC gateway (JSON over HTTP) under /v3/.
    #[arg(long, default_value = "true")]
    pub(crate) enable_grpc_gateway: Switch,
    /// Read timeout of peer connections. At least 5s.
    #[arg(long, default_value = "5s")]
    pub(crate) raft_read_timeout: GoDuration,
    /// Write timeout of peer connections. At least 5s.
    #[arg(long, default_value = "5s")]
    pub(crate) raft_write_timeout: GoDuration,
}
