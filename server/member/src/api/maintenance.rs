//! Implements the `etcdserverpb.Maintenance` gRPC service: alarms, status, defragmentation, hashes,
//! snapshots, leadership transfer and downgrade.

use std::sync::Arc;

use raft::request::{Alarm, AlarmKind, Status as State};
use tonic::{Request, Response, Status};

use super::erased::{Outcome, UnaryCall};
use super::hash::{self, HashOfRevision};
use super::snapshot::Blobs;
use super::{Context, downgrade, snapshot};
use crate::metrics::grpc::Method;
use crate::metrics::store::size_in_use;
use crate::protocol::error::{Refusal, answer};
use crate::protocol::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::protocol::pb::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
    DowngradeInfo, DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest,
    HashResponse, MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest, StatusRequest, StatusResponse,
};
use crate::protocol::version;

/// etcd's default for `--quota-backend-bytes`.
const DEFAULT_QUOTA_BYTES: i64 = 2 * 1024 * 1024 * 1024;

pub(super) async fn alarm(call: &UnaryCall, request: AlarmRequest) -> Outcome<AlarmResponse> {
    if request.action != AlarmAction::Get as i32 {
        call.caller.check_root()?;
    }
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
            call.store.alarms().into_iter().filter(wanted).collect()
        }
        (Ok(AlarmAction::Activate), Some(kind)) => call.store.alarm_raise(Alarm { member, kind }).await?,
        (Ok(AlarmAction::Deactivate), Some(kind)) => call.store.alarm_clear(Alarm { member, kind }).await?,
        // etcd ignores an unknown action, and an action without an alarm type.
        (Ok(AlarmAction::Activate | AlarmAction::Deactivate), None) | (Err(_), _) => Vec::new(),
    };
    Ok(AlarmResponse {
        header: call.header(call.store.revision()),
        alarms: alarms.into_iter().map(alarm_member).collect(),
    })
}

pub(super) async fn member_status(context: &Context, _: StatusRequest) -> Outcome<StatusResponse> {
    let status = State { leader: context.store.reported_leader().unwrap_or(0), ..context.store.status() };
    let mut errors = errors(&status);
    errors.extend(context.store.check_available().err().map(|error| answer(&error).1.into_owned()));
    let quota = context.limits.quota_bytes;
    Ok(StatusResponse {
        header: context.header(status.revision),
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
    })
}

pub(super) async fn hash_kv(call: &UnaryCall, request: HashKvRequest) -> Outcome<HashKvResponse> {
    let compacted = call.store.status().compacted;
    if let Some(known) = call.hashes.before_compaction(request.revision, compacted) {
        return Ok(hash_kv_answer(call, known, call.store.revision()));
    }
    let timer = call.metrics.hash_kv_times.start_timer();
    let history = call.caller.open_history(request.revision).await?;
    let (hash, history) = call.readers.read(hash::hash_kv(history)).await?;
    timer.observe_duration();
    let hash = HashOfRevision { hash, revision: history.revision(), compacted: history.compacted() };
    call.hashes.remember(hash);
    Ok(hash_kv_answer(call, hash, history.newest()))
}

fn hash_kv_answer(context: &Context, hash: HashOfRevision, newest: i64) -> HashKvResponse {
    HashKvResponse {
        header: context.header(newest),
        hash: hash.hash,
        compact_revision: hash.compacted,
        hash_revision: hash.revision,
    }
}

/// Transfers leadership. As in etcd, the response has no header.
pub(super) async fn move_leader(
    context: &Context,
    request: MoveLeaderRequest,
) -> Outcome<MoveLeaderResponse> {
    let (store, target) = (&context.store, request.target_id);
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

pub(super) async fn defragment(context: &Context, _: DefragmentRequest) -> Outcome<DefragmentResponse> {
    let mut copies = crate::data_dir::other_copies(&context.checkpoints.data_dir);
    if context.spools.are_in_use() {
        copies.push("a long JSON response is in a temporary file; wait for its end");
    }
    // Merges reclaim space continuously; this reclaims the rest. As in etcd, the response has no header.
    context.store.defragment_beside(copies).await?;
    Ok(DefragmentResponse { header: None })
}

pub(super) async fn hash(call: &UnaryCall, _: HashRequest) -> Outcome<HashResponse> {
    let timer = call.metrics.hash_times.start_timer();
    let hashed = hash::hash_all(&call.caller, &call.readers).await;
    timer.observe_duration();
    let (hash, revision) = hashed?;
    Ok(HashResponse { header: call.header(revision), hash })
}

pub(super) async fn downgrade(context: &Context, request: DowngradeRequest) -> Outcome<DowngradeResponse> {
    Ok(DowngradeResponse { header: context.header(context.store.revision()), ..downgrade::answer(&request)? })
}

pub(super) async fn snapshot(
    context: Arc<Context>,
    request: Request<SnapshotRequest>,
) -> Result<Response<Blobs>, Status> {
    let call = context.begin(Method::MaintenanceSnapshot, request.metadata())?;
    match snapshot::begin(&context, context.asked_by(request.extensions()), call).await {
        Ok(blobs) => Ok(Response::new(blobs)),
        Err((call, status)) => call.answer(Err(status)),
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
    let kind = alarm.kind.name();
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
