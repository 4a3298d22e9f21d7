//! Lists the other members' hosts, from which a member without a peer CA file accepts peers.
//!
//! A member that was down may not know its leader, which was added meanwhile, and cannot learn of it from a
//! connection that it rejects. So after such a rejection it requests the member lists of the peers that it knows.
//!
//! Those may all be down, or as outdated. So the hosts in the flags count too, while a member has found no quorum
//! for some seconds since its start. They do not count at other times, since flags often list former hosts.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use raft::{Origin, Store};
use tokio::time::Instant;

use crate::config::Url;
use crate::tls::{self, Tls};
use crate::util::flag::Flag;
use crate::util::task::spawn;

/// Minimum time between two polls of the peers. Anyone with a public certificate can cause one.
const POLL_PAUSE: Duration = Duration::from_secs(1);
/// How long a peer's member list counts. By then this member has caught up, or polls again.
const REPORT_TTL: Duration = Duration::from_secs(10);

/// The other members, during one start of this member.
pub struct Roster {
    tls: Arc<Tls>,
    /// The other members' peer URLs in the flags. They count until the store is open, and while `is_late`.
    listed: Vec<String>,
    /// The store, and `is_late`: raised while this member is overdue to find its first quorum.
    store: OnceLock<(Store, Flag)>,
    polled_at: Mutex<Option<Instant>>,
    /// The peer URLs that peers have reported, each with the time.
    reported: Mutex<Vec<(Instant, String)>>,
}

impl Roster {
    /// Makes `tls` accept the other members, for as long as the result lives. `listed` is the cluster that the
    /// flags describe. `None` if `tls` needs no roster.
    pub fn attach(tls: Option<&Arc<Tls>>, listed: Option<&Origin>) -> Option<Arc<Roster>> {
        let tls = tls.filter(|tls| tls.settings().trusts_members())?;
        let others =
            listed.into_iter().flat_map(|it| it.members.iter().filter(|member| member.id != it.member_id));
        let listed = others.flat_map(|member| member.peer_urls.clone()).collect();
        let (store, polled_at, reported) = Default::default();
        let roster = Arc::new(Roster { tls: Arc::clone(tls), listed, store, polled_at, reported });
        tls.set_roster(Arc::downgrade(&roster) as _);
        Some(roster)
    }

    /// Takes the members from `store` from now on, and also from the flags while `is_late` is raised.
    pub fn follow(&self, store: &Store, is_late: Flag) {
        self.store.get_or_init(|| (store.clone(), is_late));
    }

    fn known_urls(&self) -> Vec<String> {
        let Some((store, is_late)) = self.store.get() else { return self.listed.clone() };
        let others = store.members().into_iter().filter(|member| member.id != store.member_id());
        let mut urls = Vec::from_iter(others.flat_map(|member| member.peer_urls));
        if is_late.is_raised() {
            urls.extend(Vec::from_iter(self.listed.iter().filter(|url| !urls.contains(url)).cloned()));
        }
        urls
    }

    async fn poll(&self, url: String, store: &Store) {
        let Ok(told) = super::members(&url, Some(&self.tls)).await else { return };
        if told.cluster_id == store.cluster_id() {
            let others = told.members.into_iter().filter(|member| member.id != store.member_id());
            let mut reported = self.reported.lock();
            for url in others.flat_map(|member| member.peer_urls) {
                reported.retain(|(at, known)| *known != url && at.elapsed() < REPORT_TTL);
                reported.push((Instant::now(), url));
            }
        }
    }
}

impl tls::Roster for Roster {
    fn hosts(&self) -> Vec<String> {
        let mut urls = self.known_urls();
        urls.extend(
            self.reported.lock().iter().filter(|(at, _)| at.elapsed() < REPORT_TTL).map(|it| it.1.clone()),
        );
        let urls = urls.iter().filter_map(|url| url.parse::<Url>().ok());
        urls.map(|url| super::certified_host(&url).to_owned()).collect()
    }

    fn has_store(&self) -> bool {
        self.store.get().is_some()
    }

    fn note_unknown(self: Arc<Self>) {
        let Some((store, _)) = self.store.get().cloned() else { return };
        let mut polled_at = self.polled_at.lock();
        if polled_at.is_some_and(|at| at.elapsed() < POLL_PAUSE) {
            return;
        }
        *polled_at = Some(Instant::now());
        drop(polled_at);
        // A plaintext response could come from anyone.
        let is_secure = |url: &String| url.parse::<Url>().is_ok_and(|url| url.scheme().is_secure());
        let urls = Vec::from_iter(self.known_urls().into_iter().filter(is_secure));
        spawn(async move { _ = join_all(urls.into_iter().map(|url| self.poll(url, &store))).await });
    }
}
