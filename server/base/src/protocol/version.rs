//! Defines the etcd server, cluster and storage versions that Keelson reports. Clients enable features based
//! on them.

/// The etcd version whose API Keelson implements.
pub const ETCD: &str = "3.7.3";
/// The etcd cluster version that is reported to clients.
pub const CLUSTER: &str = "3.7.0";
/// [`CLUSTER`] without the patch number, for the `Downgrade` response and the cluster version metric.
pub const CLUSTER_SHORT: &str = "3.7";
/// The etcd storage version that is reported to clients.
pub const STORAGE: &str = "3.7.0";
