//! The cluster's side of `--auto-join`: a running member adds an empty peer (one without data) to the
//! cluster, and first removes the peer's former member ID if it has lost its data.
//!
//! The changes are made with this member's own privileges, and the leader applies the same rules as to
//! `etcdctl member`. So with authentication on, the request needs consent: a certificate from the peers' CA, or
//! peer URLs that the operator has put into this member's `--initial-cluster`, or root into the member list.
//!
//! INVARIANT: a member is removed only if, after it was read from the member list, an empty process responded
//! at its peer URLs. A delayed request or a second process with the same flags therefore cannot remove a
//! running member.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::{get, post};
use http::StatusCode;
use raft::Store;
use raft::request::{Member, MemberChange};
use raft::sets::SET_SIZES;
use sorted::DynSort as _;
use tokio::sync::Mutex;

use super::protocol::{self, ADMISSION_TIMEOUT, Admitted, JoinRequest, Status, URLS_MAX};
use super::{AutoJoin, sets};
use crate::config::{Resolver, Url};
use crate::serve::startup::polling::{BODY_BYTES_MAX, json};
use crate::settings::Settings;
use crate::tls::{Session, Tls};

type Rejection = (StatusCode, String);

/// The state with which a running member admits joining members.
#[derive(Clone)]
pub(in crate::serve) struct Admission {
    store: Store,
    auto_join: Arc<AutoJoin>,
    tls: Option<Arc<Tls>>,
    /// The peer URLs of the members that were removed here, until their successors are added. The lock lets one
    /// admission run at a time.
    vacated: Arc<Mutex<Vec<Vec<String>>>>,
    /// Whether new members join as learners; false with `--max-learners=0`. Even then, raft lets a new member
    /// vote only once it has the log.
    adds_learners: bool,
}

impl Admission {
    /// The routes for the peer port.
    pub(in crate::serve) fn router(store: &Store, settings: &Settings, auto_join: &AutoJoin) -> Router {
        let admission = Admission {
            store: store.clone(),
            auto_join: Arc::new(auto_join.clone()),
            vacated: Arc::default(),
            tls: settings.listen.peer_tls.clone(),
            adds_learners: settings.member_rules.learners_max > 0,
        };
        Router::new()
            .route(protocol::PATH, get(async || json(&Status::Member)).post(join))
            .route(protocol::SET_PATH, post(join))
            .with_state(admission)
    }

    async fn admit(&self, request: JoinRequest, has_certificate: bool) -> Result<Admitted, Rejection> {
        let conflict = |reason: String| (StatusCode::CONFLICT, reason);
        if request.token != self.auto_join.token {
            return Err(conflict("this cluster has a different --initial-cluster-token".to_owned()));
        }
        let mut vacated = self.vacated.lock().await;
        self.store
            .linearizable_barrier()
            .await
            .map_err(|error| unavailable("the cluster has no quorum", &error))?;
        let (cluster_id, members) = (self.store.cluster_id(), self.store.members());
        let has_formed = self.store.check_available().is_ok();
        if members.iter().any(|member| member.id == request.id && member.peer_urls == request.peer_urls) {
            return Ok(Admitted { cluster_id, members, has_formed });
        }
        let predecessor = predecessor(&members, &request).map_err(conflict)?;
        if self.store.has_auth()
            && !has_certificate
            && predecessor.is_none()
            && !vacated.contains(&request.peer_urls)
        {
            self.check_listed(&request)?;
        }
        match protocol::status(&request.peer_urls, self.tls.as_ref()).await {
            Ok(Status::Empty { id, .. }) if id == request.id => {}
            Ok(_) => {
                return Err(conflict("another process responds at the new member's peer URLs".to_owned()));
            }
            Err(reason) => return Err(conflict(format!("cannot reach the new member: {reason}"))),
        }
        let JoinRequest { id, name, peer_urls, set: listed, .. } = request;
        let known_sets = self.store.sets_without_figures().answer.sets;
        let set = sets::existing_set(&known_sets, &members, predecessor, listed.as_ref());
        if let (None, Some(listed)) = (set, &listed) {
            let new =
                sets::new_members(listed, &peer_urls, &members, self.tls.as_ref()).await.map_err(conflict)?;
            let added = self.store.add_set(new).await;
            let set = added.map_err(|error| unavailable("cannot add a replica set yet", &error))?;
            tracing::info!(name, set, "added a replica set at the request of its first member");
            return Ok(Admitted { cluster_id, members: self.store.members(), has_formed });
        }
        if let Some(lost) = predecessor {
            let in_set = |member: &&Member| {
                known_sets.iter().any(|it| Some(it.id) == set && it.members.contains(&member.id))
            };
            if must_wait(members.iter().filter(in_set), lost, self.auto_join.listed_voters()) {
                return Err(conflict("another new member must become a voter first".to_owned()));
            }
            if !vacated.contains(&peer_urls) {
                vacated.push(peer_urls.clone());
            }
            let removed = self.store.member_change(MemberChange::Remove(lost)).await;
            removed.map_err(|error| unavailable("cannot remove the member that lost its data", &error))?;
            tracing::warn!(name, member_id = %format_args!("{lost:x}"), "removed a member that lost its data");
        }
        let member =
            Member { id, peer_urls: peer_urls.clone(), is_learner: self.adds_learners, ..Member::default() };
        let added = match set {
            Some(set) if known_sets.len() > 1 => self.store.member_add_to_set(member, set).await,
            _ => self.store.member_change(MemberChange::Add(member)).await,
        };
        let members = added.map_err(|error| unavailable("cannot add a member yet", &error))?;
        vacated.retain(|urls| *urls != peer_urls);
        tracing::info!(name, member_id = %format_args!("{id:x}"), "added a member at its own request");
        Ok(Admitted { cluster_id, members, has_formed })
    }

    /// Checks that this member's flags list the requester, and the other members of its replica set.
    fn check_listed(&self, request: &JoinRequest) -> Result<(), Rejection> {
        let mut joining = request.set.iter().flat_map(|set| &set.members).chain([&request.peer_urls]);
        let Some(urls) = joining.find(|urls| sets::find(&self.auto_join.listed.members, urls).is_none())
        else {
            return Ok(());
        };
        let urls = urls.join(",");
        let reason = format!(
            "authentication is on, and {urls} is not in the running members' --initial-cluster; add it there, use peer \
             certificates, or run `etcdctl member add NAME --learner --peer-urls={urls}` as root"
        );
        Err((StatusCode::FORBIDDEN, reason))
    }
}

async fn join(State(admission): State<Admission>, request: Request) -> Result<Response, Rejection> {
    // With a CA file, no TLS session starts without a certificate from it.
    let has_certificate = request.extensions().get::<Session>().is_some()
        && admission.tls.as_ref().is_some_and(|tls| tls.settings().trusted_ca.is_some());
    let body = request.into_body();
    let admitted = async {
        let body = axum::body::to_bytes(body, BODY_BYTES_MAX).await.map_err(|error| error.to_string());
        let request = body.and_then(|body| parse(&body));
        let request =
            request.map_err(|reason| (StatusCode::BAD_REQUEST, format!("invalid request: {reason}")))?;
        admission.admit(request, has_certificate).await
    };
    match tokio::time::timeout(ADMISSION_TIMEOUT, admitted).await {
        Ok(admitted) => Ok(json(&admitted?)),
        Err(_) => Err(unavailable("the cluster has no quorum", &raft::Error::Timeout)),
    }
}

fn parse(body: &[u8]) -> Result<JoinRequest, String> {
    let mut request: JoinRequest = serde_json::from_slice(body).map_err(|error| error.to_string())?;
    if request.id == 0 {
        return Err("it needs an id other than 0".to_owned());
    }
    check_and_sort(&mut request.peer_urls)?;
    if let Some(set) = &mut request.set {
        let size = set.members.len();
        if !SET_SIZES.contains(&size) || ![0, size].contains(&set.previous.len()) {
            return Err("its replica sets need 3 or 5 members each".to_owned());
        }
        set.members.iter_mut().chain(&mut set.previous).try_for_each(|urls| check_and_sort(urls))?;
        if !set.members.contains(&request.peer_urls) {
            return Err("its replica set does not list the member".to_owned());
        }
    }
    Ok(request)
}

fn check_and_sort(peer_urls: &mut [String]) -> Result<(), String> {
    if !(1..=URLS_MAX).contains(&peer_urls.len()) {
        return Err(format!("a member needs 1 to {URLS_MAX} peer URLs"));
    }
    for url in &*peer_urls {
        url.parse::<Url>().map_err(|error| format!("peer URL: {error}"))?;
    }
    peer_urls.dyn_sort();
    Ok(())
}

/// The member that `request` replaces: the one with the same peer URLs. A partial match is left to the
/// operator.
fn predecessor(members: &[Member], request: &JoinRequest) -> Result<Option<u64>, String> {
    let mut found = None;
    for member in members {
        // No name is resolved: a match removes a member, and behind a proxy all members may have one address.
        let is_same = |one: &[String], other: &[String]| Resolver::OFFLINE.is_same(one, other);
        let is_shared = |url| request.peer_urls.chunks(1).any(|other| is_same(url, other));
        if is_same(&member.peer_urls, &request.peer_urls) {
            if member.is_standby() {
                return Err(format!(
                    "these peer URLs belong to the standby {:x}, and --auto-join would replace it with a voter; start it \
                     without that flag",
                    member.id
                ));
            }
            found = Some(member.id);
        } else if member.peer_urls.chunks(1).any(is_shared)
            || !member.name.is_empty() && member.name == request.name
        {
            return Err(format!(
                "member {:x} has this name or one of these peer URLs, but is registered with {}; correct the flags, or remove it \
                 with `etcdctl member remove`",
                member.id,
                member.peer_urls.join(",")
            ));
        }
    }
    Ok(found)
}

/// Whether the removal of `lost` from the replica set of `members` would shrink its quorum below a majority of
/// the `listed` voters, while a learner is about to prevent that.
fn must_wait<'a>(members: impl Iterator<Item = &'a Member>, lost: u64, listed: usize) -> bool {
    let (learners, voters): (Vec<&Member>, Vec<_>) =
        members.filter(|it| !it.is_standby()).partition(|it| it.is_learner);
    !learners.is_empty() && voters.len() <= listed / 2 * 2 && voters.iter().any(|voter| voter.id == lost)
}

fn unavailable(what: &str, error: &raft::Error) -> Rejection {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{what}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_with_the_same_peer_urls_is_replaced() {
        let urls = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
        let member = |id, name: &str, at| Member {
            id,
            name: name.to_owned(),
            peer_urls: urls(at),
            ..Member::default()
        };
        let members = [member(1, "a", "a1,a2"), member(2, "", "b1"), member(3, "s", "s1").into_standby()];
        for (name, at, want, why) in [
            ("a", "a2,a1", Some(Some(1)), "it lost its data"),
            ("b", "b1", Some(Some(2)), "it may have voted before it published its name"),
            ("s", "s1", None, "a standby must not return as a voter"),
            ("c", "c1", Some(None), "a new member"),
            ("a", "a3", None, "the old entry would stay as a voter"),
            ("c", "a1", None, "member 1 may still run at a2"),
        ] {
            let request = JoinRequest {
                id: 9,
                name: name.to_owned(),
                peer_urls: urls(at),
                token: String::new(),
                set: None,
            };
            assert_eq!(predecessor(&members, &request).ok(), want, "{why}");
        }
    }

    #[test]
    fn two_replacements_do_not_shrink_the_quorum() {
        for (voters, learners, lost, want, why) in [
            (5, 0, 1, false, "the first of two lost members"),
            (4, 1, 2, true, "three voters would commit on two disks"),
            (5, 1, 2, false, "four remain"),
            (4, 1, 5, false, "the learner itself is lost"),
            (4, 0, 2, false, "no other member is joining"),
        ] {
            let member = |id| Member { id, is_learner: id > voters, ..Member::default() };
            let members: Vec<_> = (1..=voters + learners).map(member).collect();
            assert_eq!(must_wait(members.iter(), lost, 5), want, "{why}");
        }
    }

    #[test]
    fn a_listed_set_must_be_complete_and_have_the_member() {
        let urls = |hosts: &str| Vec::from_iter(hosts.chars().map(|host| [format!("http://{host}:1")]));
        for (members, previous, is_valid) in [
            ("abc", "", true),
            ("abc", "def", true),
            ("", "", false),
            ("abc", "d", false),
            ("def", "", false),
        ] {
            let set =
                serde_json::json!({"members": urls(members), "previous": urls(previous), "fingerprint": 1});
            let body = serde_json::json!({"id": 1, "name": "a", "peer_urls": ["http://a:1"], "token": "", "set": set});
            assert_eq!(parse(body.to_string().as_bytes()).is_ok(), is_valid, "{body}");
        }
    }

    #[test]
    fn malformed_requests_are_rejected() {
        let body = |id: u64, urls: &[&str]| {
            serde_json::json!({"id": id, "name": "a", "peer_urls": urls, "token": ""}).to_string()
        };
        assert!(parse(body(u64::MAX, &["http://a:1"]).as_bytes()).is_ok());
        for body in [
            String::new(),
            body(0, &["http://a:1"]),
            body(1, &[]),
            body(1, &["a"]),
            body(1, &["http://a:1"; URLS_MAX + 1]),
        ] {
            assert!(parse(body.as_bytes()).is_err(), "{body}");
        }
    }
}
