//! Asks one endpoint for its view of the cluster, from the best source that works:
//!
//! 1. `Activity/Diagnose`.
//! 2. `/metrics` and `/health` alone. Those need no login, which without a quorum no password gets.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join;
use raft::request::{Alarm, AlarmKind};
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

use crate::client::{Client, ClientError, ClientOptions, PageError, page};
use crate::health::{Cluster, Contact, Member, Metrics, Report, Role};
use crate::protocol::pb::keelsonpb::DiagnoseRequest;
use crate::util::{clock, redact};

const VIEW_BYTES_MAX: usize = 256 << 20;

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
    let (client, view, reason) = match (called, &scraped) {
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
    let mut view = view.or_else(|| view_from_metrics(Metrics(scraped.ok()?.1)));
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
            return Err(Status::unimplemented("it is an etcd, or a Keelson before 0.2.0").into());
        }
        Err(status) => return Err(status.into()),
    };
    Ok((client, view))
}

/// The view that a member's metrics give; `None` unless they are Keelson's.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "these metrics are integers")]
fn view_from_metrics(metrics: Metrics) -> Option<Cluster> {
    let ids = |name, label| {
        Vec::from_iter(metrics.series(name).filter_map(|it| u64::from_str_radix(&it.label(label), 16).ok()))
    };
    let release = metrics.series("keelson_build_info").next()?.label("version");
    let (id, standbys) =
        (*ids("etcd_server_id", "server_id").first()?, ids("keelson_standby_lag_seconds", "standby"));
    let set = Some(metrics.value("keelson_set_id") as u32);
    let has_one_set = metrics.series("keelson_set_members").count() == 1;
    let member = |id| Member {
        id,
        role: if standbys.contains(&id) { Role::Standby } else { Role::Voter },
        set: set.filter(|_| has_one_set),
        ..Member::default()
    };
    let members = ids("etcd_network_known_peers", "Remote").into_iter().map(member).collect();
    let mut view = Cluster { time_ms: clock::wall_time_ms(), members, ..Cluster::default() };
    if let Some(own) = view.members.iter_mut().find(|member| member.id == id) {
        view.applied_index = metrics.value("etcd_server_proposals_committed_total") as u64;
        if own.role == Role::Voter && metrics.value("etcd_server_is_learner") > 0.0 {
            own.role = Role::Learner;
        }
        (own.set, own.release, own.contact) = (set, Some(release), Contact::Responded);
        own.report = Some(Report { metrics, ..Report::default() });
    }
    Some(view)
}
