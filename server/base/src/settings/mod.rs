//! Defines the settings that a server starts with: the validated configuration, without the process-wide
//! options.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use engine::Options;
use engine::log::LogOptions;
use raft::{Build, Dialer, MemberRules, Origin};

use crate::auth::AuthSettings;
use crate::auth::jwt::Jwt;
use crate::config::{
    Allowed, AutoCompaction, Config, FeatureGates, KEELSON_COMMIT, KEELSON_VERSION, ListenUrl, MetricsDetail,
    Resolver, ShownFlags,
};
use crate::errors::ServeError;
use crate::logging::traces::Traces;
use crate::peers;
use crate::tls::{Tls, TlsSettings};
use crate::util::clock;

/// Maximum number of keys that one log entry deletes. Deleting that many takes a few milliseconds.
const PART_KEYS: usize = 4096;
/// Maximum number of changes that one step of a lagging watcher reads from the index. Finding that many takes about 0.1 ms.
const NARROW_CHANGES_MAX: usize = 1024;

/// The validated settings of a server.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Human-readable name of the member.
    pub name: String,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The listeners and their options.
    pub listen: ListenSettings,
    /// The identity and cluster of a member that starts without data, or why it cannot start without data.
    pub bootstrap: Result<Origin, String>,
    /// Connects to other members, and announces this member's build.
    pub dialer: Dialer,
    /// The size of a new cluster's replica sets; `None` for one set.
    pub replication_factor: Option<u32>,
    /// How values are compressed.
    pub compression: engine::CompressionOptions,
    /// The rules by which membership changes are rejected.
    pub member_rules: MemberRules,
    /// Whether to remove all other members, and start as a single-member cluster.
    pub force_new_cluster: bool,
    /// The advertised peer URLs.
    pub peer_urls: Vec<String>,
    /// The advertised client URLs.
    pub client_urls: Vec<String>,
    /// Interval of the leader's heartbeats, milliseconds.
    pub heartbeat_ms: u64,
    /// Election timeout, milliseconds.
    pub election_ms: u64,
    /// Maximum number of operations in each list of a transaction (`--max-txn-ops`).
    pub max_txn_ops: usize,
    /// Largest request, bytes.
    pub max_request_bytes: usize,
    /// Maximum number of keys that one log entry deletes; a larger deletion is split.
    pub part_keys: usize,
    /// As [`raft::StoreConfig::narrow_changes_max`].
    pub narrow_changes_max: usize,
    /// Space that keys may use, bytes; below 0: no limit.
    pub quota_bytes: i64,
    /// Maximum bytes of the log that are retained only for unavailable members.
    pub kept_log_bytes: u64,
    /// Interval at which the leader compares the members' data, milliseconds; 0: never.
    pub compare_ms: u64,
    /// Whether the NOSPACE alarm ends by itself, and class system may write within the reserve meanwhile.
    pub clears_alarms: bool,
    /// Number of raft groups that the cluster must have; 0 accepts any number.
    pub raft_groups: u32,
    /// Interval between scrubs of all stored data; zero: never.
    pub scrub_interval: Duration,
    /// Returns the wall time, in Unix milliseconds.
    pub wall_clock: fn() -> u64,
    /// Memory budget for responses that clients are slow to read, bytes.
    pub answer_bytes: usize,
    /// Returns the unused memory of the calling thread's allocator to the OS.
    pub release_memory: fn(),
    /// Interval of watch progress notifications, milliseconds.
    pub progress_interval_ms: u64,
    /// The auto-compaction mode.
    pub auto_compaction: AutoCompaction,
    /// Passwords and tokens.
    pub auth: AuthSettings,
    /// The settings of metrics and of the slow request log.
    pub observation: Observation,
    /// Where traces of calls are sent.
    pub traces: Option<Arc<Traces>>,
    /// Settings of the storage.
    pub engine: Options,
    /// Maximum number of shards, at least 1. The number of cores also limits the shards.
    pub shards_max: usize,
    /// Whether to shut down on SIGTERM and SIGINT.
    pub signals: bool,
    /// The flags that were set, for a bug report.
    pub flags: ShownFlags,
}

/// The settings of metrics and of the slow request log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Observation {
    /// Detail of the metrics.
    pub metrics: MetricsDetail,
    /// The thresholds for logging slow requests.
    pub slow: SlowLimits,
    /// The feature gates, which are exported as metrics.
    pub feature_gates: FeatureGates,
}

impl Default for Observation {
    /// etcd's defaults.
    fn default() -> Self {
        Observation {
            metrics: MetricsDetail::Basic,
            slow: SlowLimits { apply: Duration::from_millis(100), unary: Duration::from_millis(300) },
            feature_gates: FeatureGates::default(),
        }
    }
}

/// The durations above which a call is logged as slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SlowLimits {
    /// The slow-request threshold for calls that apply an entry or read keys.
    pub apply: Duration,
    /// The slow-request threshold for any unary call.
    pub unary: Duration,
}

/// A server's listeners, and their TLS and HTTP options.
#[derive(Debug, Clone)]
pub struct ListenSettings {
    /// The URLs that serve gRPC, and also HTTP if `client_http` is empty.
    pub client: Vec<ListenUrl>,
    /// The URLs that serve only HTTP clients.
    pub client_http: Vec<ListenUrl>,
    /// The URLs that serve only metrics and health checks.
    pub metrics: Vec<ListenUrl>,
    /// The URLs that serve other members.
    pub peer: Vec<ListenUrl>,
    /// TLS for the client and metrics listeners that require it.
    pub tls: Option<Arc<Tls>>,
    /// TLS for peer connections.
    pub peer_tls: Option<Arc<Tls>>,
    /// The allow-lists of hosts, for HTTP requests at `client` and `client_http`, and of browsers' origins.
    pub access: Access,
    /// Whether the JSON gateway is served.
    pub has_gateway: bool,
    /// Whether CPU profiles are served.
    pub has_profiles: bool,
    /// Set SO_REUSEPORT.
    pub reuse_port: bool,
    /// Maximum number of concurrent streams on one connection.
    pub max_concurrent_streams: u32,
    /// Idle time after which a client is pinged; `None` for never.
    pub keepalive_interval: Option<Duration>,
    /// Time to wait for a ping's acknowledgement; `None` for no limit.
    pub keepalive_timeout: Option<Duration>,
    /// Minimum time between a client's pings; zero for gRPC's default.
    pub keepalive_min_time: Duration,
}

/// The allow-lists for hosts and origins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    /// Names that requests may be addressed to.
    pub hosts: Allowed,
    /// Origins of the web pages whose requests are served.
    pub origins: Allowed,
}

impl Settings {
    /// The identity of a new member; a founder's has the replica sets of `--replication-factor`.
    ///
    /// # Errors
    /// [`ServeError::Config`] if the members do not form sets.
    pub fn new_identity(&self, origin: Origin, store_id: u64) -> Result<raft::Identity, ServeError> {
        let factor = self.replication_factor.filter(|_| origin.founds);
        let identity = raft::Identity::new(origin, store_id);
        let Some(factor) = factor else { return Ok(identity) };
        identity
            .with_replication_factor(factor)
            .map_err(|error| ServeError::Config(format!("--replication-factor: {error}")))
    }

    /// How to complete a store that this member is to start on.
    pub fn finish_options(&self, bump: raft::Bump) -> raft::FinishOptions {
        raft::FinishOptions { bump, source_cluster_id: 0, drops_unusable_pins: true }
    }

    /// As [`Settings::new_identity`], for data that can be imported only into a single replica set.
    ///
    /// # Errors
    /// [`ServeError::Config`] if the flags describe several replica sets.
    pub fn undivided_identity(&self, origin: Origin, store_id: u64) -> Result<raft::Identity, ServeError> {
        let identity = self.new_identity(origin, store_id)?;
        if identity.replication_factor().is_none() {
            return Ok(identity);
        }
        Err(ServeError::Config(
            "only a snapshot file can be imported into several replica sets; save one with `etcdctl snapshot save` and use \
             `keelson import`, or start with one set and add more with `keelson sets add`"
                .to_owned(),
        ))
    }

    /// Builds the settings from `config`, and reads the TLS files. Before a first start it resolves host
    /// names, if this member is advertised and listed under different ones.
    ///
    /// # Errors
    /// [`ServeError::Config`] for an out-of-range number or invalid JWT keys; [`ServeError::Tls`] for an
    /// invalid TLS file.
    pub fn from_config(config: &Config) -> Result<Settings, ServeError> {
        let quota_bytes = match config.quota_bytes() {
            Some(bytes) => i64::try_from(bytes)
                .map_err(|_| ServeError::Config("--quota-backend-bytes is too large".to_owned()))?,
            None => -1,
        };
        // Dead space counts against the quota until its segment is full and flushed.
        let share_of_quota =
            |parts: u64| 1 << (config.quota_bytes().unwrap_or(u64::MAX) / parts).max(64 << 10).ilog2();
        let open = |tls: &Option<TlsSettings>| tls.clone().map(Tls::open).transpose();
        let tls = open(&config.client_tls)?;
        let peer_tls = open(&config.peer_tls)?.map(Arc::new);
        let jwt = config.jwt.as_ref().map(Jwt::open).transpose();
        let jwt = jwt.map_err(|error| ServeError::Config(format!("--auth-token: {error}")))?;
        let traces = config.traces.as_ref().map(Traces::open).transpose();
        let traces =
            traces.map_err(|error| ServeError::Config(format!("--distributed-tracing-address: {error}")))?;
        // A restart ignores these flags, and must not wait for their names.
        let is_restart = crate::data_dir::has_member(&config.data_dir);
        let bootstrap = config.bootstrap(if is_restart { Resolver::OFFLINE } else { Resolver::patient() });
        Ok(Settings {
            name: config.name.clone(),
            auto_compaction: config.auto_compaction,
            data_dir: config.data_dir.clone(),
            listen: ListenSettings {
                client: config.listen_client_urls.clone(),
                client_http: config.listen_client_http_urls.clone(),
                metrics: config.listen_metrics_urls.clone(),
                peer: config.listen_peer_urls.clone(),
                tls: tls.map(Arc::new),
                peer_tls: peer_tls.clone(),
                access: Access { hosts: config.host_whitelist.clone(), origins: config.cors.clone() },
                has_gateway: config.enable_grpc_gateway,
                has_profiles: config.has_profiles,
                reuse_port: config.socket_reuse_port,
                max_concurrent_streams: config.max_concurrent_streams,
                keepalive_interval: config.grpc_keepalive_interval,
                keepalive_timeout: config.grpc_keepalive_timeout,
                keepalive_min_time: config.grpc_keepalive_min_time,
            },
            bootstrap: bootstrap.map_err(|error| error.to_string()),
            dialer: peers::dialer(peer_tls).announcing(
                Build::new(KEELSON_VERSION, KEELSON_COMMIT).with_max_version(config.max_cluster_version),
            ),
            replication_factor: config.replication_factor,
            compression: config.compression.clone(),
            member_rules: MemberRules {
                strict: config.strict_reconfig_check,
                learners_max: config.max_learners,
            },
            force_new_cluster: config.force_new_cluster,
            peer_urls: config.initial_advertise_peer_urls.clone(),
            client_urls: config.advertise_client_urls.clone(),
            heartbeat_ms: config.heartbeat_interval_ms,
            election_ms: config.election_timeout_ms,
            max_txn_ops: config.max_txn_ops,
            max_request_bytes: config.max_request_bytes,
            answer_bytes: config.answer_memory_bytes,
            release_memory: || {},
            part_keys: PART_KEYS,
            narrow_changes_max: NARROW_CHANGES_MAX,
            quota_bytes,
            raft_groups: config.raft_groups,
            kept_log_bytes: config.kept_log_bytes,
            compare_ms: u64::try_from(config.compare_interval.as_millis()).unwrap_or(u64::MAX),
            clears_alarms: !config.nospace_alarm_stays,
            scrub_interval: config.scrub_interval,
            wall_clock: clock::wall_time_ms,
            progress_interval_ms: u64::try_from(config.watch_progress_notify_interval.as_millis())
                .unwrap_or(u64::MAX),
            auth: AuthSettings {
                bcrypt_cost: config.bcrypt_cost,
                token_ttl: config.auth_token_ttl,
                jwt: jwt.map(Arc::new),
            },
            observation: Observation {
                metrics: config.metrics,
                slow: SlowLimits {
                    apply: config.warning_apply_duration,
                    unary: config.warning_unary_request_duration,
                },
                feature_gates: config.feature_gates,
            },
            traces,
            engine: Options {
                log: LogOptions {
                    segment_bytes: config
                        .log_segment_bytes
                        .min(u32::try_from(share_of_quota(16)).unwrap_or(u32::MAX)),
                    tail_bytes: config.log_tail_bytes,
                    ..LogOptions::default()
                },
                log_bytes_max_since_flush: Options::default()
                    .log_bytes_max_since_flush
                    .min(share_of_quota(4)),
                memtable_bytes_max: config.memtable_bytes,
                block_cache_bytes: config.block_cache_bytes,
                ..Options::default()
            },
            shards_max: usize::MAX,
            signals: true,
            flags: config.flags.clone(),
        })
    }

    /// The request timeout: as in etcd, 5 s plus two election timeouts.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + Duration::from_millis(self.election_ms.saturating_mul(2))
    }
}
