//! Keelson's own section: what etcd has no word for. Variables begin with `KEELSON_`.

use crate::config::size::Size;
use crate::config::values::{GoDuration, Switch, Whole32, Words};

#[derive(clap::Args, Debug)]
#[command(next_help_heading = super::OWN_SECTION)]
pub(crate) struct OwnFlags {
    /// Bytes of memory for blocks read from tables.
    #[arg(long, default_value = "67108864")]
    pub(crate) block_cache_bytes: Size,
    /// Bytes of keys and versions gathered in memory before they become a table.
    #[arg(long, default_value = "67108864")]
    pub(crate) memtable_bytes: Size,
    /// Bytes of the log's newest entries kept in memory for watches and reads.
    #[arg(long, default_value = "33554432")]
    pub(crate) log_tail_bytes: Size,
    /// Bytes of memory for answers that clients are slow to read; while they take more, they are sent in small pieces.
    #[arg(long, default_value = "268435456")]
    pub(crate) answer_memory_bytes: Size,
    /// Bytes of a log segment, the unit in which disk space is reused; from 1 MiB to 1 GiB.
    #[arg(long, default_value = "67108864")]
    pub(crate) log_segment_bytes: Size<u32>,
    /// Bytes of the log kept only for members that are away; one that lacks more gets a copy of another's store when it is back.
    #[arg(long, default_value = "1073741824")]
    pub(crate) kept_log_bytes: Size,
    /// How often everything stored is read again in search of damage; 0 for never.
    #[arg(long, default_value = "168h0m0s")]
    pub(crate) scrub_interval: GoDuration,
    /// How often the leader compares what members have; 0 for never. etcd's --corrupt-check-time counts instead if it is above 0.
    #[arg(long, default_value = "10m0s")]
    pub(crate) compare_interval: GoDuration,
    /// Keep the NOSPACE alarm on until it is disarmed, as etcd does, also when there is space again.
    #[arg(long, default_value = "false")]
    pub(crate) nospace_alarm_stays: Switch,
    /// If --data-dir is a data directory of etcd, import it at start, with the member's identity. etcd's files stay unchanged.
    #[arg(long, default_value = "false")]
    pub(crate) import_etcd_data: Switch,
    /// Without data, query the members of --initial-cluster: join their cluster, replacing this member's lost predecessor, or found one
    /// if all of them are empty. Set it on every member.
    #[arg(long, default_value = "false")]
    pub(crate) auto_join: Switch,
    /// With --auto-join, after a majority has lost its data: the member with this name forces a new cluster from its own data, provided
    /// that all other listed members are empty. Writes that it lacks are lost.
    #[arg(long, default_value = "")]
    pub(crate) auto_join_recover: String,
    /// Hold the cluster version at this number or below, so that an upgrade can be rolled back; 0: raise it once all members support a
    /// higher one.
    #[arg(long, default_value = "0")]
    pub(crate) max_cluster_version: Whole32,
    /// Raft groups that a new cluster begins with, each with a leader of its own; 0: one, or as many as the cluster has. Tried in
    /// simulation; not for the only copy of anything yet.
    #[arg(long, default_value = "0")]
    pub(crate) raft_groups: Whole32,
    /// Keys at which the parts begin that the groups of a new cluster get in turn, separated by commas; empty: twelve parts that suit
    /// Kubernetes.
    #[arg(long, default_value = "")]
    pub(crate) raft_boundaries: Words,
    /// With --peer-cert-file and no --peer-trusted-ca-file, accept peer connections without any certificate, as etcd does. Anyone who
    /// can reach the peer port can then act as a member.
    #[arg(long, default_value = "false")]
    pub(crate) peer_insecure_accept_any: Switch,
    /// Common names that a client certificate may carry, separated by commas; empty allows all.
    #[arg(long, default_value = "")]
    pub(crate) client_cert_allowed_cn: Words,
}
