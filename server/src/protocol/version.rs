//! Defines the etcd server, cluster and storage versions that Keelson reports. Clients enable features based
//! on them.

/// The version of etcd whose API this is.
pub const ETCD: &str = "3.7.3";
/// The etcd cluster version that is reported to clients.
pub const CLUSTER: &str = "3.7.0";
/// [`CLUSTER`] as `Downgrade` and a metric show it.
pub const CLUSTER_SHORT: &str = "3.7";
/// The etcd storage version that is reported to clients.
pub const STORAGE: &str = "3.7.0";
