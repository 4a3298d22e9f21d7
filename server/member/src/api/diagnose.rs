//! Builds this member's view of the cluster's health, for `keelson doctor` and the status page.

use raft::activity::{Query, ROWS_MAX};
use raft::{HealthDetail, MemberHealth, Store};

use super::erased::{Outcome, UnaryCall};
use crate::health::{Cluster, Contact, Member, Report};
use crate::protocol::pb::keelsonpb as pb;

pub(super) async fn diagnose(
    call: &UnaryCall,
    request: pb::DiagnoseRequest,
) -> Outcome<pb::DiagnoseResponse> {
    let detail = if request.for_bundle { HealthDetail::Bundle } else { HealthDetail::Findings };
    let view = view(&call.caller, detail, request.with_peers).await?;
    let view = serde_json::to_string(&view).expect("plain data");
    Ok(pb::DiagnoseResponse { header: call.header(call.caller.revision()), view })
}

/// The membership and this member's report; `with_peers` adds the others' reports, and the activity. Needs no
/// leader, and takes at most 2 s.
///
/// # Errors
/// [`raft::Error::PermissionDenied`] for all but root.
pub(crate) async fn view(store: &Store, detail: HealthDetail, with_peers: bool) -> raft::Result<Cluster> {
    let query = Query { limit: ROWS_MAX, ..Query::default() };
    let activity = async { if with_peers { store.activity(&query).await.map(Some) } else { Ok(None) } };
    let (responses, activity) = tokio::join!(store.member_health(detail, with_peers), activity);
    let (mut responses, activity) = (responses?, activity?);
    let (versions, sets) = (store.member_versions(), store.sets_without_figures().answer.sets);
    let member = |listed: raft::request::Member| {
        let id = listed.id;
        let version = versions.iter().find(|version| version.id == id);
        let build = version.and_then(|version| version.build.as_ref());
        let response =
            responses.iter().position(|(member, _)| *member == id).map(|at| responses.swap_remove(at).1);
        let (contact, report) = match response {
            None => (Contact::NotAsked, None),
            Some(Ok(health)) => (Contact::Responded, report(health)),
            Some(Err(reason)) if version.is_some_and(|it| it.is_connected) => (Contact::Hung(reason), None),
            Some(Err(reason)) => (Contact::Down(reason), None),
        };
        Member {
            set: sets
                .iter()
                .find(|set| set.members.contains(&id) || set.standbys.contains(&id))
                .map(|set| set.id),
            release: build.map(|build| build.release().to_owned()),
            cluster_versions: build
                .map(|build| (build.max_version().number(), build.newest_version().number())),
            contact,
            report,
            ..Member::listed(listed)
        }
    };
    let mut view = Cluster {
        id: store.cluster_id(),
        time_ms: store.wall_time_ms(),
        applied_index: store.applied_index(),
        members: store.members().into_iter().map(member).collect(),
        alarms: store.alarms(),
        activity,
        ..Cluster::default()
    };
    view.measure_lags();
    Ok(view)
}

fn report(MemberHealth { report, unreachable, clock_offset_ms }: MemberHealth) -> Option<Report> {
    Some(Report { unreachable, clock_offset_ms, ..serde_json::from_str(&report?).ok()? })
}
