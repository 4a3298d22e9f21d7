//! What the tasks of a store have in common.
//!
//! The home shard's tasks write here, all shards read. A lock is held for a few memory operations, never over
//! an await or a read of the disk.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use engine::Engine;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::auth::Published;
use crate::availability::Availability;
use crate::commit_file::CommitFile;
use crate::config::StoreConfig;
use crate::error::Error;
use crate::eval::{Reply, Settled};
use crate::group::{Configuration, StoredMembership};
use crate::install::Holds;
use crate::lease_clock::LeaseClock;
use crate::met::Met;
use crate::order::{Other, Ranges};
use crate::peer::{Known, Traffic};
use crate::registry::Registry;
use crate::repair::Damaged;
use crate::request::Member;
use crate::state::{HomeState, Order};
use crate::version::Versions;
use crate::watch::{HubPort, Tail};

/// See the module's text.
pub(crate) struct Shared {
    pub(crate) engine: Arc<Engine>,
    pub(crate) config: StoreConfig,
    /// The home group's state as applied.
    pub(crate) state: Mutex<HomeState>,
    /// Users and what they may do, as applied.
    pub(crate) auth: Published,
    /// Which group owns which keys, as applied.
    pub(crate) ranges: RwLock<Ranges>,
    /// The other groups. A member has them all.
    pub(crate) others: Registry<Other>,
    /// Some other group has committed something. The home leader's evaluator waits for it.
    pub(crate) commits: Notify,
    /// Batches proposed and not applied, oldest first, with who waits for them.
    pub(crate) pending: Mutex<VecDeque<Pending>>,
    /// Recent changes, for watches.
    pub(crate) tail: Tail,
    /// Set while this member leads and is the only voter, by the membership in force: leadership then needs no
    /// confirmation, since the quorum is this member itself.
    pub(crate) leads_alone: AtomicBool,
    /// Set while this member is a learner.
    pub(crate) is_learner: AtomicBool,
    /// Raft's own membership as applied. A member that is to leave is in it until the others have agreed to go on without
    /// it. Locked after `state`, and changed only with it.
    pub(crate) membership: Mutex<StoredMembership>,
    /// Grows when the members change, or who takes part in raft.
    pub(crate) members_changed: watch::Sender<u64>,
    /// Set once the store shuts down.
    pub(crate) stopping: AtomicBool,
    pub(crate) shards: RwLock<Vec<Arc<ShardPort>>>,
    pub(crate) counters: Counters,
    pub(crate) traffic: Arc<Traffic>,
    /// Requests that wait for the evaluator or for their batch.
    pub(crate) waiting: AtomicUsize,
    /// Why this member can serve no more, once it cannot.
    pub(crate) failure: watch::Sender<Option<Error>>,
    /// How often background work found nothing to do.
    pub(crate) rests: watch::Sender<u64>,
    /// Raft index up to which the engine's tables hold what was applied.
    pub(crate) flushed: watch::Sender<u64>,
    /// Raft index up to which this member has applied the log.
    pub(crate) applied: watch::Sender<u64>,
    /// Raft index up to which every voter has the log.
    pub(crate) log_floor: watch::Sender<u64>,
    /// What members need of the log that get a store right now.
    pub(crate) holds: Holds,
    /// Where damage was found.
    pub(crate) damaged: Damaged,
    /// Whether this member may serve.
    pub(crate) availability: Availability,
    /// How far the home group's log is committed, for the next start.
    pub(crate) commit_file: CommitFile,
    /// The cluster version, and what peers support.
    pub(crate) versions: Arc<Versions>,
    /// The stores of members as they were first met.
    pub(crate) met: Met,
    /// Where members that dialled this one say that they are reached. The log may not tell yet.
    pub(crate) callers: Mutex<BTreeMap<u64, Vec<String>>>,
    /// Why a peer was refused last, as the log says.
    pub(crate) refusal_told: Mutex<String>,
    /// What adds to lease time while this member leads; `None`: it stands still.
    pub(crate) lease_clock: Mutex<Option<LeaseClock>>,
}

/// A batch that was proposed.
pub(crate) struct Pending {
    /// Its place in the order.
    pub(crate) order: Order,
    /// Revision that its last transaction will have.
    pub(crate) revision: i64,
    /// Who waits for it to be applied, with their answers.
    pub(crate) replies: Vec<(Reply, Settled)>,
}

/// What a shard is told of a batch: in one message, since each is a call of the system, and may be a wake-up of its own.
pub(crate) struct News {
    /// Answers to hand out there.
    pub(crate) replies: Vec<(Reply, Settled)>,
    /// Whether there is something for the watch hub.
    pub(crate) has_changes: bool,
}

/// How the home shard reaches the tasks of another shard.
pub(crate) struct ShardPort {
    pub(crate) news: mpsc::UnboundedSender<News>,
    /// Its watch hub.
    pub(crate) hub: Arc<HubPort>,
}

/// Quantities that metrics show.
#[derive(Debug, Default)]
#[allow(missing_docs, reason = "the names say it")]
pub(crate) struct Counters {
    pub(crate) proposals_applied: AtomicU64,
    pub(crate) proposals_pending: AtomicU64,
    pub(crate) proposals_failed: AtomicU64,
    pub(crate) leader_changes: AtomicU64,
    pub(crate) puts: AtomicU64,
    pub(crate) deletes: AtomicU64,
    pub(crate) ranges: AtomicU64,
    pub(crate) txns: AtomicU64,
    pub(crate) events: AtomicU64,
    pub(crate) watchers: AtomicU64,
    pub(crate) watch_streams: AtomicU64,
    pub(crate) slow_watchers: AtomicU64,
    pub(crate) leases_granted: AtomicU64,
    pub(crate) leases_revoked: AtomicU64,
    pub(crate) leases_renewed: AtomicU64,
    pub(crate) leases_expired: AtomicU64,
    pub(crate) peer_refusals: AtomicU64,
    pub(crate) mended: AtomicU64,
    pub(crate) members_differ: AtomicU64,
    pub(crate) across_decided: AtomicU64,
    pub(crate) across_lost: AtomicU64,
}

impl Counters {
    pub(crate) fn add(counter: &AtomicU64, n: u64) {
        counter.fetch_add(n, Ordering::Relaxed);
    }
}

impl Shared {
    /// Hands `replies` to whoever waits, shard by shard. `home` is the caller's shard.
    pub(crate) fn answer(&self, home: usize, replies: Vec<(Reply, Settled)>) {
        self.tell(home, replies, false);
    }

    /// The same; if a batch `has_changes`, the watch hubs are told too.
    pub(crate) fn tell(&self, home: usize, mut replies: Vec<(Reply, Settled)>, has_changes: bool) {
        let mut elsewhere: Vec<Vec<(Reply, Settled)>> = Vec::new();
        for (reply, settled) in replies.extract_if(.., |(reply, _)| reply.shard != home) {
            if elsewhere.len() <= reply.shard {
                elsewhere.resize_with(reply.shard + 1, Vec::new);
            }
            elsewhere[reply.shard].push((reply, settled));
        }
        let mut elsewhere = elsewhere.into_iter();
        for shard in &*self.shards.read() {
            match elsewhere.next() {
                // A shard that is gone has nobody who waits.
                Some(replies) if !replies.is_empty() => drop(shard.news.send(News { replies, has_changes })),
                _ if has_changes => shard.hub.wake(),
                _ => {}
            }
        }
        // After the hub, whose way is a step longer: a client that watches what it writes gets event and answer in one packet.
        replies.into_iter().for_each(|(reply, settled)| reply.send(settled));
    }

    /// Raft index up to which this member has applied the log.
    pub(crate) fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    /// Whether all that `state` knows of is in the index too: while entries are applied, it is ahead.
    pub(crate) fn is_visible(&self, state: &HomeState) -> bool {
        state.index == self.applied()
    }

    /// Waits until this member has applied the log up to `index`.
    pub(crate) async fn until_applied(&self, index: u64) {
        // The sender lives as long as this.
        let _ = self.applied.subscribe().wait_for(|applied| *applied >= index).await;
    }

    /// Members of the cluster, by id.
    pub(crate) fn members(&self) -> Vec<Member> {
        let (state, me) = (self.state.lock(), self.config.member.id);
        if !state.members.contains_key(&me) && !state.removed.contains_key(&me) {
            // The log does not tell yet, or tells of times before this member came.
            return self.config.identity.origin.members.clone();
        }
        state.members.values().cloned().collect()
    }

    /// Where a member's peers reach it, also one that is about to leave: what the log says first, then what it said itself.
    pub(crate) fn peer_urls(&self, id: u64) -> Vec<String> {
        let member = self.members().into_iter().find(|member| member.id == id);
        let mut urls = match member {
            Some(member) => member.peer_urls,
            None => self.state.lock().removed.get(&id).cloned().unwrap_or_default(),
        };
        let told = self.callers.lock().get(&id).cloned().unwrap_or_default();
        let news: Vec<String> = told.into_iter().filter(|url| !urls.contains(url)).collect();
        urls.extend(news);
        urls
    }

    /// Those who take part in raft, as applied.
    pub(crate) fn in_raft(&self) -> BTreeSet<u64> {
        Configuration::of(&self.membership.lock()).members()
    }

    /// Tells whoever waits that the members changed, or who takes part in raft.
    pub(crate) fn note_members(&self) {
        let me = self.config.member.id;
        let is_learner = self.members().iter().any(|member| member.id == me && member.is_learner);
        self.is_learner.store(is_learner, Ordering::SeqCst);
        self.members_changed.send_modify(|changes| *changes += 1);
    }

    /// Whether a member was removed, and the others have agreed to go on without it.
    fn has_left(&self, id: u64) -> bool {
        self.state.lock().removed.contains_key(&id) && !self.in_raft().contains(&id)
    }

    /// Waits until the store ends.
    pub(crate) async fn until_stopped(&self) {
        // The sender lives as long as this.
        let _ = self.members_changed.subscribe().wait_for(|_| self.stopping.load(Ordering::SeqCst)).await;
    }

    /// Puts the cluster version of the applied state to use.
    ///
    /// # Errors
    /// As [`Versions::advance`].
    pub(crate) fn advance_version(&self) -> Result<(), Error> {
        let version = self.state.lock().cluster_version;
        self.versions.advance(&**self.engine.disk(), &self.config.identity, version)
    }

    /// Waits until a member has left for good, or is too old for the cluster version; perhaps for ever.
    pub(crate) async fn until_left(&self, id: u64) {
        let is_out =
            |_: &u64| self.has_left(id) || self.versions.conflict(self.config.member.id, id).is_some();
        // The sender lives as long as this.
        let _ = self.members_changed.subscribe().wait_for(is_out).await;
    }

    /// What is known of a member that comes with `store`.
    pub(crate) fn known(&self, id: u64, store: u64) -> Known {
        if self.has_left(id) {
            return Known::Removed;
        }
        let is_member = self.members().iter().any(|member| member.id == id);
        if !is_member && !self.in_raft().contains(&id) {
            // It may have come while this member was away, and lead by now.
            return Known::Member(store);
        }
        let told = self.state.lock().stores.get(&id).copied();
        match told.map_or_else(|| self.met.store_of(id, store), Ok) {
            Ok(known) => Known::Member(known),
            Err(error) => Known::Unsure(error.to_string()),
        }
    }

    /// The store that a member has, if this one knows.
    pub(crate) fn store_of(&self, id: u64) -> Option<u64> {
        let told = self.state.lock().stores.get(&id).copied();
        told.or_else(|| self.met.known(id))
    }

    /// Counts what a peer was refused, and tells the reason unless it was told last.
    pub(crate) fn refuse_peer(&self, reason: String) {
        Counters::add(&self.counters.peer_refusals, 1);
        let mut told = self.refusal_told.lock();
        if *told != reason {
            tracing::warn!(reason, "refused a peer");
            *told = reason;
        }
    }

    /// Lease time now, milliseconds.
    pub(crate) fn lease_time_ms(&self) -> u64 {
        // Let go of before the state is locked: whoever begins to lead takes the two the other way round.
        let clock = *self.lease_clock.lock();
        match clock {
            Some(clock) => clock.time_ms(Instant::now()),
            None => self.state.lock().lease_time_ms,
        }
    }

    /// This member can serve no more; the first reason stays.
    pub(crate) fn fail(&self, reason: Error) {
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            failure.get_or_insert(reason);
            first
        });
    }

    /// Ends the wait of everybody whose batch will not be applied under its order; the outcome is unknown.
    pub(crate) fn fail_pending(&self, home: usize, error: &Error) {
        let pending: Vec<Pending> = self.pending.lock().drain(..).collect();
        Counters::add(&self.counters.proposals_failed, pending.len() as u64);
        self.counters.proposals_pending.store(0, Ordering::Relaxed);
        let replies = pending.into_iter().flat_map(|batch| batch.replies);
        self.answer(home, replies.map(|(reply, _)| (reply, Settled::unknown(error.clone()))).collect());
    }
}

/// Where an answer goes: a channel, and the shard on which its reader waits.
pub(crate) struct ReplyTo<T> {
    pub(crate) shard: usize,
    pub(crate) sender: oneshot::Sender<T>,
}

impl<T> ReplyTo<T> {
    pub(crate) fn send(self, value: T) {
        // Whoever asked may be gone; the answer is then of no use.
        let _ = self.sender.send(value);
    }
}
