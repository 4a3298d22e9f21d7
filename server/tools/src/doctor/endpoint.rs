//! Asks one endpoint for its view of the cluster, from the best source that works:
//!
//! 1. `Activity/Diagnose`.
//! 2. For a member of 0.1.6: its lists of members, versions, sets and alarms, `Activity/Top`, `/readyz` and
//!    `/metrics`.
//! 3. `/metrics` and `/health` alone. Those need no login, which without a quorum no password gets.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join;
use raft::activity::{self, ROWS_MAX};
use raft::request::{Alarm, AlarmKind};
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

use crate::client::{Client, ClientError, ClientOptions, PageError, page};
use crate::health::{Cluster, Contact, Member, Metrics, Readiness, Report, Role};
use crate::protocol::pb::etcdserverpb::{AlarmRequest, AlarmType};
use crate::protocol::pb::keelsonpb::{DiagnoseRequest, SetListRequest, TopRequest, VersionListRequest};
use crate::util::{clock, redact};

const VIEW_BYTES_MAX: usize = 256 << 20;
/// The timeout of the requests to a member of 0.1.6 that need a quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// What a round of requests has in common.
pub(super) struct Question<'a> {
    pub(super) options: &'a ClientOptions,
    pub(super) for_bundle: bool,
    pub(super) limit: Duration,
    /// How many more endpoints are to collect their peers' reports.
    pub(super) collectors: Cell<usize>,
}

pub(super) struct Answer {
    pub(super) endpoint: String,
    pub(super) view: Option<Cluster>,
    /// Set if gRPC works.
    pub(super) client: Option<Client>,
    /// Why it does not.
    pub(super) reason: String,
    is_hung: bool,
}

impl Answer {
    /// The endpoint, and why it gave no view or only metrics.
    pub(super) fn problem(&self) -> String {
        format!("{}: {}", redact::address(&self.endpoint), self.reason)
    }

    /// The state of a member whose endpoint gave no view.
    pub(super) fn contact(&self) -> Contact {
        if self.is_hung { Contact::Hung(self.problem()) } else { Contact::Down(self.problem()) }
    }
}

pub(super) async fn ask(question: &Question<'_>, endpoint: &str) -> Answer {
    let started = Instant::now();
    let called = timeout(question.limit, call(question, endpoint));
    let (called, scraped) = join(called, page(question.options, endpoint, "/metrics", question.limit)).await;
    let (client, mut view, reason) = match (called, &scraped) {
        (Ok(Ok((client, view))), _) => (Some(client), Some(view), String::new()),
        (Ok(Err(ClientError::Unreachable(reason))), _) => {
            (None, None, reason.strip_prefix(&format!("{endpoint}: ")).unwrap_or(&reason).to_owned())
        }
        (Ok(Err(error)), _) => (None, None, error.to_string()),
        (Err(_), Err(error)) => (None, None, error.to_string()),
        (Err(_), Ok(_)) if question.options.user.is_some() => {
            (None, None, "no response in time; a login with a password needs a quorum".to_owned())
        }
        (Err(_), Ok(_)) => (None, None, "no response in time".to_owned()),
    };
    let is_hung = matches!(scraped, Err(PageError::Hung(_)));
    if let Ok((_, text)) = scraped {
        add_metrics(&mut view, Metrics(text));
    }
    let left = question.limit.saturating_sub(started.elapsed());
    if let Some(view) = view.as_mut().filter(|_| client.is_none() && !left.is_zero())
        && let Ok((_, text)) = page(question.options, endpoint, "/health?serializable=true", left).await
    {
        let alarms =
            [("ALARM NOSPACE", AlarmKind::NoSpace), ("ALARM CORRUPT", AlarmKind::Corrupt)].into_iter();
        view.alarms = alarms
            .filter(|(name, _)| text.contains(name))
            .map(|(_, kind)| Alarm { member: 0, kind })
            .collect();
    }
    // Every rule needs the metrics.
    for member in view.iter_mut().flat_map(|view| &mut view.members) {
        member.report.take_if(|report| report.metrics.0.is_empty());
    }
    Answer { endpoint: endpoint.to_owned(), view, client, reason, is_hung }
}

async fn call(question: &Question<'_>, endpoint: &str) -> Result<(Client, Cluster), ClientError> {
    let client = Client::connect(&question.options.only(endpoint)).await?;
    let with_peers = question.collectors.replace(question.collectors.get().saturating_sub(1)) > 0;
    let request = DiagnoseRequest { with_peers, for_bundle: question.for_bundle };
    let view = match client.activity().max_decoding_message_size(VIEW_BYTES_MAX).diagnose(request).await {
        Ok(response) => serde_json::from_str(&response.into_inner().view).map_err(|error| {
            Status::data_loss(format!("cannot read the report: {error}; use the member's release of keelson"))
        })?,
        Err(status) if status.code() == Code::Unimplemented => {
            old_view(question, &client, with_peers).await?
        }
        Err(status) => return Err(status.into()),
    };
    Ok((client, view))
}

/// The view of a member of 0.1.6. Its report lacks the metrics.
async fn old_view(
    question: &Question<'_>,
    client: &Client,
    with_peers: bool,
) -> Result<Cluster, ClientError> {
    let versions =
        client.versions().version_list(VersionListRequest {}).await.map_err(|status| match status.code() {
            Code::Unimplemented => Status::unimplemented("it is an etcd, or a Keelson before 0.1.6"),
            _ => status,
        });
    let versions = versions?.into_inner();
    let top = TopRequest { limit: ROWS_MAX, ..Default::default() };
    let (listed, alarms, top, sets, ready) = tokio::join!(
        client.known_members(),
        async { client.maintenance().alarm(AlarmRequest::default()).await },
        async { if with_peers { client.activity().top(top).await.map(Some) } else { Ok(None) } },
        timeout(QUORUM_TIMEOUT, async { client.sets().set_list(SetListRequest::default()).await }),
        page(question.options, client.endpoint(), "/readyz?exclude=data_corruption", QUORUM_TIMEOUT),
    );
    let activity: Option<activity::Report> =
        top?.and_then(|top| serde_json::from_str(&top.get_ref().report).ok());
    let sets = sets.ok().and_then(Result::ok).map(|list| list.into_inner().sets).unwrap_or_default();
    let header = versions.header.unwrap_or_default();
    let own = Report {
        readiness: match ready {
            Ok((status, _)) if status.is_success() => Readiness::Ready,
            Ok((_, text)) => Readiness::Unready(
                text.lines().find(|it| it.starts_with("[-]")).unwrap_or_default().to_owned(),
            ),
            Err(error) => Readiness::Unready(format!("/readyz fails: {error}")),
        },
        unreachable: versions.members.iter().filter(|it| !it.connected).map(|it| it.id).collect(),
        ..Report::default()
    };
    let member = |listed: crate::protocol::pb::etcdserverpb::Member| {
        let id = listed.id;
        let build = versions.members.iter().find(|it| it.id == id).and_then(|it| it.build.as_ref());
        let share = activity.iter().flat_map(|report| &report.members).find(|it| it.id == format!("{id:x}"));
        Member {
            set: sets.iter().find(|set| set.members.iter().any(|it| it.id == id)).map(|set| set.id),
            release: build.map(|build| build.version.clone()),
            cluster_versions: build.map(|build| (build.max_cluster_version, build.newest_cluster_version)),
            contact: match share {
                _ if id == header.member_id => Contact::Responded,
                Some(share) => share.missing.clone().map_or(Contact::Responded, Contact::Down),
                None => Contact::NotAsked,
            },
            report: (id == header.member_id).then(|| own.clone()),
            ..Member::listed(raft::request::Member {
                id,
                name: listed.name,
                peer_urls: listed.peer_ur_ls,
                client_urls: listed.client_ur_ls,
                is_learner: listed.is_learner,
            })
        }
    };
    let members = listed?.into_iter().map(member).collect();
    let alarms = alarms?.into_inner().alarms.into_iter().map(|alarm| Alarm {
        member: alarm.member_id,
        kind: if alarm.alarm == AlarmType::Corrupt as i32 { AlarmKind::Corrupt } else { AlarmKind::NoSpace },
    });
    let (id, time_ms) = (header.cluster_id, clock::wall_time_ms());
    Ok(Cluster { id, time_ms, members, alarms: alarms.collect(), activity, ..Cluster::default() })
}

/// Completes the view of a member that did not report its metrics itself, or makes a view from them alone.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "these metrics are integers")]
fn add_metrics(view: &mut Option<Cluster>, metrics: Metrics) {
    let ids = |name, label| {
        Vec::from_iter(metrics.series(name).filter_map(|it| u64::from_str_radix(&it.label(label), 16).ok()))
    };
    let release = metrics.series("keelson_build_info").next().map(|info| info.label("version"));
    let Some(&id) = ids("etcd_server_id", "server_id").first().filter(|_| release.is_some()) else { return };
    let view = view.get_or_insert_with(|| {
        let standbys = ids("keelson_standby_lag_seconds", "standby");
        let member = |id| Member {
            id,
            role: if standbys.contains(&id) { Role::Standby } else { Role::Voter },
            ..Member::default()
        };
        let members = ids("etcd_network_known_peers", "Remote").into_iter().map(member).collect();
        Cluster { time_ms: clock::wall_time_ms(), members, ..Cluster::default() }
    });
    let is_complete = |member: &Member| member.report.as_ref().is_some_and(|report| report.details.is_some());
    let Some(own) = view.members.iter().position(|member| member.id == id && !is_complete(member)) else {
        return;
    };
    view.applied_index = metrics.value("etcd_server_proposals_committed_total") as u64;
    let set = Some(metrics.value("keelson_set_id") as u32);
    if metrics.series("keelson_set_members").count() == 1 {
        view.members.iter_mut().for_each(|member| member.set = set);
    }
    let own = &mut view.members[own];
    if own.role == Role::Voter && metrics.value("etcd_server_is_learner") > 0.0 {
        own.role = Role::Learner;
    }
    (own.set, own.release, own.contact) = (set, release, Contact::Responded);
    own.report.get_or_insert_default().metrics = metrics;
}
