//! Implements the `etcdserverpb.Maintenance` gRPC service: alarms, status, defragmentation, hashes,
//! snapshots, leadership transfer and downgrade.

use std::sync::Arc;

use raft::Store;
use raft::request::{Alarm, AlarmKind, Status as State};
use tonic::{Request, Response, Status};

use super::hash::{self, HashOfRevision};
use super::snapshot::Blobs;
use super::{Context, downgrade, snapshot};
use crate::metrics::grpc::Method;
use crate::metrics::store::size_in_use;
use crate::protocol::error::{Refusal, answer, status};
use crate::protocol::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::protocol::pb::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
    DowngradeInfo, DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest,
    HashResponse, MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest, StatusRequest, StatusResponse,
};
use crate::protocol::version;

/// etcd's default for `--quota-backend-bytes`.
const DEFAULT_QUOTA_BYTES: i64 = 2 * 1024 * 1024 * 1024;

#[derive(Debug, Clone)]
pub(crate) struct MaintenanceApi(pub(super) Arc<Context>);

impl MaintenanceApi {
    async fn execute_alarm(&self, request: AlarmRequest) -> Result<AlarmResponse, Status> {
        let kind = match AlarmType::try_from(request.alarm) {
            Ok(AlarmType::Nospace) => Some(AlarmKind::NoSpace),
            Ok(AlarmType::Corrupt) => Some(AlarmKind::Corrupt),
            Ok(AlarmType::None) | Err(_) => None,
        };
        let member = request.member_id;
        let alarms = match (AlarmAction::try_from(request.action), kind) {
            (Ok(AlarmAction::Get), kind) => {
                // `NONE` matches all alarms; an unknown type matches none.
                let is_any = request.alarm == AlarmType::None as i32;
                let wanted = |alarm: &Alarm| is_any || kind == Some(alarm.kind);
                self.0.store.alarms().into_iter().filter(wanted).collect()
            }
            (Ok(AlarmAction::Activate), Some(kind)) => {
                self.0.store.alarm_raise(Alarm { member, kind }).await.map_err(|error| status(&error))?
            }
            (Ok(AlarmAction::Deactivate), Some(kind)) => {
                self.0.store.alarm_clear(Alarm { member, kind }).await.map_err(|error| status(&error))?
            }
            // etcd ignores an unknown action, and an action without an alarm type.
            (Ok(AlarmAction::Activate | AlarmAction::Deactivate), None) | (Err(_), _) => Vec::new(),
        };
        Ok(AlarmResponse {
            header: self.0.header(self.0.store.revision()),
            alarms: alarms.into_iter().map(alarm_member).collect(),
        })
    }

    fn execute_status(&self) -> StatusResponse {
        let status = State { leader: self.0.store.reported_leader().unwrap_or(0), ..self.0.store.status() };
        let mut errors = errors(&status);
        errors.extend(self.0.store.check_available().err().map(|error| answer(&error).1.into_owned()));
        let quota = self.0.limits.quota_bytes;
        StatusResponse {
            header: self.0.header(status.revision),
            version: version::ETCD.to_owned(),
            db_size: status.db_size,
            leader: status.leader,
            raft_index: status.raft_index,
            raft_term: status.raft_term,
            raft_applied_index: status.raft_applied_index,
            errors,
            db_size_in_use: size_in_use(&status),
            is_learner: status.is_learner,
            storage_version: version::STORAGE.to_owned(),
            db_size_quota: if quota == 0 { DEFAULT_QUOTA_BYTES } else { quota },
            downgrade_info: Some(DowngradeInfo::default()),
        }
    }

    async fn execute_hash_kv(&self, store: &Store, request: HashKvRequest) -> Result<HashKvResponse, Status> {
        let failed = |error: raft::Error| status(&error);
        let compacted = self.0.store.status().compacted;
        if let Some(known) = self.0.hashes.before_compaction(request.revision, compacted) {
            return Ok(self.hash_kv_answer(known, self.0.store.revision()));
        }
        let timer = self.0.metrics.hash_kv_times.start_timer();
        let history = store.open_history(request.revision).await.map_err(failed)?;
        let (hash, history) = self.0.readers.read(hash::hash_kv(history)).await.map_err(failed)?;
        timer.observe_duration();
        let hash = HashOfRevision { hash, revision: history.revision(), compacted: history.compacted() };
        self.0.hashes.remember(hash);
        Ok(self.hash_kv_answer(hash, history.newest()))
    }

    fn hash_kv_answer(&self, hash: HashOfRevision, newest: i64) -> HashKvResponse {
        HashKvResponse {
            header: self.0.header(newest),
            hash: hash.hash,
            compact_revision: hash.compacted,
            hash_revision: hash.revision,
        }
    }

    /// Transfers leadership. As in etcd, the response has no header.
    async fn execute_move_leader(&self, request: MoveLeaderRequest) -> Result<MoveLeaderResponse, Status> {
        let (store, target) = (&self.0.store, request.target_id);
        if store.status().leader != store.member_id() {
            return Err(Refusal::NotLeader.into());
        }
        let can_lead = store.members().iter().any(|member| member.id == target && !member.is_learner);
        if !can_lead {
            return Err(Refusal::BadLeaderTransferee.into());
        }
        store.move_leader(target).await.map_err(|_| Refusal::LeaderTransfer)?;
        Ok(MoveLeaderResponse { header: None })
    }
}

/// The gRPC methods.
impl MaintenanceApi {
    pub(super) async fn alarm(
        &self,
        request: Request<AlarmRequest>,
    ) -> Result<Response<AlarmResponse>, Status> {
        let call = self.0.begin(Method::MaintenanceAlarm, request.metadata())?;
        if request.get_ref().action != AlarmAction::Get as i32
            && let Err(error) = self.0.asked_by(request.extensions()).check_root()
        {
            return call.answer(Err(status(&error)));
        }
        call.answer(self.execute_alarm(request.into_inner()).await)
    }

    pub(super) async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        let call = self.0.begin(Method::MaintenanceStatus, request.metadata())?;
        call.answer(Ok(self.execute_status()))
    }

    pub(super) async fn defragment(
        &self,
        request: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        let call = self.0.begin(Method::MaintenanceDefragment, request.metadata())?;
        let mut copies = crate::data_dir::other_copies(&self.0.checkpoints.data_dir);
        if self.0.spools.are_in_use() {
            copies.push("a long JSON response is in a temporary file; wait for its end");
        }
        // Merges reclaim space continuously; this reclaims the rest. As in etcd, the response has no header.
        let done = self.0.store.defragment_beside(copies).await.map_err(|error| status(&error));
        call.answer(done.map(|()| DefragmentResponse { header: None }))
    }

    pub(super) async fn hash(&self, request: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        let call = self.0.begin(Method::MaintenanceHash, request.metadata())?;
        let timer = self.0.metrics.hash_times.start_timer();
        let store = self.0.asked_by(request.extensions());
        let hashed = hash::hash_all(&store, &self.0.readers).await.map_err(|error| status(&error));
        timer.observe_duration();
        call.answer(hashed.map(|(hash, revision)| HashResponse { header: self.0.header(revision), hash }))
    }

    pub(super) async fn hash_kv(
        &self,
        request: Request<HashKvRequest>,
    ) -> Result<Response<HashKvResponse>, Status> {
        let call = self.0.begin(Method::MaintenanceHashKv, request.metadata())?;
        let store = self.0.asked_by(request.extensions());
        call.answer(self.execute_hash_kv(&store, request.into_inner()).await)
    }

    pub(super) async fn snapshot(
        &self,
        request: Request<SnapshotRequest>,
    ) -> Result<Response<Blobs>, Status> {
        let call = self.0.begin(Method::MaintenanceSnapshot, request.metadata())?;
        match snapshot::begin(&self.0, self.0.asked_by(request.extensions()), call).await {
            Ok(blobs) => Ok(Response::new(blobs)),
            Err((call, status)) => call.answer(Err(status)),
        }
    }

    pub(super) async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        let call = self.0.begin(Method::MaintenanceMoveLeader, request.metadata())?;
        call.answer(self.execute_move_leader(request.into_inner()).await)
    }

    pub(super) async fn downgrade(
        &self,
        request: Request<DowngradeRequest>,
    ) -> Result<Response<DowngradeResponse>, Status> {
        let call = self.0.begin(Method::MaintenanceDowngrade, request.metadata())?;
        let answer = downgrade::answer(request.get_ref()).map_err(Status::from);
        let header = self.0.header(self.0.store.revision());
        call.answer(answer.map(|answer| DowngradeResponse { header, ..answer }))
    }
}

/// The `errors` field of a Status response, as etcd fills it. It must not contain mere warnings: Cluster API
/// and kubeadm treat a member with any entry as unhealthy.
fn errors(status: &State) -> Vec<String> {
    let mut errors = Vec::new();
    if status.leader == 0 {
        errors.push("etcdserver: no leader".to_owned());
    }
    errors.extend(status.alarms.iter().map(|alarm| alarm_text(*alarm)));
    errors
}

pub(super) fn alarm_member(alarm: Alarm) -> AlarmMember {
    let kind = match alarm.kind {
        AlarmKind::NoSpace => AlarmType::Nospace,
        AlarmKind::Corrupt => AlarmType::Corrupt,
    };
    AlarmMember { member_id: alarm.member, alarm: kind as i32 }
}

/// Formats an alarm as Go prints the protobuf message, which omits a member ID of 0.
fn alarm_text(alarm: Alarm) -> String {
    let kind = match alarm.kind {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    };
    if alarm.member == 0 {
        format!("alarm:{kind}")
    } else {
        format!("memberID:{} alarm:{kind}", alarm.member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_says_what_is_wrong() {
        let alarm = Alarm { member: 7, kind: AlarmKind::NoSpace };
        let fine = State { leader: 1, ..State::default() };
        for (status, want) in [
            (fine.clone(), None),
            (State { leader: 0, ..fine.clone() }, Some("etcdserver: no leader")),
            (State { alarms: vec![alarm], ..fine.clone() }, Some("memberID:7 alarm:NOSPACE")),
            (State { log_held_bytes: u64::MAX, ..fine }, None),
        ] {
            assert_eq!(errors(&status), Vec::from_iter(want));
        }
    }
}
