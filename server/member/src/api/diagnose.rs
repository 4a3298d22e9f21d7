//! Builds this member's view of the cluster's health, for `keelson doctor` and the status page.

use std::time::Duration;

use raft::activity::{Query, ROWS_MAX};
use raft::request::Range;
use raft::{FormatVersion, HealthDetail, MemberHealth, Store};

use super::erased::{Outcome, UnaryCall};
use crate::health::{Cluster, Contact, Member, Readiness, Report};
use crate::protocol::pb::keelsonpb as pb;

/// How long this member may take to apply what the cluster has committed.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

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
    let (responses, activity, is_behind) =
        tokio::join!(store.member_health(detail, with_peers), activity, is_behind_old_members(store));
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
    let own = view.members.iter_mut().find(|member| member.id == store.member_id() && is_behind);
    if let Some(report) =
        own.and_then(|own| own.report.as_mut()).filter(|it| it.readiness == Readiness::Ready)
    {
        let reason = format!("a linearizable read takes over {} s", CATCH_UP_TIMEOUT.as_secs());
        report.readiness = Readiness::Unready(reason);
    }
    Ok(view)
}

/// Members of 0.1.6 give no report against which a lag could be measured. So while there may be some, a voter
/// shows by a linearizable read that it has caught up, as for `/readyz`.
async fn is_behind_old_members(store: &Store) -> bool {
    if store.allows(FormatVersion::NEWEST) || store.is_learner() {
        return false;
    }
    let (key, range_end) = store.own_interval();
    let read = store.range(Range { key, range_end, limit: 1, keys_only: true, ..Range::default() });
    tokio::time::timeout(CATCH_UP_TIMEOUT, read).await.is_err()
}

fn report(MemberHealth { report, unreachable, clock_offset_ms }: MemberHealth) -> Option<Report> {
    Some(Report { unreachable, clock_offset_ms, ..serde_json::from_str(&report?).ok()? })
}
