//! The configuration as the rest of the server reads it: typed, complete, valid in itself.
//!
//! INVARIANTS
//! * Every field has its final value; nobody looks at flags, variables or files again.
//! * Nothing asks for what Keelson does not do.
//! * No secret is shown by `Debug`.

use std::path::PathBuf;
use std::time::Duration;

use super::allowed::Allowed;
use super::flags::ClusterState;
use super::gates::FeatureGates;
use super::notice::Notice;
use crate::auth::jwt::JwtSettings;
use crate::discovery::Discovery;
use crate::logging::LogConfig;
use crate::logging::traces::TraceSettings;
use crate::tls::TlsSettings;
use crate::values::members::InitialMember;
use crate::values::spelling::Remedies;
use crate::values::url::ListenUrl;

/// What one member needs to know to start.
#[derive(Debug, Clone)]
pub struct Config {
    /// Human-readable name. May be the default, which is warned about.
    pub name: String,
    /// Where data lives. Need not exist yet.
    pub data_dir: PathBuf,
    /// Keep the memory of the process out of swap.
    pub memory_mlock: bool,
    /// Import `data_dir` at start if it is etcd's.
    pub import_etcd_data: bool,
    /// Import `data_dir` if `etcdutl` has just restored it. Only `--import-etcd-data=false` turns that off.
    pub(crate) imports_restored: bool,
    /// How a refused start spells the settings that it recommends.
    pub remedies: Remedies,
    /// Where etcd kept its WAL, if not in its data directory. Only an import reads it.
    pub etcd_wal_dir: Option<PathBuf>,
    /// Without data, find out from the listed members whether to found a cluster or to join one.
    pub auto_join: bool,
    /// The member that forces a new cluster if all others are empty.
    pub auto_join_recover: Option<String>,

    /// For gRPC, and for HTTP too unless `listen_client_http_urls` has any. Never empty.
    pub(crate) listen_client_urls: Vec<ListenUrl>,
    /// For HTTP clients only. May be empty.
    pub(crate) listen_client_http_urls: Vec<ListenUrl>,
    /// For /metrics, /health, /livez and /readyz only. May be empty.
    pub(crate) listen_metrics_urls: Vec<ListenUrl>,
    /// For the status page. May be empty.
    pub listen_status_urls: Vec<ListenUrl>,
    /// For other members. Never empty.
    pub(crate) listen_peer_urls: Vec<ListenUrl>,
    /// What clients are told to connect to; sorted.
    pub(crate) advertise_client_urls: Vec<String>,
    /// What peers are told to connect to; sorted.
    pub initial_advertise_peer_urls: Vec<String>,
    /// For the listeners of clients and for metrics; `None` if none of them speaks TLS.
    pub(crate) client_tls: Option<TlsSettings>,
    /// For connections between members, both ways; `None` if no member is reached by TLS.
    pub(crate) peer_tls: Option<TlsSettings>,
    /// Set SO_REUSEPORT on listeners.
    pub(crate) socket_reuse_port: bool,

    /// The members a new cluster starts with, by name. Checked against name and advertised URLs by
    /// `Config::bootstrap`, and only then: a member with data goes by its data.
    pub(crate) initial_cluster: Vec<InitialMember>,
    /// Whether `--initial-cluster` lists them, rather than a default.
    pub has_initial_cluster: bool,
    /// Where those members are to be found instead. `initial_cluster` has this one alone then.
    pub discovery: Option<Discovery>,
    /// Whether a member without data starts a cluster or joins one.
    pub initial_cluster_state: ClusterState,
    /// Makes ids differ from those of another cluster with the same URLs.
    pub initial_cluster_token: String,
    /// Refuse membership changes that would lose the quorum.
    pub(crate) strict_reconfig_check: bool,
    /// Most learners the cluster may have.
    pub(crate) max_learners: usize,
    /// Make a cluster of this member alone, whoever else there was.
    pub force_new_cluster: bool,

    /// Time between heartbeats, in milliseconds. Above 0.
    pub(crate) heartbeat_interval_ms: u64,
    /// Election timeout in milliseconds. Invariant: 5 x heartbeat <= election <= 50000.
    pub(crate) election_timeout_ms: u64,

    /// Bytes of data above which NOSPACE is raised, as written: 0 is etcd's default, below 0 is no limit. See
    /// [`Config::quota_bytes`].
    pub(crate) quota_backend_bytes: i64,
    /// Most operations in a transaction.
    pub(crate) max_txn_ops: usize,
    /// Most bytes of a request.
    pub(crate) max_request_bytes: usize,
    /// Most streams of one connection.
    pub(crate) max_concurrent_streams: u32,
    /// Idle time after which the server pings a client; `None` for never.
    pub(crate) grpc_keepalive_interval: Option<Duration>,
    /// Time the server waits for the answer to its ping; `None` for ever.
    pub(crate) grpc_keepalive_timeout: Option<Duration>,
    /// Least time a client must let pass between its pings.
    pub(crate) grpc_keepalive_min_time: Duration,
    /// Serve the JSON gateway.
    pub(crate) enable_grpc_gateway: bool,
    /// Origins that browsers may call from.
    pub(crate) cors: Allowed,
    /// Host names that HTTP requests in the clear may be addressed to.
    pub(crate) host_whitelist: Allowed,

    /// What compaction the member does by itself.
    pub(crate) auto_compaction: AutoCompaction,
    /// Idle time after which a watch that asked for it gets a progress notification. At least 100 ms.
    pub(crate) watch_progress_notify_interval: Duration,
    /// Time to apply a request above which a warning is logged.
    pub(crate) warning_apply_duration: Duration,
    /// Time of a unary request above which a warning is logged.
    pub(crate) warning_unary_request_duration: Duration,
    /// Features turned on or off.
    pub feature_gates: FeatureGates,

    /// Cost of hashing a password, 4 to 31.
    pub(crate) bcrypt_cost: u32,
    /// How long a token lives that nobody uses.
    pub(crate) auth_token_ttl: Duration,
    /// How tokens are signed; `None` if the store knows them.
    pub(crate) jwt: Option<JwtSettings>,

    /// Detail of metrics.
    pub(crate) metrics: MetricsDetail,
    /// How to log.
    pub log: LogConfig,
    /// Where traces of calls are sent; `None` if there are none.
    pub(crate) traces: Option<TraceSettings>,
    /// Serve profiles of the program.
    pub(crate) has_profiles: bool,

    /// Bytes of memory for blocks read from tables.
    pub(crate) block_cache_bytes: u64,
    /// Bytes gathered in memory before they become a table.
    pub(crate) memtable_bytes: u64,
    /// Bytes of the log's newest entries kept in memory.
    pub(crate) log_tail_bytes: u64,
    /// Bytes of memory for answers that clients are slow to read.
    pub(crate) answer_memory_bytes: usize,
    /// Bytes of the log kept only for members that are away.
    pub(crate) kept_log_bytes: u64,
    /// The highest cluster version that this member allows.
    pub max_cluster_version: raft::FormatVersion,
    /// Raft groups that a new cluster begins with; 0: one, or as many as the cluster has.
    pub(crate) raft_groups: u32,
    /// Where the parts begin that they get in turn, in order.
    pub(crate) raft_boundaries: Vec<String>,
    /// Members of each replica set of a new cluster. With it, `initial_cluster` is in the order listed.
    pub replication_factor: Option<u32>,
    /// Which values are compressed.
    pub compression: engine::CompressionOptions,
    /// Bytes of a log segment.
    pub(crate) log_segment_bytes: u32,
    /// How often everything stored is read again; zero for never.
    pub(crate) scrub_interval: Duration,
    /// How often the leader compares what members have; zero for never.
    pub(crate) compare_interval: Duration,
    /// Whether the NOSPACE alarm stays on when there is space again, and leaves no reserve.
    pub(crate) nospace_alarm_stays: bool,

    /// The flags that were set, for a bug report.
    pub(crate) flags: super::ShownFlags,
    /// What to tell the operator once the log is open: settings without effect, misspelt variables, and the like.
    pub notices: Vec<Notice>,
}

impl Config {
    /// etcd's default quota.
    pub(crate) const DEFAULT_QUOTA_BYTES: u64 = 2 * 1024 * 1024 * 1024;

    /// The quota in bytes; `None` for no limit.
    pub(crate) fn quota_bytes(&self) -> Option<u64> {
        match self.quota_backend_bytes {
            0 => Some(Self::DEFAULT_QUOTA_BYTES),
            bytes => u64::try_from(bytes).ok(),
        }
    }
}

/// Compaction that the member does by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoCompaction {
    /// None.
    Off,
    /// Keep the history of this time.
    Periodic(Duration),
    /// Keep this many revisions. Above 0.
    Revisions(i64),
}

/// Detail of the metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricsDetail {
    /// Counters and gauges.
    Basic,
    /// Histograms of each gRPC method too.
    Extensive,
}
