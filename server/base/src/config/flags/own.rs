//! Keelson's own section: what etcd has no word for. Variables begin with `KEELSON_`.

use crate::values::size::Size;
use crate::values::url::UrlList;
use crate::values::{GoDuration, Switch, Whole32, Words};

#[derive(clap::Args, Debug)]
#[command(next_help_heading = super::OWN_SECTION)]
pub(crate) struct OwnFlags {
    /// Size of the cache for table blocks.
    /// The default is at most 1/16 of the cgroup's memory limit.
    #[arg(long, default_value = "67108864")]
    pub(crate) block_cache_bytes: Size,
    /// Size at which the memtable is flushed to a table.
    /// The default is at most 1/16 of the cgroup's memory limit.
    #[arg(long, default_value = "67108864")]
    pub(crate) memtable_bytes: Size,
    /// Size of the in-memory cache of the newest log entries, which serves watches and reads.
    /// The default is at most 1/32 of the cgroup's memory limit.
    #[arg(long, default_value = "33554432")]
    pub(crate) log_tail_bytes: Size,
    /// Memory budget for responses that clients have not read yet. Above it, responses are sent in small chunks.
    /// The default is at most 1/8 of the cgroup's memory limit.
    #[arg(long, default_value = "268435456")]
    pub(crate) answer_memory_bytes: Size,
    /// Size of a log segment, the unit in which disk space is reused. From 1 MiB to 1 GiB. It is lowered to a sixteenth of
    /// --quota-backend-bytes or less.
    #[arg(long, default_value = "67108864")]
    pub(crate) log_segment_bytes: Size<u32>,
    /// Maximum amount of log retained for unavailable or lagging members. A member that falls further behind receives a snapshot
    /// from a peer. A member that is catching up may exceed it, within half of the free disk space.
    #[arg(long, default_value = "1073741824")]
    pub(crate) kept_log_bytes: Size,
    /// Interval between scrubs, which read all stored data to detect corruption. 0 disables scrubbing.
    #[arg(long, default_value = "168h0m0s")]
    pub(crate) scrub_interval: GoDuration,
    /// Interval between the leader's consistency checks across members. 0 disables them. A --corrupt-check-time greater than 0
    /// takes precedence.
    #[arg(long, default_value = "10m0s")]
    pub(crate) compare_interval: GoDuration,
    /// Handle the NOSPACE alarm as etcd does: it stays until it is disarmed, and rejects all puts and lease grants. By default it
    /// clears once space is available, and class system may write within a reserve. Set it on every member.
    #[arg(long, default_value = "false")]
    pub(crate) nospace_alarm_stays: Switch,
    /// If --data-dir is an etcd data directory, import it at startup and keep the member's identity. etcd's files are not
    /// modified. Unless this is set to false, a directory that etcdutl has just restored is imported without it.
    #[arg(long, default_value = "false")]
    pub(crate) import_etcd_data: Switch,
    /// If this member has no data, query the members in --initial-cluster: join their cluster, replacing this member's lost
    /// predecessor, or bootstrap a new cluster if all are empty. Set it on every member.
    #[arg(long, default_value = "false")]
    pub(crate) auto_join: Switch,
    /// With --auto-join, recover after a majority has lost its data: the member with this name runs `keelson recover` on its own
    /// data if all other listed members are empty. Writes that it does not have are lost.
    #[arg(long, default_value = "")]
    pub(crate) auto_join_recover: String,
    /// Highest cluster version to allow, so that an upgrade can be rolled back; at least 10. With 0, the version is raised once all members
    /// support a higher one.
    #[arg(long, default_value = "0")]
    pub(crate) max_cluster_version: Whole32,
    /// Number of raft groups in a new cluster, each with its own leader. 0 means one, or the number that the existing cluster
    /// has.
    #[arg(long, default_value = "0")]
    pub(crate) raft_groups: Whole32,
    /// Comma-separated initial split keys of a new cluster; the ranges are assigned to raft groups round-robin. Empty means
    /// twelve ranges suited to Kubernetes.
    #[arg(long, default_value = "")]
    pub(crate) raft_boundaries: Words,
    /// Members of each replica set in a new cluster: 3 or 5. The members of --initial-cluster form sets in the order listed, and each
    /// set stores only its own keys, in at least one raft group. 0 means one set of all members.
    #[arg(long, default_value = "0")]
    pub(crate) replication_factor: Whole32,
    /// Compress new values with zstd before they are replicated and stored. Clients see no difference.
    /// Set it alike on all members.
    #[arg(long, default_value = "true")]
    pub(crate) value_compression: Switch,
    /// Comma-separated key prefixes whose values are neither compressed nor used to train dictionaries. Kubernetes Secrets always are
    /// excluded. May be repeated. Set it alike on all members.
    #[arg(long, default_value = "")]
    pub(crate) value_compression_exclude: Words,
    /// URLs to listen on for the read-only status page. Empty disables it. https URLs use the TLS settings of the client port.
    #[arg(long, default_value = "")]
    pub(crate) listen_status_urls: UrlList,
    /// With --peer-cert-file and no --peer-trusted-ca-file, accept peer connections without a certificate, as etcd does. Anyone
    /// who can reach the peer port can then act as a member.
    #[arg(long, default_value = "false")]
    pub(crate) peer_insecure_accept_any: Switch,
    /// Comma-separated common names (CN) allowed in client certificates. An empty flag allows none.
    #[arg(long, default_value = "")]
    pub(crate) client_cert_allowed_cn: Words,
}
