//! Selects the members from which a rebuild or repair fetches data, and sends the requests to them. This
//! member's own store is a candidate too. Members are tried in order of preference until one returns an
//! intact copy.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use engine::log::GroupId;
use futures_util::future::{FutureExt as _, join, join_all};
use parking_lot::Mutex;
use sorted::DynSort as _;
use tokio::time::Instant;

use super::combine::combine;
use super::inventory::{EntryId, Inventories, Inventory};
use super::old_store::OldStore;
use super::search::{CLUES_MAX, Clue};
use super::source::ImageSource;
use super::{Attempt, Failure, POLL_INTERVAL, Piece, Want, beside};
use crate::replica::{HOLD, PAUSE_MAX};
use crate::transport::{Links, kinds};
use crate::types::{Error, HOME, Result, codec, spawn};

/// How often peers are reminded to keep their logs. They do so for several times as long.
const HOLD_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for a peer's response that needs one read of the disk at most.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);
/// A member that sends fewer bytes than this in an election timeout counts as silent. Keepalives take less.
const SILENT_BYTES: u128 = 1024;
/// A follower is a source of choice only if it has applied all but this many entries of the home log.
const FOLLOWER_LAG_MAX: u64 = 1000;

/// This member's own store, running or stopped, as a source of data.
#[derive(Clone, Copy)]
pub(in crate::transfer) enum Local<'a> {
    Running(&'a ImageSource),
    Stopped(&'a OldStore),
}

/// The members that a rebuild or repair fetches data from.
pub(in crate::transfer) struct Sources<'a> {
    pub(super) links: &'a Links,
    local: Local<'a>,
    /// The members' reports on their stores.
    pub(super) inventories: Inventories,
    /// The members that have responded, best first.
    pub(super) members: Vec<u64>,
    /// The peers that have not responded.
    pub(super) silent: Vec<u64>,
    pub(super) faults: Mutex<Faults>,
    /// Bytes of values and log entries that were received.
    pub(super) received_bytes: AtomicU64,
}

/// The faults since the survey.
#[derive(Default)]
pub(super) struct Faults {
    /// The members that have left a request without a response. They get no further ones.
    hung: BTreeSet<u64>,
    /// Whether a request has failed in transit.
    pub(super) was_interrupted: bool,
    /// Whether a member has run out of room for the log that follows the copy. No member retains that log now.
    pub(super) is_hold_revoked: bool,
    /// The time that searches for values have taken.
    searched: Duration,
}

impl<'a> Sources<'a> {
    /// Requests the inventories of `peers`, twice: an entry may be committed between two responses of one
    /// round.
    pub(in crate::transfer) async fn survey(
        links: &'a Links,
        local: Local<'a>,
        peers: &[u64],
    ) -> Sources<'a> {
        let (members, (inventories, silent, faults, received_bytes)) = (peers.to_vec(), Default::default());
        let mut sources = Sources { links, local, inventories, members, silent, faults, received_bytes };
        let me = sources.me();
        sources.members.push(me);
        for _ in 0..2 {
            let asked = |member: &u64| tokio::time::timeout(SURVEY_TIMEOUT, sources.inventory_of(*member));
            let responses = join_all(sources.members.iter().map(asked)).await;
            let earlier = std::mem::take(&mut sources.inventories);
            for (member, response) in std::mem::take(&mut sources.members).into_iter().zip(responses) {
                let Ok(Some(mut inventory)) = response else { continue };
                sources.members.push(member);
                earlier.get(&member).inspect(|earlier| inventory.add_earlier(earlier));
                sources.inventories.insert(member, inventory);
            }
        }
        sources.silent = peers.iter().copied().filter(|peer| !sources.members.contains(peer)).collect();
        // A member that has lost its directory would deny what it has acknowledged.
        let all = &sources.inventories;
        let is_wiped = |id, it: &Inventory| {
            all.values().any(|by| by.stores.get(id).is_some_and(|known| *known != it.store_id))
        };
        let is_departed = |id| all.values().any(|by| by.departed.contains(id));
        let strangers = all.iter().filter(|(id, it)| **id != me && (is_wiped(*id, it) || is_departed(*id)));
        let strangers: BTreeSet<u64> = strangers.map(|it| *it.0).collect();
        sources.members.retain(|member| !strangers.contains(member));
        sources.inventories.retain(|member, _| !strangers.contains(member));
        let mut members = sources.members.clone();
        members.dyn_sort_by_key(|member| std::cmp::Reverse(sources.rank(*member)));
        Sources { members, ..sources }
    }

    pub(super) fn me(&self) -> u64 {
        self.links.us.member_id
    }

    /// Whether a member that responded to the survey has since become unreachable. If so, data that seems
    /// missing may be intact on that member.
    pub(in crate::transfer) async fn has_lost_contact(&self) -> bool {
        if !self.faults.lock().was_interrupted && self.responding(&self.members).await < self.members.len() {
            self.faults.lock().was_interrupted = true;
        }
        self.faults.lock().was_interrupted
    }

    /// The cause of a failed attempt: data counts as missing only if every source was reachable.
    pub(in crate::transfer) async fn explain(&self, failure: Failure) -> Failure {
        match failure {
            Failure::Missing(_) if self.has_lost_contact().await => Failure::Interrupted,
            failure => failure,
        }
    }

    /// Backs off after a failed attempt, for `least`. Unless a request failed in transit, it waits so much longer that
    /// repeated attempts move 4 MB a second at most, and search for a fifth of the time. Ends once a silent peer responds.
    pub(in crate::transfer) async fn pause(&self, least: Duration) {
        let Faults { was_interrupted, searched, .. } = *self.faults.lock();
        let cost = Duration::from_micros(self.received_bytes.load(Ordering::Relaxed) / 4) + 4 * searched;
        let cost = if was_interrupted { Duration::ZERO } else { cost };
        let until_peer_returns = async {
            while tokio::time::sleep(POLL_INTERVAL).then(|()| self.responding(&self.silent)).await == 0 {}
        };
        let _ = tokio::time::timeout(least + cost.min(PAUSE_MAX), until_peer_returns).await;
    }

    /// Sends a request once, and waits for the response as long as the member delivers bytes.
    pub(super) async fn ask(&self, member: u64, want: Want) -> Result<Piece> {
        let patience = match want {
            // These read a whole store, and the next ones many values.
            Want::Search(_) | Want::Renewal { .. } | Want::Keep { .. } => Duration::MAX,
            Want::Values(_) | Want::ValuesAt { .. } => HOLD,
            _ if member == self.me() => Duration::MAX,
            _ => SURVEY_TIMEOUT + self.links.silence,
        };
        let mut response = std::pin::pin!(self.try_ask(member, want));
        while !self.faults.lock().hung.contains(&member) {
            let before = self.links.received_bytes(member);
            match tokio::time::timeout(patience, &mut response).await {
                Ok(Some(response)) => return response,
                Ok(None) => break,
                Err(_) if self.rate_since(member, before, patience) > 0 => {}
                Err(_) => _ = self.faults.lock().hung.insert(member),
            }
        }
        self.faults.lock().was_interrupted = true;
        Err(Error::NoLeader)
    }

    /// The bytes per second that `member` has delivered within `time`, since it had delivered `before`; 0 if it
    /// was silent.
    pub(super) fn rate_since(&self, member: u64, before: u64, time: Duration) -> u64 {
        let (bytes, ms) = (self.links.received_bytes(member) - before, time.as_millis().max(1));
        let is_silent = u128::from(bytes) * self.links.silence.as_millis() < SILENT_BYTES * ms;
        if is_silent { 0 } else { u64::try_from(u128::from(bytes) * 1000 / ms).unwrap_or(u64::MAX) }
    }

    /// Sends a request once; `None` if it fails in transit.
    async fn try_ask(&self, member: u64, want: Want) -> Option<Result<Piece>> {
        Some(match self.local {
            Local::Running(source) if member == self.me() => source.give(member, want).await,
            Local::Stopped(store) if member == self.me() => store.give(want).await,
            _ => {
                let link = self.links.for_transfer(member);
                codec::decode(&link.call(kinds::IMAGE, vec![codec::encode(&want)]).await.ok()?)
                    .unwrap_or(Err(Error::NoLeader))
            }
        })
    }

    /// Sends the request `hold` to all members, and repeats it during `work`.
    pub(super) async fn holding<T>(&self, hold: Want, work: impl Future<Output = T>) -> T {
        let remind = || async {
            // A copy whose disk hangs makes no progress, and must let its holds expire.
            if let Local::Running(source) = self.local {
                let _ = source.io().run(|| ()).await;
            }
            self.remind(&hold).await;
        };
        join(self.remind(&hold), beside(work, HOLD_INTERVAL, remind)).await.1
    }

    /// Sends the request `hold` to all members.
    pub(super) async fn remind(&self, hold: &Want) {
        if self.faults.lock().is_hold_revoked {
            return;
        }
        self.broadcast(hold).await;
        // A leader's hold retains the log on all members, including the one without room.
        if self.faults.lock().is_hold_revoked {
            self.release().await;
        }
    }

    async fn broadcast(&self, hold: &Want) {
        let request = |member| async move {
            if self.try_ask(member, hold.clone()).await == Some(Err(Error::Compacted)) {
                self.faults.lock().is_hold_revoked = true;
            }
        };
        // A peer that has missed the survey may return and lead. The copy does not wait for it.
        for member in &self.silent {
            let response = self.links.for_transfer(*member).send(kinds::IMAGE, vec![codec::encode(hold)]);
            // A link skips a request whose response nobody awaits.
            spawn(async move { _ = tokio::time::timeout(HOLD_INTERVAL, response).await });
        }
        // A member that does not respond in time may be down, and then purges nothing.
        let _ =
            tokio::time::timeout(HOLD_INTERVAL, join_all(self.members.iter().copied().map(request))).await;
    }

    /// Releases the peers from retaining their logs and from any consent to discard this store. Otherwise
    /// they would retain their logs for as long as attempts fail.
    pub(super) async fn release(&self) {
        let groups = self.inventories.values().flat_map(|it| it.groups.keys().copied());
        let behind = groups.chain([HOME]).map(|group| (group, u64::MAX)).collect();
        self.broadcast(&Want::Hold { behind }).await;
    }

    /// Fetches the term and body of the first entries of `wanted`, which all have `term`. Returns at least
    /// one entry.
    pub(in crate::transfer) async fn entries(
        &self,
        group: GroupId,
        term: u64,
        wanted: Range<u64>,
    ) -> Attempt<Vec<(u64, Bytes)>> {
        let (from, to) = (wanted.start, wanted.end);
        for member in &self.members {
            let want = Want::EntriesOfTerm { group, term, from, to };
            let Ok(Piece::Entries(entries)) = self.ask(*member, want).await else { continue };
            let entries: Vec<_> = entries.into_iter().take_while(|entry| entry.0 == term).collect();
            if !entries.is_empty() {
                return Ok(self.counted(entries));
            }
        }
        let mut copies = Vec::new();
        for member in self.inventories.keys() {
            let want = Want::UnverifiedEntry { group, term, index: from };
            if let Ok(Piece::UnverifiedEntry(Some(copy))) = self.ask(*member, want).await {
                self.charge(copy.1.len() as u64);
                copies.push(copy);
            }
        }
        combine(&copies).map(|body| vec![(term, body)]).ok_or_else(|| missing_entry(group, from))
    }

    /// The stored bytes of corrupt values, by key and revision; `None` for one that no member has intact.
    /// The member `first` gets the first request, and so detects its own corruption.
    pub(in crate::transfer) async fn values(
        &self,
        first: Option<u64>,
        wanted: Vec<(Bytes, (i64, u32), Clue)>,
    ) -> Vec<Option<Bytes>> {
        let mut values = vec![None; wanted.len()];
        let lookups =
            first.iter().chain(self.members.iter().filter(|it| Some(**it) != first)).map(|it| (it, false));
        for (member, is_search) in lookups.chain(self.inventories.keys().map(|member| (member, true))) {
            let missing: Vec<usize> = (0..values.len()).filter(|at| values[*at].is_none()).collect();
            for some in missing.chunks(if is_search { CLUES_MAX } else { usize::MAX }) {
                let (named, began) = (some.iter().map(|at| wanted[*at].clone()), Instant::now());
                let want = if is_search {
                    Want::Search(named.map(|(.., clue)| clue).collect())
                } else {
                    Want::Values(named.map(|(key, revision, _)| (key, revision)).collect())
                };
                let Ok(Piece::Values(found)) = self.ask(*member, want).await else { break };
                self.faults.lock().searched += began.elapsed();
                for (at, found) in some.iter().zip(found) {
                    values[*at] = found.filter(|bytes| wanted[*at].2.matches(bytes));
                }
            }
        }
        values
    }

    /// Whether `member` leads the home group, and about how many bytes of values it has; `None` from
    /// a member whose raft is stopped.
    pub(super) async fn status_of(&self, member: u64) -> Option<(bool, u64)> {
        match self.ask_briefly(member, Want::Status).await? {
            Piece::Status { is_leader, bytes } => Some((is_leader, bytes)),
            _ => None,
        }
    }

    /// Reports that this member has fallen behind the log. Returns the longest pause that a peer requests
    /// before the next copy.
    pub(super) async fn backoff(&self) -> Duration {
        let requests = self.members.iter().map(|member| self.ask_briefly(*member, Want::Backoff));
        let pauses = join_all(requests).await.into_iter().filter_map(|response| match response? {
            Piece::Backoff { pause_ms } => Some(Duration::from_millis(pause_ms)),
            _ => None,
        });
        pauses.max().unwrap_or_default().min(PAUSE_MAX)
    }

    /// Sends a request that needs no disk I/O.
    async fn ask_briefly(&self, member: u64, want: Want) -> Option<Piece> {
        tokio::time::timeout(SURVEY_TIMEOUT, self.ask(member, want)).await.ok()?.ok()
    }

    /// The members in order of preference. The followers that are as good a source as the best member come
    /// first, since a copy from one leaves the leader's disk and network to the clients.
    pub(super) async fn by_preference(&self) -> Vec<u64> {
        // A state of the newest term has not diverged.
        let best = self.members.first().map(|member| self.rank(*member));
        let least =
            best.map(|it| (it.0, it.1, it.2, it.3.map(|at| (at.0, at.1.saturating_sub(FOLLOWER_LAG_MAX)))));
        let key = async |member: &u64| {
            let is_good = Some(self.rank(*member)) >= least;
            (!is_good || !matches!(self.status_of(*member).await, Some((false, _))), *member)
        };
        let mut members = join_all(self.members.iter().map(key)).await;
        members.dyn_sort_by_key(|(is_later, _)| *is_later);
        members.into_iter().map(|(_, member)| member).collect()
    }

    /// How good a source `member` is: whether it is in this member's set, is another running member, is no
    /// standby, and how far it has applied the log.
    pub(super) fn rank(&self, member: u64) -> (bool, bool, bool, Option<EntryId>) {
        let (me, it) = (self.me(), &self.inventories[&member]);
        let is_near = !it.members.iter().any(|own| own.id == member && own.is_standby());
        (it.set == self.inventories[&me].set, it.is_running && member != me, is_near, it.applied)
    }

    /// Requests a member's inventory. `None` without a response.
    async fn inventory_of(&self, member: u64) -> Option<Inventory> {
        match self.try_ask(member, Want::Inventory).await? {
            Ok(Piece::Inventory(inventory)) => Some(*inventory),
            _ => None,
        }
    }

    /// The number of `members` that respond now.
    pub(super) async fn responding(&self, members: &[u64]) -> usize {
        let ask = |member: &u64| tokio::time::timeout(SURVEY_TIMEOUT, self.inventory_of(*member));
        join_all(members.iter().map(ask)).await.into_iter().flatten().flatten().count()
    }

    /// Counts received bytes.
    pub(super) fn charge(&self, bytes: u64) {
        self.received_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn counted(&self, entries: Vec<(u64, Bytes)>) -> Vec<(u64, Bytes)> {
        self.charge(entries.iter().map(|it| it.1.len() as u64).sum());
        entries
    }
}

pub(super) fn missing_entry(group: GroupId, index: u64) -> Failure {
    Failure::Missing(format!("no responding member has an intact copy of entry {index} of group {group}"))
}

pub(in crate::transfer) fn missing_value(key: &[u8], revision: i64) -> Failure {
    let value = format!("key {:?} at revision {revision}", String::from_utf8_lossy(key));
    Failure::Missing(format!("no responding member has an intact value of {value}"))
}
