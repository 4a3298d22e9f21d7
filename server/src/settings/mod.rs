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
    AutoCompaction, Config, FeatureGates, KEELSON_COMMIT, KEELSON_VERSION, ListenUrl, MetricsDetail, Resolver,
};
use crate::errors::ServeError;
use crate::http::Access;
use crate::logging::traces::Traces;
use crate::peers;
use crate::tls::{Tls, TlsSettings};
use crate::util::clock;

/// Keys that one entry of the log deletes at most: some milliseconds of work.
const PART_KEYS: usize = 4096;

/// Everything that a server needs to know.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Human-readable name of the member.
    pub name: String,
    /// Where its data is.
    pub data_dir: PathBuf,
    /// Where it listens.
    pub listen: ListenSettings,
    /// What a member without data is and becomes part of, or why it cannot start.
    pub bootstrap: Result<Origin, String>,
    /// How it reaches other members, and what it announces to them: its build, and the replication factor of a new cluster. It also has
    /// the compression of values.
    pub dialer: Dialer,
    /// Which changes of members are refused.
    pub member_rules: MemberRules,
    /// Make it the only member, whoever else there was.
    pub force_new_cluster: bool,
    /// Where other members reach it.
    pub peer_urls: Vec<String>,
    /// Where clients reach it.
    pub client_urls: Vec<String>,
    /// Interval of the leader's heartbeats, milliseconds.
    pub heartbeat_ms: u64,
    /// Election timeout, milliseconds.
    pub election_ms: u64,
    /// Most operations in a list of a transaction.
    pub max_txn_ops: usize,
    /// Largest request, bytes.
    pub max_request_bytes: usize,
    /// Keys that one entry of the log deletes at most; a larger deletion goes in parts.
    pub part_keys: usize,
    /// Space that keys may use, bytes; below 0: no limit.
    pub quota_bytes: i64,
    /// Bytes of the log kept only for members that are away.
    pub kept_log_bytes: u64,
    /// Interval of the leader's comparisons of what members have, milliseconds; 0: never.
    pub compare_ms: u64,
    /// Whether the NOSPACE alarm ends by itself, and class system may write within the reserve meanwhile.
    pub clears_alarms: bool,
    /// Raft groups that the cluster must have; 0: as many as it has.
    pub raft_groups: u32,
    /// How often all that is stored is read again; zero: never.
    pub scrub_interval: Duration,
    /// The calendar, milliseconds since 1970.
    pub wall_clock: fn() -> u64,
    /// Memory for answers that clients are slow to read, bytes.
    pub answer_bytes: usize,
    /// Gives the system back what the calling thread's allocator keeps for later.
    pub release_memory: fn(),
    /// Interval of progress notes, milliseconds.
    pub progress_interval_ms: u64,
    /// Compaction that the member does by itself.
    pub auto_compaction: AutoCompaction,
    /// Passwords and tokens.
    pub auth: AuthSettings,
    /// What is told of what goes on.
    pub observation: Observation,
    /// Where traces of calls are sent.
    pub traces: Option<Arc<Traces>>,
    /// Settings of the storage.
    pub engine: Options,
    /// Most shards, at least 1; there are never more than cores.
    pub shards_max: usize,
    /// End on SIGTERM and SIGINT.
    pub signals: bool,
}

/// What is told of what goes on, in metrics and in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Observation {
    /// Detail of the metrics.
    pub metrics: MetricsDetail,
    /// How long requests may take before they are told of.
    pub slow: SlowLimits,
    /// Features turned on or off, which are shown.
    pub feature_gates: FeatureGates,
}

impl Default for Observation {
    /// etcd's.
    fn default() -> Self {
        Observation {
            metrics: MetricsDetail::Basic,
            slow: SlowLimits { apply: Duration::from_millis(100), unary: Duration::from_millis(300) },
            feature_gates: FeatureGates::default(),
        }
    }
}

/// How long a call may take before it is told of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SlowLimits {
    /// For what is applied or read.
    pub apply: Duration,
    /// For any unary call.
    pub unary: Duration,
}

/// Where a server listens, and how it speaks there.
#[derive(Debug, Clone)]
pub struct ListenSettings {
    /// For gRPC, and for HTTP unless `client_http` has any.
    pub client: Vec<ListenUrl>,
    /// For HTTP clients only.
    pub client_http: Vec<ListenUrl>,
    /// For metrics and health only.
    pub metrics: Vec<ListenUrl>,
    /// For other members.
    pub peer: Vec<ListenUrl>,
    /// What clients' connections, and those to metrics, are encrypted with where that is asked for.
    pub tls: Option<Arc<Tls>>,
    /// The same for those of other members.
    pub peer_tls: Option<Arc<Tls>>,
    /// Who may ask for pages at `client` and `client_http`.
    pub access: Access,
    /// Whether the JSON gateway is there.
    pub has_gateway: bool,
    /// Whether profiles of the program are served.
    pub has_profiles: bool,
    /// Set SO_REUSEPORT.
    pub reuse_port: bool,
    /// Most streams of one connection.
    pub max_concurrent_streams: u32,
    /// Idle time after which a client is pinged; `None` for never.
    pub keepalive_interval: Option<Duration>,
    /// Time to wait for the answer to a ping; `None` for ever.
    pub keepalive_timeout: Option<Duration>,
    /// Least time that a client must let pass between its pings; zero for gRPC's default.
    pub keepalive_min_time: Duration,
}

impl Settings {
    /// The identity of a new member; a founder's has the replica sets of `--replication-factor`.
    ///
    /// # Errors
    /// [`ServeError::Config`] if the members do not form sets.
    pub(crate) fn new_identity(&self, origin: Origin, store_id: u64) -> Result<raft::Identity, ServeError> {
        let factor = self.dialer.replication_factor().filter(|_| origin.founds);
        let identity = raft::Identity::new(origin, store_id);
        let Some(factor) = factor else { return Ok(identity) };
        identity
            .with_replication_factor(factor)
            .map_err(|error| ServeError::Config(format!("--replication-factor: {error}")))
    }

    /// As [`Settings::new_identity`], for data that a member can take in only if it gets all keys.
    ///
    /// # Errors
    /// [`ServeError::Config`] if the flags describe several replica sets.
    pub(crate) fn undivided_identity(
        &self,
        origin: Origin,
        store_id: u64,
    ) -> Result<raft::Identity, ServeError> {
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

    /// The settings that `config` asks for. Reads the files of TLS. Before a first start it resolves names if this member is
    /// advertised and listed under different ones.
    ///
    /// # Errors
    /// [`ServeError::Config`] if numbers or the keys of tokens do not fit, [`ServeError::Tls`] if a file does not.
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
        let bootstrap =
            config.bootstrap_with(if is_restart { Resolver::OFFLINE } else { Resolver::patient() });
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
            dialer: peers::dialer(peer_tls)
                .announcing(
                    Build::new(KEELSON_VERSION, KEELSON_COMMIT).with_max_version(config.max_cluster_version),
                )
                .with_replication_factor(config.replication_factor)
                .with_compression(config.compression.clone()),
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
        })
    }

    /// How long a request may take before it is given up: etcd's 5 s and two election timeouts.
    pub(crate) fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + Duration::from_millis(self.election_ms.saturating_mul(2))
    }
}
