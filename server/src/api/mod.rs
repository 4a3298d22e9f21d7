//! etcd's gRPC services: protobuf in, typed requests to the store, protobuf out. Nothing is decided here.
//!
//! * [`codec`]: messages on the wire; `nested`: transactions inside transactions.
//! * `translate`: protobuf ↔ typed, field by field.
//! * `call`: what every call passes: counted, metadata checked, header of the answer.
//! * `deadline`: enforces `grpc-timeout`.
//! * `unary`: one request, one answer, for what is called most: KV. All else passes through tonic.
//! * one file for each service: `kv`, `watch`, `lease`, `cluster`, `maintenance`, `auth`; `range`: KV's two ranges, on `rows`, which
//!   puts messages of any length on the wire piece by piece; `framing`: how such messages look there; `hash`, `snapshot`,
//!   `downgrade`: what `maintenance` needs for these; `readers`: where the whole history is read; `apart`: answers that are made there.
//! * `activity`: who loads the cluster; `accounted`: what it learns of each request of KV.
//! * `recipes`: locks and elections, which are made of the others' calls.
//! * `space`: what takes the space; `backup_reports`: a client has stored a backup.
//! * `groups`, `sets`, `backups`, `policies`: what etcd does not have: raft groups and their keys; replica sets; a member's files; admission control.
//!
//! A stream of answers is a state that makes the next answer when it is asked for one: the connection asks
//! when it can send, so a slow client holds back the reading, and nothing is queued for it. No task is
//! spawned for a call.

mod accounted;
mod activity;
mod apart;
mod auth;
mod backup_reports;
mod backups;
mod call;
mod cluster;
pub mod codec;
pub(crate) mod deadline;
mod downgrade;
mod framing;
mod groups;
mod hash;
mod kv;
mod lease;
mod maintenance;
mod nested;
mod policies;
mod range;
mod readers;
mod recipes;
mod reconciler;
mod rows;
mod sets;
mod snapshot;
mod space;
mod translate;
mod unary;
mod versions;
mod watch;

use std::pin::Pin;
use std::sync::Arc;

use raft::policy::Client;
use raft::{Store, WatchQuota};
use tonic::body::Body;
use tonic::codec::CompressionEncoding;

use crate::auth::Logins;
use crate::checkpoints::Checkpoints;
use crate::flag::Flag;
use crate::http::metrics::Metrics;
use crate::pb::etcdserverpb::auth_server::AuthServer;
use crate::pb::etcdserverpb::cluster_server::ClusterServer;
use crate::pb::etcdserverpb::lease_server::LeaseServer;
use crate::pb::etcdserverpb::maintenance_server::MaintenanceServer;
use crate::pb::keelsonpb::activity_server::ActivityServer;
use crate::pb::keelsonpb::backup_reports_server::BackupReportsServer;
use crate::pb::keelsonpb::backups_server::BackupsServer;
use crate::pb::keelsonpb::groups_server::GroupsServer;
use crate::pb::keelsonpb::policies_server::PoliciesServer;
use crate::pb::keelsonpb::sets_server::SetsServer;
use crate::pb::keelsonpb::space_server::SpaceServer;
use crate::pb::keelsonpb::versions_server::VersionsServer;
use crate::pb::v3electionpb::election_server::ElectionServer;
use crate::pb::v3lockpb::lock_server::LockServer;

use activity::ActivityApi;
use auth::AuthApi;
pub(crate) use auth::permission_of;
use backup_reports::BackupReportsApi;
use backups::BackupsApi;
use cluster::ClusterApi;
use groups::GroupsApi;
pub use hash::AskedHashes;
pub(crate) use hash::Hasher;
use lease::LeaseApi;
use maintenance::MaintenanceApi;
pub(crate) use nested::NestedTxn;
use policies::PoliciesApi;
pub(crate) use readers::Readers;
use recipes::{ElectionApi, LockApi};
use sets::SetsApi;
pub(crate) use snapshot::StoredLease;
use space::SpaceApi;
pub(crate) use translate::{delete_range, pair, put, txn};
use versions::VersionsApi;

/// What gRPC adds to etcd's request limit, bytes.
const MESSAGE_OVERHEAD: usize = 512 * 1024;

/// What the services of one shard share.
#[derive(Debug)]
pub struct Context {
    /// The shard's handle of the store. It may do everything: for what needs no permission, or was looked at before.
    pub store: Store,
    /// The same for a client that says nothing of itself.
    pub public: Store,
    /// Who is calling.
    pub logins: Arc<Logins>,
    /// The member's metrics.
    pub metrics: Arc<Metrics>,
    /// Makes copies of the member's files.
    pub(crate) checkpoints: Checkpoints,
    /// Reads the whole history, apart from everything else.
    pub(crate) readers: Readers,
    /// Hashes that clients were told.
    pub hashes: Arc<AskedHashes>,
    /// Limits and figures from the configuration.
    pub limits: Limits,
    /// Set once the server is on its way down.
    pub stopping: Flag,
    /// Set while there has been no leader for so long that streams that ask for one must end.
    pub leaderless: Flag,
}

/// What the configuration says of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Largest request, bytes.
    pub max_request_bytes: usize,
    /// Space that keys may use, bytes, as shown to clients.
    pub quota_bytes: i64,
}

/// The services of one shard, to be cloned for a call.
#[derive(Debug, Clone)]
pub struct Services {
    context: Arc<Context>,
    largest: usize,
    pub(crate) lease: LeaseServer<LeaseApi>,
    pub(crate) cluster: ClusterServer<ClusterApi>,
    pub(crate) maintenance: MaintenanceServer<MaintenanceApi>,
    pub(crate) auth: AuthServer<AuthApi>,
    pub(crate) lock: LockServer<LockApi>,
    pub(crate) election: ElectionServer<ElectionApi>,
    pub(crate) space: SpaceServer<SpaceApi>,
    pub(crate) backup_reports: BackupReportsServer<BackupReportsApi>,
    pub(crate) activity: ActivityServer<ActivityApi>,
    pub(crate) groups: GroupsServer<GroupsApi>,
    pub(crate) sets: SetsServer<SetsApi>,
    pub(crate) policies: PoliciesServer<PoliciesApi>,
    pub(crate) versions: VersionsServer<VersionsApi>,
    pub(crate) backups: BackupsServer<BackupsApi>,
}

impl Services {
    /// The services of a shard.
    #[must_use]
    pub fn new(context: Context) -> Self {
        let largest = context.limits.max_request_bytes.saturating_add(MESSAGE_OVERHEAD);
        let context = Arc::new(context);
        macro_rules! service {
            ($server:ident, $api:ident) => {
                $server::new($api(Arc::clone(&context)))
                    .max_decoding_message_size(largest)
                    .accept_compressed(CompressionEncoding::Gzip)
                    .send_compressed(CompressionEncoding::Gzip)
            };
        }
        Services {
            lease: service!(LeaseServer, LeaseApi),
            cluster: service!(ClusterServer, ClusterApi),
            maintenance: service!(MaintenanceServer, MaintenanceApi),
            auth: service!(AuthServer, AuthApi),
            lock: service!(LockServer, LockApi),
            election: service!(ElectionServer, ElectionApi),
            space: service!(SpaceServer, SpaceApi),
            backup_reports: service!(BackupReportsServer, BackupReportsApi),
            activity: service!(ActivityServer, ActivityApi),
            groups: service!(GroupsServer, GroupsApi),
            sets: service!(SetsServer, SetsApi),
            policies: service!(PoliciesServer, PoliciesApi),
            versions: service!(VersionsServer, VersionsApi),
            backups: service!(BackupsServer, BackupsApi),
            context,
            largest,
        }
    }

    /// Bytes that a message of a client may have.
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.largest
    }

    /// Who does what takes long.
    pub(crate) fn readers(&self) -> Readers {
        self.context.readers.clone()
    }

    /// Serves a stream of Watch, within the `quota` of its connection.
    pub(crate) fn watch<B>(
        &self,
        request: http::Request<B>,
        quota: WatchQuota,
    ) -> impl Future<Output = http::Response<Body>> + use<B>
    where
        B: http_body::Body + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>> + Send,
    {
        watch::answer(Arc::clone(&self.context), request, self.largest, quota)
    }

    /// Answers a call of KV; `None` if it has no such method.
    pub(crate) fn kv<B: unary::Received>(
        &self,
        request: http::Request<B>,
        client: Client,
    ) -> Option<Pin<Box<dyn Future<Output = unary::Answered> + Send>>> {
        kv::answer(Arc::clone(&self.context), request, self.largest, client)
    }
}
