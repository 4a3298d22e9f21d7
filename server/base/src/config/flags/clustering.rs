//! Section Clustering: who the members are, and what they keep of history.

use std::str::FromStr;

use crate::values::url::UrlList;
use crate::values::{GoDuration, Signed, Switch, ValueError, Words};

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Clustering")]
pub(crate) struct ClusteringFlags {
    /// Peer URLs that this member advertises to the rest of the cluster.
    #[arg(long, default_value = "http://localhost:2380")]
    pub(crate) initial_advertise_peer_urls: UrlList,
    /// Members of the initial cluster, as comma-separated NAME=URL pairs. Empty means a single-member cluster. Ignored once the
    /// member has data.
    #[arg(long, default_value = DEFAULT_INITIAL_CLUSTER)]
    pub(crate) initial_cluster: String,
    /// 'new' to bootstrap a cluster, 'existing' to join one that this member was added to. Ignored once the member has data.
    #[arg(long, default_value = "new")]
    pub(crate) initial_cluster_state: ClusterState,
    /// Bootstrap token. Clusters with the same URLs and different tokens get different cluster and member IDs.
    #[arg(long, default_value = "etcd-cluster")]
    pub(crate) initial_cluster_token: String,
    /// Client URLs that this member advertises. Required if --listen-client-urls is set by flag or environment variable.
    #[arg(long, default_value = "http://localhost:2379")]
    pub(crate) advertise_client_urls: UrlList,
    /// Token of the cluster in the discovery service.
    #[arg(long, default_value = "")]
    pub(crate) discovery_token: String,
    /// Comma-separated endpoints of the discovery service.
    #[arg(long, default_value = "")]
    pub(crate) discovery_endpoints: Words,
    /// Dial timeout for the discovery service.
    #[arg(long, default_value = "2s")]
    pub(crate) discovery_dial_timeout: GoDuration,
    /// Request timeout for the discovery service.
    #[arg(long, default_value = "5s")]
    pub(crate) discovery_request_timeout: GoDuration,
    /// Interval between keepalive pings to the discovery service.
    #[arg(long, default_value = "2s")]
    pub(crate) discovery_keepalive_time: GoDuration,
    /// Timeout of a keepalive ping to the discovery service.
    #[arg(long, default_value = "6s")]
    pub(crate) discovery_keepalive_timeout: GoDuration,
    /// Connect to the discovery service without TLS.
    #[arg(long, default_value = "true")]
    pub(crate) discovery_insecure_transport: Switch,
    /// Skip verification of the discovery service's certificate.
    #[arg(long, default_value = "false")]
    pub(crate) discovery_insecure_skip_tls_verify: Switch,
    /// Client certificate file for the discovery service.
    #[arg(long, default_value = "")]
    pub(crate) discovery_cert: String,
    /// Private key file for --discovery-cert.
    #[arg(long, default_value = "")]
    pub(crate) discovery_key: String,
    /// CA bundle used to verify the discovery service's certificate.
    #[arg(long, default_value = "")]
    pub(crate) discovery_cacert: String,
    /// User name for the discovery service.
    #[arg(long, default_value = "")]
    pub(crate) discovery_user: String,
    /// Password for the discovery service.
    #[arg(long, default_value = "")]
    pub(crate) discovery_password: String,
    /// Behavior when discovery fails. Only 'exit' is supported.
    #[arg(long, default_value = "exit")]
    pub(crate) discovery_fallback: DiscoveryFallback,
    /// DNS domain whose SRV records list the initial members.
    #[arg(long, default_value = "")]
    pub(crate) discovery_srv: String,
    /// Suffix of the SRV service name used in DNS discovery.
    #[arg(long, default_value = "")]
    pub(crate) discovery_srv_name: String,
    /// Reject membership changes that would cause quorum loss.
    #[arg(long, default_value = "true")]
    pub(crate) strict_reconfig_check: Switch,
    /// Run raft's pre-vote phase before an election.
    #[arg(long, default_value = "true")]
    pub(crate) pre_vote: Switch,
    /// History that auto-compaction retains: a duration ('5m'; a bare number is hours) or a number of revisions. 0 disables
    /// auto-compaction.
    #[arg(long, default_value = "0")]
    pub(crate) auto_compaction_retention: String,
    /// Interpret --auto-compaction-retention as a duration ('periodic') or a number of revisions ('revision').
    #[arg(long, default_value = "periodic")]
    pub(crate) auto_compaction_mode: String,
    /// Maximum number of learners in the cluster.
    #[arg(long, default_value = "1")]
    pub(crate) max_learners: Signed,
    /// Deprecation stage of etcd's v2 store. Deprecated.
    #[arg(long, default_value = "write-only")]
    pub(crate) v2_deprecation: StoreV2Deprecation,
}

/// What --initial-cluster is when nobody sets it.
pub(crate) const DEFAULT_INITIAL_CLUSTER: &str = "default=http://localhost:2380";

/// Whether a member without data starts a cluster or joins one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterState {
    /// It starts one.
    New,
    /// It joins one.
    Existing,
}

impl FromStr for ClusterState {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        match text {
            "new" => Ok(ClusterState::New),
            "existing" => Ok(ClusterState::Existing),
            _ => Err(ValueError::new("invalid value: expected new or existing")),
        }
    }
}

/// What to do when discovery fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiscoveryFallback {
    Exit,
    /// etcd's version 2 proxy, gone since long.
    Proxy,
}

impl FromStr for DiscoveryFallback {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        match text {
            "exit" => Ok(DiscoveryFallback::Exit),
            "proxy" => Ok(DiscoveryFallback::Proxy),
            _ => Err(ValueError::new("invalid value: expected exit")),
        }
    }
}

/// The phases etcd knows, whose choice it ignores.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoreV2Deprecation;

impl FromStr for StoreV2Deprecation {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        const PHASES: [&str; 4] = ["write-only", "write-only-skip-check", "write-only-drop-data", "gone"];
        match text.split(',').find(|phase| !PHASES.contains(phase)) {
            Some(unknown) => {
                Err(ValueError::new(format!("invalid value {unknown:?}: expected {}", PHASES.join(" or "))))
            }
            None => Ok(StoreV2Deprecation),
        }
    }
}
