//! Selects the members from which a rebuild or repair fetches data, and sends the requests to them. This
//! member's own store is a candidate too. Members are tried in order of preference until one returns an
//! intact copy.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use engine::log::GroupId;
use futures_util::future::join_all;
use parking_lot::Mutex;
use sorted::internal::DynSort as _;
use tokio::time::Instant;

use super::combine::combine;
use super::inventory::{EntryId, Inventories, Inventory, terms_before};
use super::old_store::OldStore;
use super::search::{CLUES_MAX, Clue};
use super::source::ImageSource;
use super::{Attempt, Failure, Piece, Want};
use crate::replica::Indexes;
use crate::transport::{Links, kinds};
use crate::types::{Error, FormatVersion, HOME, Result, codec};

/// How often peers are reminded to keep their logs. They do so for several times as long.
const HOLD_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for a peer's response that needs no disk I/O.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);
/// Upper bound on the extra pause after a failed attempt, which grows with the work that the attempt caused.
const COST_MAX: Duration = Duration::from_secs(600);
/// How often silent peers are polled during a pause.
const RETURN_INTERVAL: Duration = Duration::from_secs(1);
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
    /// The members' reports on their stores. Peers below format version 6 send none, and count as running if
    /// they respond.
    pub(super) inventories: Inventories,
    /// The members that have responded, best first.
    pub(super) members: Vec<u64>,
    /// The peers that have not responded.
    pub(super) silent: Vec<u64>,
    /// Whether a request has failed in transit since the survey.
    was_interrupted: AtomicBool,
    /// Whether a member has revoked its hold since the survey.
    was_revoked: AtomicBool,
    /// How long to pause after a failed attempt, so that repeated attempts move 4 MiB a second at most.
    cost: Mutex<Duration>,
    /// Bytes of values and log entries that were received.
    pub(super) received_bytes: AtomicU64,
}

impl<'a> Sources<'a> {
    /// Requests the inventories of `peers`, twice: an entry may be committed between two responses of one
    /// round.
    pub(in crate::transfer) async fn survey(
        links: &'a Links,
        local: Local<'a>,
        peers: &[u64],
    ) -> Sources<'a> {
        let mut sources = Sources {
            links,
            local,
            inventories: Inventories::new(),
            members: peers.to_vec(),
            silent: Vec::new(),
            was_interrupted: AtomicBool::new(false),
            was_revoked: AtomicBool::new(false),
            cost: Mutex::default(),
            received_bytes: AtomicU64::new(0),
        };
        let me = sources.me();
        sources.members.push(me);
        for _ in 0..2 {
            let asked = |member: &u64| tokio::time::timeout(SURVEY_TIMEOUT, sources.inventory_of(*member));
            let responses = join_all(sources.members.iter().map(asked)).await;
            let earlier = std::mem::take(&mut sources.inventories);
            for (member, response) in std::mem::take(&mut sources.members).into_iter().zip(responses) {
                let Ok(Some(inventory)) = response else { continue };
                sources.members.push(member);
                let Some(mut inventory) = inventory else { continue };
                earlier.get(&member).inspect(|earlier| inventory.add_earlier(earlier));
                sources.inventories.insert(member, inventory);
            }
        }
        sources.silent = peers.iter().copied().filter(|peer| !sources.members.contains(peer)).collect();
        *sources.was_interrupted.get_mut() = false;
        // A member that has lost its directory would deny what it has acknowledged.
        let all = &sources.inventories;
        let is_wiped = |id, it: &Inventory| {
            all.values().any(|by| by.stores.get(id).is_some_and(|known| *known != it.store_id))
        };
        let is_departed = |id| all.values().any(|by| by.departed.contains(id));
        let strangers: BTreeSet<u64> = all
            .iter()
            .filter(|(id, it)| **id != me && (is_wiped(*id, it) || is_departed(*id)))
            .map(|it| *it.0)
            .collect();
        sources.members.retain(|member| !strangers.contains(member));
        sources.inventories.retain(|member, _| !strangers.contains(member));
        let mut members = std::mem::take(&mut sources.members);
        members.dyn_sort_by_key(|member| std::cmp::Reverse(sources.rank(*member)));
        sources.members = members;
        sources
    }

    pub(super) fn me(&self) -> u64 {
        self.links.us.member_id
    }

    /// Whether a member that has responded can decode the messages of `version`.
    pub(super) fn knows(&self, member: u64, version: FormatVersion) -> bool {
        self.links.us.versions.peer_knows(member, version)
    }

    /// Whether a member that responded to the survey has since become unreachable. If so, data that seems
    /// missing may be intact on that member.
    pub(in crate::transfer) async fn has_lost_contact(&self) -> bool {
        if !self.was_interrupted.load(Ordering::Relaxed)
            && join_all(self.members.iter().map(|member| self.responds(*member))).await.contains(&false)
        {
            self.was_interrupted.store(true, Ordering::Relaxed);
        }
        self.was_interrupted.load(Ordering::Relaxed)
    }

    /// The cause of a failed attempt: data counts as missing only if every source was reachable.
    pub(in crate::transfer) async fn explain(&self, failure: Failure) -> Failure {
        match failure {
            Failure::Missing(_) if self.has_lost_contact().await => Failure::Interrupted,
            failure => failure,
        }
    }

    /// Backs off after a failed attempt, for `least` plus the attempt's `cost`. Another source may change the
    /// outcome, so the wait ends early once a silent peer responds, and `cost` is left out if a request
    /// failed in transit.
    pub(in crate::transfer) async fn pause(&self, least: Duration) {
        let cost =
            if self.was_interrupted.load(Ordering::Relaxed) { Duration::ZERO } else { *self.cost.lock() };
        let until_peer_returns = async {
            loop {
                tokio::time::sleep(RETURN_INTERVAL).await;
                if join_all(self.silent.iter().map(|peer| self.responds(*peer))).await.contains(&true) {
                    return;
                }
            }
        };
        let _ = tokio::time::timeout(least + cost.min(COST_MAX), until_peer_returns).await;
    }

    pub(super) async fn ask(&self, member: u64, want: Want) -> Result<Piece> {
        self.try_ask(member, want).await.unwrap_or_else(|| {
            self.note_interruption();
            Err(Error::NoLeader)
        })
    }

    /// Notes that a request for data has failed in transit.
    pub(super) fn note_interruption(&self) {
        self.was_interrupted.store(true, Ordering::Relaxed);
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

    /// Makes all members retain each group's log after its raft index in `behind`; their entire logs if
    /// `behind` is empty.
    pub(super) async fn hold(&self, behind: &Indexes) {
        self.remind(&Want::Hold { behind: behind.clone() }).await;
    }

    /// Repeats [`Sources::hold`] during `work`.
    pub(super) async fn holding<T>(&self, behind: &Indexes, work: impl Future<Output = T>) -> T {
        self.reminding(Want::Hold { behind: behind.clone() }, work).await
    }

    /// As [`Sources::holding`], but until `work` ends the holds outlast a broken link. Needs cluster version 9.
    pub(super) async fn holding_copy<T>(&self, behind: &Indexes, work: impl Future<Output = T>) -> T {
        let begun = Instant::now();
        let output = self.reminding(Want::HoldCopy { behind: behind.clone() }, work).await;
        if begun.elapsed() >= HOLD_INTERVAL {
            self.hold(behind).await;
        }
        output
    }

    /// Whether a member has run out of room for the log that follows the copy. No member retains that log now.
    pub(super) fn is_hold_revoked(&self) -> bool {
        self.was_revoked.load(Ordering::Relaxed)
    }

    async fn reminding<T>(&self, hold: Want, work: impl Future<Output = T>) -> T {
        let remind = async {
            loop {
                tokio::time::sleep(HOLD_INTERVAL).await;
                // A copy whose disk hangs makes no progress, and must let its holds expire.
                if let Local::Running(source) = self.local {
                    let _ = source.io().run(|| ()).await;
                }
                self.remind(&hold).await;
            }
        };
        tokio::select! {
            biased;
            output = work => output,
            never = remind => never,
        }
    }

    async fn remind(&self, hold: &Want) {
        if self.is_hold_revoked() {
            return;
        }
        self.broadcast(hold).await;
        // A leader's hold retains the log on all members, including the one without room.
        if self.is_hold_revoked() {
            self.release().await;
        }
    }

    async fn broadcast(&self, hold: &Want) {
        let request = |member| async move {
            if self.try_ask(member, hold.clone()).await == Some(Err(Error::Compacted)) {
                self.was_revoked.store(true, Ordering::Relaxed);
            }
        };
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
            let want = if self.inventories.contains_key(member) {
                Want::EntriesOfTerm { group, term, from, to }
            } else {
                Want::Entries { group, from, to }
            };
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

    /// Fetches the first entries of `wanted`, which the base has applied but could not supply. `last` is an
    /// applied entry at or after the start of `wanted`, and identifies the log that they must come from.
    pub(super) async fn applied_entries(
        &self,
        (group, last): (GroupId, EntryId),
        wanted: Range<u64>,
        is_purged: bool,
    ) -> Attempt<Vec<(u64, Bytes)>> {
        let (from, to) = (wanted.start, wanted.end);
        let found =
            match terms_before(&self.inventories, group, last).find(|(_, indexes)| indexes.contains(&from)) {
                Some((term, indexes)) => self.entries(group, term, from..indexes.end.min(to)).await,
                None => Err(missing_entry(group, from)),
            };
        // The base has compacted since, and its next state does not need these entries.
        found.map_err(|missing| if is_purged { Failure::There(Error::Compacted) } else { missing })
    }

    /// The stored bytes of corrupt values, by key and revision; `None` for one that no member has intact.
    pub(in crate::transfer) async fn values(
        &self,
        wanted: Vec<(Bytes, (i64, u32), Clue)>,
    ) -> Vec<Option<Bytes>> {
        let mut values = vec![None; wanted.len()];
        let lookups = self.members.iter().map(|member| (member, false));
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
                // A search reads a whole store.
                *self.cost.lock() += 4 * began.elapsed();
                for (at, found) in some.iter().zip(found) {
                    values[*at] = found.filter(|bytes| wanted[*at].2.matches(bytes));
                }
            }
        }
        values
    }

    /// Whether `member` leads the home group, and about how many bytes of values it has; `None` below cluster
    /// version 9, and from a member whose raft is stopped.
    pub(super) async fn status_of(&self, member: u64) -> Option<(bool, u64)> {
        let Piece::Status { is_leader, bytes } = self.ask_at_version_9(member, Want::Status).await? else {
            return None;
        };
        Some((is_leader, bytes))
    }

    /// Reports that this member has fallen behind the log. Returns the longest pause that a peer requests
    /// before the next copy; none below cluster version 9.
    pub(super) async fn backoff(&self) -> Duration {
        let requests = self.members.iter().map(|member| self.ask_at_version_9(*member, Want::Backoff));
        let pauses = join_all(requests).await.into_iter().filter_map(|response| match response? {
            Piece::Backoff { pause_ms } => Some(Duration::from_millis(pause_ms)),
            _ => None,
        });
        pauses.max().unwrap_or_default().min(COST_MAX)
    }

    /// Sends a request that needs cluster version 9, and no disk I/O.
    async fn ask_at_version_9(&self, member: u64, want: Want) -> Option<Piece> {
        let versions = &self.links.us.versions;
        if !versions.allows(FormatVersion::V9) && !versions.peer_allows(member, FormatVersion::V9) {
            return None;
        }
        tokio::time::timeout(SURVEY_TIMEOUT, self.ask(member, want)).await.ok()?.ok()
    }

    /// A follower that is as good a source as the best member. A copy from it leaves the leader's disk and
    /// network to the clients.
    pub(super) async fn follower(&self) -> Option<u64> {
        let rank = |member: &u64| Some((self.inventories.get(member)?.applied?, self.rank(*member)));
        let ((term, index), (set, is_running, is_near, _)) = rank(self.members.first()?)?;
        // A state of the newest term has not diverged.
        let least = (set, is_running, is_near, Some((term, index.saturating_sub(FOLLOWER_LAG_MAX))));
        for member in self.members.iter().filter(|member| rank(member).is_some_and(|(_, it)| it >= least)) {
            if let Some((false, _)) = self.status_of(*member).await {
                return Some(*member);
            }
        }
        None
    }

    /// How good a source `member` is: whether it is in this member's set, is another running member, is no
    /// standby, and how far it has applied the log.
    fn rank(&self, member: u64) -> (bool, bool, bool, Option<EntryId>) {
        let (me, Some(it)) = (self.me(), self.inventories.get(&member)) else {
            return (true, true, true, None);
        };
        let is_near = !it.members.iter().any(|own| own.id == member && own.is_standby());
        (it.set == self.inventories[&me].set, it.is_running && member != me, is_near, it.applied)
    }

    /// Requests a member's inventory. `None` without a response; `Some(None)` from an earlier release.
    async fn inventory_of(&self, member: u64) -> Option<Option<Inventory>> {
        if member != self.me() {
            // Every release responds to this, and the handshake has shown its version by then.
            self.links.for_transfer(member).call(kinds::REACH, Vec::new()).await.ok()?;
            if !self.knows(member, FormatVersion::V6) {
                return Some(None);
            }
        }
        match self.ask(member, Want::Inventory).await {
            Ok(Piece::Inventory(inventory)) => Some(Some(*inventory)),
            _ => None,
        }
    }

    async fn responds(&self, member: u64) -> bool {
        tokio::time::timeout(SURVEY_TIMEOUT, self.inventory_of(member)).await.is_ok_and(|it| it.is_some())
    }

    /// Counts received bytes.
    pub(super) fn charge(&self, bytes: u64) {
        self.received_bytes.fetch_add(bytes, Ordering::Relaxed);
        *self.cost.lock() += Duration::from_micros(bytes / 4);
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
    let key = String::from_utf8_lossy(key);
    Failure::Missing(format!(
        "no responding member has an intact value of key {key:?} at revision {revision}"
    ))
}
