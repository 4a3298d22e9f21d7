//! Counts gRPC calls by method and status code, as grpc-go's middleware does. A call starts once its request
//! is decoded. One that the client abandons ends as `Canceled`.
//!
//! The latency histograms have etcd's names. Those by request type, for range reads and for defragmentation
//! are always exported; those by gRPC method only with `--metrics=extensive`. All labeled series are resolved
//! in advance.

use std::sync::Arc;

use prometheus::{
    DEFAULT_BUCKETS, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, Registry,
};
use tokio::time::Instant;
use tonic::Code;

use super::{counters, doubling, gauge, histogram, register};
use crate::config::MetricsDetail;

/// Codes by number, as the label `grpc_code` spells them.
pub(crate) const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

macro_rules! methods {
    ($($method:ident = $service:literal, $name:literal, $kind:literal;)*) => {
        /// Every method that is served.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[allow(missing_docs, reason = "service and name")]
        pub enum Method { $($method),* }

        /// Service, name and type of each method, in the order of [`Method`].
        const METHODS: &[(&str, &str, &str)] = &[$(($service, $name, $kind)),*];

        /// Each method with its request path.
        const PATHS: &[(&str, Method)] = &[$((concat!("/", $service, "/", $name), Method::$method)),*];
    };
}

methods! {
    KvRange = "etcdserverpb.KV", "Range", "unary";
    KvRangeStream = "etcdserverpb.KV", "RangeStream", "server_stream";
    KvPut = "etcdserverpb.KV", "Put", "unary";
    KvDeleteRange = "etcdserverpb.KV", "DeleteRange", "unary";
    KvTxn = "etcdserverpb.KV", "Txn", "unary";
    KvCompact = "etcdserverpb.KV", "Compact", "unary";
    WatchWatch = "etcdserverpb.Watch", "Watch", "bidi_stream";
    LeaseGrant = "etcdserverpb.Lease", "LeaseGrant", "unary";
    LeaseRevoke = "etcdserverpb.Lease", "LeaseRevoke", "unary";
    LeaseKeepAlive = "etcdserverpb.Lease", "LeaseKeepAlive", "bidi_stream";
    LeaseTimeToLive = "etcdserverpb.Lease", "LeaseTimeToLive", "unary";
    LeaseLeases = "etcdserverpb.Lease", "LeaseLeases", "unary";
    ClusterMemberList = "etcdserverpb.Cluster", "MemberList", "unary";
    ClusterMemberAdd = "etcdserverpb.Cluster", "MemberAdd", "unary";
    ClusterMemberRemove = "etcdserverpb.Cluster", "MemberRemove", "unary";
    ClusterMemberUpdate = "etcdserverpb.Cluster", "MemberUpdate", "unary";
    ClusterMemberPromote = "etcdserverpb.Cluster", "MemberPromote", "unary";
    MaintenanceAlarm = "etcdserverpb.Maintenance", "Alarm", "unary";
    MaintenanceStatus = "etcdserverpb.Maintenance", "Status", "unary";
    MaintenanceDefragment = "etcdserverpb.Maintenance", "Defragment", "unary";
    MaintenanceHash = "etcdserverpb.Maintenance", "Hash", "unary";
    MaintenanceHashKv = "etcdserverpb.Maintenance", "HashKV", "unary";
    MaintenanceSnapshot = "etcdserverpb.Maintenance", "Snapshot", "server_stream";
    MaintenanceMoveLeader = "etcdserverpb.Maintenance", "MoveLeader", "unary";
    MaintenanceDowngrade = "etcdserverpb.Maintenance", "Downgrade", "unary";
    AuthEnable = "etcdserverpb.Auth", "AuthEnable", "unary";
    AuthDisable = "etcdserverpb.Auth", "AuthDisable", "unary";
    AuthStatus = "etcdserverpb.Auth", "AuthStatus", "unary";
    AuthAuthenticate = "etcdserverpb.Auth", "Authenticate", "unary";
    AuthUserAdd = "etcdserverpb.Auth", "UserAdd", "unary";
    AuthUserGet = "etcdserverpb.Auth", "UserGet", "unary";
    AuthUserList = "etcdserverpb.Auth", "UserList", "unary";
    AuthUserDelete = "etcdserverpb.Auth", "UserDelete", "unary";
    AuthUserChangePassword = "etcdserverpb.Auth", "UserChangePassword", "unary";
    AuthUserGrantRole = "etcdserverpb.Auth", "UserGrantRole", "unary";
    AuthUserRevokeRole = "etcdserverpb.Auth", "UserRevokeRole", "unary";
    AuthRoleAdd = "etcdserverpb.Auth", "RoleAdd", "unary";
    AuthRoleGet = "etcdserverpb.Auth", "RoleGet", "unary";
    AuthRoleList = "etcdserverpb.Auth", "RoleList", "unary";
    AuthRoleDelete = "etcdserverpb.Auth", "RoleDelete", "unary";
    AuthRoleGrantPermission = "etcdserverpb.Auth", "RoleGrantPermission", "unary";
    AuthRoleRevokePermission = "etcdserverpb.Auth", "RoleRevokePermission", "unary";
    Lock = "v3lockpb.Lock", "Lock", "unary";
    Unlock = "v3lockpb.Lock", "Unlock", "unary";
    ElectionCampaign = "v3electionpb.Election", "Campaign", "unary";
    ElectionProclaim = "v3electionpb.Election", "Proclaim", "unary";
    ElectionLeader = "v3electionpb.Election", "Leader", "unary";
    ElectionObserve = "v3electionpb.Election", "Observe", "server_stream";
    ElectionResign = "v3electionpb.Election", "Resign", "unary";
    GroupsRangeList = "keelsonpb.Groups", "RangeList", "unary";
    GroupsRangeSplit = "keelsonpb.Groups", "RangeSplit", "unary";
    GroupsRangeMerge = "keelsonpb.Groups", "RangeMerge", "unary";
    GroupsRangeMove = "keelsonpb.Groups", "RangeMove", "unary";
    GroupsGroupList = "keelsonpb.Groups", "GroupList", "unary";
    GroupsGroupLead = "keelsonpb.Groups", "GroupLead", "unary";
    GroupsGroupAdd = "keelsonpb.Groups", "GroupAdd", "unary";
    GroupsGroupRetire = "keelsonpb.Groups", "GroupRetire", "unary";
    BackupsCheckpoint = "keelsonpb.Backups", "Checkpoint", "bidi_stream";
    VersionsVersionList = "keelsonpb.Versions", "VersionList", "unary";
    PoliciesPolicyGet = "keelsonpb.Policies", "PolicyGet", "unary";
    PoliciesPolicySet = "keelsonpb.Policies", "PolicySet", "unary";
    GroupsRangeStats = "keelsonpb.Groups", "RangeStats", "unary";
    GroupsRangePlan = "keelsonpb.Groups", "RangePlan", "unary";
    GroupsRangePolicyGet = "keelsonpb.Groups", "RangePolicyGet", "unary";
    GroupsRangePolicySet = "keelsonpb.Groups", "RangePolicySet", "unary";
    SetsSetList = "keelsonpb.Sets", "SetList", "unary";
    SetsSetAdd = "keelsonpb.Sets", "SetAdd", "unary";
    SetsSetDrain = "keelsonpb.Sets", "SetDrain", "unary";
    SetsSetRemove = "keelsonpb.Sets", "SetRemove", "unary";
    SetsSetMemberAdd = "keelsonpb.Sets", "SetMemberAdd", "unary";
    SetsSetGroupAdd = "keelsonpb.Sets", "SetGroupAdd", "unary";
    SetsMovePace = "keelsonpb.Sets", "MovePace", "unary";
    SetsMoveCancel = "keelsonpb.Sets", "MoveCancel", "unary";
    SpaceUsage = "keelsonpb.Space", "SpaceUsage", "unary";
    SpaceKeyHistory = "keelsonpb.Space", "KeyHistory", "unary";
    BackupReportsBackupStored = "keelsonpb.BackupReports", "BackupStored", "unary";
    BackupLogLogEnd = "keelsonpb.BackupLog", "LogEnd", "unary";
    BackupLogLogPage = "keelsonpb.BackupLog", "LogPage", "unary";
    ActivityTop = "keelsonpb.Activity", "Top", "unary";
    ActivityDiagnose = "keelsonpb.Activity", "Diagnose", "unary";
}

impl Method {
    /// The method with the request path `path`.
    #[must_use]
    pub(crate) fn at(path: &str) -> Option<Method> {
        PATHS.iter().find(|(known, _)| *known == path).map(|(_, method)| *method)
    }

    /// The method's request path.
    #[must_use]
    pub fn path(self) -> &'static str {
        PATHS[self as usize].0
    }

    /// The full name of its service.
    pub(crate) fn service(self) -> &'static str {
        METHODS[self as usize].0
    }

    /// The static name of the service `name`, if it is served.
    pub(crate) fn service_named(name: &str) -> Option<&'static str> {
        METHODS.iter().map(|(service, ..)| *service).find(|service| *service == name)
    }

    /// Whether the method has one request and one response.
    #[must_use]
    pub(crate) fn is_unary(self) -> bool {
        METHODS[self as usize].2 == "unary"
    }

    /// Whether the method has a single request. Otherwise, requests are counted as they arrive.
    #[must_use]
    pub(crate) fn has_one_request(self) -> bool {
        METHODS[self as usize].2 != "bidi_stream"
    }

    /// The request type label in etcd's latency histograms, for the methods that have one.
    fn request_type(self) -> Option<&'static str> {
        Some(match self {
            Method::KvRange => "Range",
            Method::KvPut => "Put",
            Method::KvDeleteRange => "DeleteRange",
            Method::KvTxn => "Txn",
            Method::KvCompact => "Compaction",
            Method::LeaseGrant => "LeaseGrant",
            Method::LeaseRevoke => "LeaseRevoke",
            Method::MaintenanceAlarm => "Alarm",
            _ => return None,
        })
    }
}

#[derive(Debug)]
struct MethodCounters {
    started: IntCounter,
    /// Completed calls, by gRPC status code.
    handled: [IntCounter; CODES.len()],
    received: IntCounter,
    sent: IntCounter,
    is_unary: bool,
    has_one_request: bool,
    /// Latency histograms that are observed whatever the status code.
    times: Vec<Histogram>,
    /// Latency histograms in pairs: failed calls, then successful ones.
    outcomes: Vec<[Histogram; 2]>,
    /// The gauge of calls in progress. Only Defragment has one.
    under_way: Option<IntGauge>,
}

/// Counters of every method.
#[derive(Debug)]
pub(crate) struct GrpcMetrics {
    methods: Vec<Arc<MethodCounters>>,
    /// When the last compaction was, in seconds since 1970.
    pub(crate) compaction_last: IntGauge,
}

impl GrpcMetrics {
    pub(super) fn new(registry: &Registry, detail: MetricsDetail) -> Self {
        let compaction_last = gauge(
            registry,
            "etcd_debugging_mvcc_db_compaction_last",
            "The unix time of the last db compaction. Resets to 0 on start.",
        );
        let families = Families::new(registry, detail);
        let resolve = |(_, method): &(&str, Method)| Arc::new(families.counters(*method));
        GrpcMetrics { methods: PATHS.iter().map(resolve).collect(), compaction_last }
    }

    /// Counts the start of a call of `method`.
    #[must_use]
    pub(crate) fn begin(&self, method: Method) -> Handling {
        let counters = Arc::clone(&self.methods[method as usize]);
        counters.started.inc();
        if counters.has_one_request {
            counters.received.inc();
        }
        if let Some(under_way) = &counters.under_way {
            under_way.inc();
        }
        Handling { counters, code: Code::Cancelled, began: Instant::now() }
    }

    /// The highest-resolution latency histograms of `method`: for failed calls, then for successful ones.
    pub(crate) fn durations(&self, method: Method) -> Option<&[Histogram; 2]> {
        self.methods[method as usize].outcomes.last()
    }

    /// The counter of messages received by `method`. For streaming requests, where
    /// [`Method::has_one_request`] is false.
    #[must_use]
    pub(crate) fn received(&self, method: Method) -> IntCounter {
        self.methods[method as usize].received.clone()
    }

    /// The counter of messages sent by `method`. For streaming calls, where [`Method::is_unary`] is false.
    #[must_use]
    pub(crate) fn sent(&self, method: Method) -> IntCounter {
        self.methods[method as usize].sent.clone()
    }
}

/// The metric families from which each method's series are resolved.
struct Families {
    started: IntCounterVec,
    handled: IntCounterVec,
    received: IntCounterVec,
    sent: IntCounterVec,
    /// The histograms of call latency; `None` without `--metrics=extensive`.
    handling: Option<HistogramVec>,
    requests: HistogramVec,
    ranges: HistogramVec,
    defrags: Histogram,
    defrags_under_way: IntGauge,
}

impl Families {
    fn new(registry: &Registry, detail: MetricsDetail) -> Families {
        const METHOD: [&str; 3] = ["grpc_type", "grpc_service", "grpc_method"];
        let counters = |name, help, labels: &[&str]| counters(registry, name, help, labels);
        let histograms = |name, help, buckets: Vec<f64>, labels: &[&str]| {
            let options = HistogramOpts::new(name, help).buckets(buckets);
            register(registry, HistogramVec::new(options, labels).expect("a valid name and labels"))
        };
        Families {
            started: counters(
                "grpc_server_started_total",
                "Total number of RPCs started on the server.",
                &METHOD,
            ),
            handled: counters(
                "grpc_server_handled_total",
                "Total number of RPCs completed on the server, regardless of success or failure.",
                &["grpc_type", "grpc_service", "grpc_method", "grpc_code"],
            ),
            received: counters(
                "grpc_server_msg_received_total",
                "Total number of RPC stream messages received on the server.",
                &METHOD,
            ),
            sent: counters(
                "grpc_server_msg_sent_total",
                "Total number of gRPC stream messages sent by the server.",
                &METHOD,
            ),
            handling: (detail == MetricsDetail::Extensive).then(|| {
                histograms(
                    "grpc_server_handling_seconds",
                    "Histogram of response latency (seconds) of gRPC that had been application-level handled by the \
                     server.",
                    DEFAULT_BUCKETS.to_vec(),
                    &METHOD,
                )
            }),
            requests: histograms(
                "etcd_server_request_duration_seconds",
                "Response latency distribution in seconds for each type.",
                doubling(0.001).take(14).collect(),
                &["type", "success"],
            ),
            ranges: histograms(
                "etcd_server_range_duration_seconds",
                "The latency distributions of txn.Range",
                doubling(0.0001).take(20).collect(),
                &["success"],
            ),
            defrags: histogram(
                registry,
                "etcd_disk_backend_defrag_duration_seconds",
                "The latency distribution of backend defragmentation.",
                doubling(0.1).take(13).collect(),
            ),
            defrags_under_way: gauge(
                registry,
                "etcd_disk_defrag_inflight",
                "Whether or not defrag is active on the member. 1 means active, 0 means not.",
            ),
        }
    }

    fn counters(&self, method: Method) -> MethodCounters {
        let (service, name, kind) = METHODS[method as usize];
        let labels = [kind, service, name];
        let mut times: Vec<Histogram> =
            self.handling.iter().map(|handling| handling.with_label_values(&labels)).collect();
        let mut outcomes = Vec::new();
        if let Some(request) = method.request_type() {
            outcomes
                .push(["false", "true"].map(|success| self.requests.with_label_values(&[request, success])));
        }
        if method == Method::KvRange {
            outcomes.push(["false", "true"].map(|success| self.ranges.with_label_values(&[success])));
        }
        let is_defrag = method == Method::MaintenanceDefragment;
        if is_defrag {
            times.push(self.defrags.clone());
        }
        MethodCounters {
            started: self.started.with_label_values(&labels),
            handled: CODES.map(|code| self.handled.with_label_values(&[kind, service, name, code])),
            received: self.received.with_label_values(&labels),
            sent: self.sent.with_label_values(&labels),
            is_unary: method.is_unary(),
            has_one_request: method.has_one_request(),
            times,
            outcomes,
            under_way: is_defrag.then(|| self.defrags_under_way.clone()),
        }
    }
}

/// A call in progress; counted as handled when dropped.
#[derive(Debug)]
pub(crate) struct Handling {
    counters: Arc<MethodCounters>,
    /// The code to record on drop. It defaults to `Canceled`, since tonic drops the calls that clients
    /// abandon.
    code: Code,
    began: Instant,
}

impl Handling {
    /// Ends the call with `code`.
    pub(crate) fn end(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for Handling {
    fn drop(&mut self) {
        let counters = &self.counters;
        let is_ok = self.code == Code::Ok;
        counters.handled[self.code as usize].inc();
        if is_ok && counters.is_unary {
            counters.sent.inc();
        }
        if let Some(under_way) = &counters.under_way {
            under_way.dec();
        }
        if counters.times.is_empty() && counters.outcomes.is_empty() {
            return;
        }
        let took = self.began.elapsed().as_secs_f64();
        for time in &counters.times {
            time.observe(took);
        }
        for outcome in &counters.outcomes {
            outcome[usize::from(is_ok)].observe(took);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_counted_by_code_and_the_abandoned_as_canceled() {
        let grpc = GrpcMetrics::new(&Registry::new(), MetricsDetail::Extensive);
        let put = &grpc.methods[Method::KvPut as usize];
        grpc.begin(Method::KvPut).end(Code::Ok);
        grpc.begin(Method::KvPut).end(Code::Unauthenticated);
        drop(grpc.begin(Method::KvPut));
        assert_eq!(put.started.get(), 3);
        for (code, want, why) in
            [(0, 1, "ended well"), (1, 1, "abandoned"), (16, 1, "the last code"), (2, 0, "never given")]
        {
            assert_eq!(put.handled[code].get(), want, "{}: {why}", CODES[code]);
        }
        assert_eq!((put.received.get(), put.sent.get()), (3, 1), "only what ends well is answered");
        assert_eq!(put.times[0].get_sample_count(), 3, "all take time");
        let [failed, well] = &put.outcomes[0];
        assert_eq!((failed.get_sample_count(), well.get_sample_count()), (2, 1));
    }

    #[test]
    fn streams_are_counted_by_message_elsewhere() {
        let grpc = GrpcMetrics::new(&Registry::new(), MetricsDetail::Basic);
        grpc.begin(Method::WatchWatch).end(Code::Ok);
        grpc.begin(Method::KvRangeStream).end(Code::Ok);
        let counts = |method| (grpc.received(method).get(), grpc.sent(method).get());
        assert_eq!(counts(Method::WatchWatch), (0, 0));
        assert_eq!(counts(Method::KvRangeStream), (1, 0), "its one request is counted here");
        assert!(grpc.methods[Method::WatchWatch as usize].times.is_empty(), "nobody asked for it");
    }

    #[test]
    fn a_defragmentation_is_seen() {
        let grpc = GrpcMetrics::new(&Registry::new(), MetricsDetail::Basic);
        let defrag = &grpc.methods[Method::MaintenanceDefragment as usize];
        let under_way = defrag.under_way.as_ref().expect("it is shown");
        let handling = grpc.begin(Method::MaintenanceDefragment);
        assert_eq!(under_way.get(), 1);
        handling.end(Code::Ok);
        assert_eq!((under_way.get(), defrag.times[0].get_sample_count()), (0, 1));
    }

    #[test]
    fn paths_are_methods() {
        for (position, (path, method)) in PATHS.iter().enumerate() {
            assert_eq!((Method::at(path), method.path()), (Some(*method), *path));
            assert_eq!(*method as usize, position, "in the order of the methods");
        }
        assert_eq!(Method::at("/etcdserverpb.KV/Fetch"), None);
    }

    #[test]
    fn methods_are_named_as_in_the_protocol() {
        let facts = include_str!("../../../testdata/etcd-fields.txt");
        // Keelson's own methods are not in etcd's list.
        let etcds = METHODS.iter().filter(|(service, ..)| !service.starts_with("keelsonpb."));
        for (service, name, kind) in etcds {
            let line = facts.lines().find(|line| line.starts_with(&format!("method {service} {name} ")));
            let line = line.unwrap_or_else(|| panic!("etcd has no {service}/{name}"));
            let client = line.contains(&format!("{name} (stream "));
            let server = line.contains(") (stream ");
            let want = match (client, server) {
                (false, false) => "unary",
                (false, true) => "server_stream",
                (true, false) => "client_stream",
                (true, true) => "bidi_stream",
            };
            assert_eq!(*kind, want, "{service}/{name}");
        }
    }
}
