//! Gathers the facts for `keelson doctor`. The rules are in `health`.
//!
//! All endpoints are asked at once, and the first to connect also collect their peers' reports. That covers a
//! member whose client port this host cannot reach. Then each member that has not reported is asked at its own
//! client URLs, which covers one that its peers cannot reach. `endpoint` asks one endpoint, and [`bundle`] writes
//! the archive for a bug report.
//!
//! INVARIANT: an examination takes at most [`FIRST_ROUND`] plus [`SECOND_ROUND`].

pub(crate) mod bundle;
mod endpoint;

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::{join, join_all};

use crate::client::{Client, ClientError, ClientOptions};
use crate::health::{Cluster, Contact, Gap, GapKind, Member, Space, needs_space};
use crate::protocol::pb::keelsonpb::SpaceUsageRequest;
use crate::util::redact;
use endpoint::{Answer, Question, ask};

/// It allows for a login, and for the 2 s that a member waits for its peers.
const FIRST_ROUND: Duration = Duration::from_millis(4500);
const SECOND_ROUND: Duration = Duration::from_secs(3);
/// Number of endpoints that collect their peers' reports. With more, every member would report many times.
const COLLECTORS: usize = 2;

/// Examines the cluster at the endpoints of `options`.
///
/// # Errors
/// If no member responds: why not, for each endpoint.
pub(crate) async fn examine(options: &ClientOptions, for_bundle: bool) -> Result<Cluster, String> {
    let started = tokio::time::Instant::now();
    let first = Question { options, for_bundle, limit: FIRST_ROUND, collectors: Cell::new(COLLECTORS) };
    let mut answers = join_all(options.endpoints.iter().map(|endpoint| ask(&first, endpoint))).await;
    let id = answers.iter().filter_map(|it| Some(it.view.as_ref()?.id)).find(|id| *id != 0).unwrap_or(0);
    let Some(found) = merge(&answers, id) else {
        let reasons = Vec::from_iter(answers.iter().map(Answer::problem));
        return Err(if reasons.is_empty() { "no endpoint specified".to_owned() } else { reasons.join("; ") });
    };

    // A password that was given for TLS is not sent without it.
    let needs_tls = options.user.is_some() && options.endpoints.iter().all(|it| options.is_secure(it));
    let is_new = |url: &&String| !options.endpoints.iter().any(|it| address(it) == address(url));
    let urls = found.members.iter().filter(|member| member.report.is_none()).flat_map(|it| &it.client_urls);
    let urls = urls.filter(is_new).filter(|url| !needs_tls || options.is_secure(url));
    // On a busy host the first round can end late.
    let limit = (FIRST_ROUND + SECOND_ROUND).saturating_sub(started.elapsed()).min(SECOND_ROUND);
    let second = Question { limit, collectors: Cell::new(0), ..first };
    let clients = answers.iter().filter(|it| it.view.as_ref().is_some_and(|view| view.id == id));
    let client = clients.filter_map(|it| it.client.as_ref()).next().filter(|_| needs_space(&found));
    let space = async { Some(space(client?, limit).await) };
    let (more, space) = join(join_all(urls.map(|url| ask(&second, url))), space).await;
    let given = answers.len();
    answers.extend(more);

    let mut cluster = merge(&answers, id).expect("the first round had a view");
    for member in cluster.members.iter_mut().filter(|member| member.contact != Contact::Responded) {
        let failures = answers.iter().filter(|answer| is_at(member, answer) && answer.view.is_none());
        if let Some(contact) = failures.map(Answer::contact).max() {
            member.contact = contact;
        }
    }
    let given = &answers[..given];
    cluster.gaps =
        if cluster.id == 0 { gaps_without_login(&mut cluster, given) } else { gaps(&cluster, given) };
    match space {
        Some(Ok(space)) => cluster.space = Some(space),
        Some(Err(cause)) => cluster.gaps.push(Gap::of_space(&cause)),
        None => {}
    }
    Ok(cluster)
}

/// Merges the views of the cluster `id`, and those that name no cluster.
fn merge(answers: &[Answer], id: u64) -> Option<Cluster> {
    let views = answers.iter().filter_map(|answer| answer.view.clone());
    Cluster::merge(views.filter(|view| view.id == id || view.id == 0).collect())
}

/// What remains unknown, other than the state of a member that is down.
fn gaps(cluster: &Cluster, given: &[Answer]) -> Vec<Gap> {
    let mut gaps = foreign(cluster, given);
    for answer in given.iter().filter(|answer| answer.view.is_none()) {
        let member = cluster.members.iter().find(|member| is_at(member, answer));
        if member.is_none_or(|member| member.contact == Contact::Responded) {
            let member = member.map(|member| member.id);
            gaps.push(Gap { kind: GapKind::Endpoint, member, reason: answer.problem() });
        }
    }
    let is_unexamined = |member: &&Member| {
        member.report.is_none() && matches!(member.contact, Contact::Responded | Contact::NotAsked)
    };
    gaps.extend(cluster.members.iter().filter(is_unexamined).map(|member| Gap {
        kind: GapKind::Endpoint,
        member: Some(member.id),
        reason: format!("no endpoint gave a report of the member {}", member.label()),
    }));
    gaps
}

/// Metrics name no member's endpoint. If as many endpoints failed as members are missing, they are taken for
/// those members' endpoints.
fn gaps_without_login(cluster: &mut Cluster, given: &[Answer]) -> Vec<Gap> {
    let (read, failed): (Vec<_>, Vec<_>) = given.iter().partition(|answer| answer.view.is_some());
    let (mut gaps, all) = (foreign(cluster, given), cluster.members.len());
    let missing = Vec::from_iter(cluster.members.iter_mut().filter(|member| member.report.is_none()));
    let mut reasons = Vec::from_iter(read.iter().map(|answer| answer.reason.as_str()));
    reasons.dedup();
    let mut reason = format!(
        "only metrics could be read, of {} of {all} members: {}",
        all - missing.len(),
        reasons.join("; ")
    );
    let problems = Vec::from_iter(failed.iter().map(|answer| answer.problem())).join("; ");
    if missing.len() == failed.len() {
        missing.into_iter().for_each(|member| member.contact = Contact::Down(problems.clone()));
    } else if !failed.is_empty() {
        reason += &format!("; nothing from {problems}");
    }
    gaps.push(Gap { kind: GapKind::Login, member: None, reason });
    gaps
}

/// The endpoints that belong to another cluster.
fn foreign(cluster: &Cluster, given: &[Answer]) -> Vec<Gap> {
    let is_foreign = |view: &Cluster| match view.id {
        0 => view.reports().any(|(member, _)| cluster.member(member.id).is_none()),
        id => id != cluster.id,
    };
    let gap = |answer: &Answer| Gap {
        reason: format!("{} belongs to another cluster", redact::address(&answer.endpoint)),
        ..Gap::default()
    };
    given.iter().filter(|answer| answer.view.as_ref().is_some_and(is_foreign)).map(gap).collect()
}

async fn space(client: &Client, limit: Duration) -> Result<Space, String> {
    let request = SpaceUsageRequest { limit: 1, ..Default::default() };
    match tokio::time::timeout(limit, client.space().space_usage(request)).await {
        Ok(Ok(usage)) => Ok(usage.get_ref().into()),
        Ok(Err(status)) => Err(ClientError::from(status).to_string()),
        Err(_) => Err("no response in time".to_owned()),
    }
}

fn is_at(member: &Member, answer: &Answer) -> bool {
    member.client_urls.iter().any(|url| address(url) == address(&answer.endpoint))
}

/// An endpoint or a URL without its scheme.
fn address(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/')
}
