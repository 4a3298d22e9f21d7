//! The face of the store: everything that the server asks of it.
//!
//! A [`Store`] is a handle for one shard. The one that [`Store::open`] gives belongs to the home shard, where
//! the evaluator and the raft group run; [`Store::new_shard`] makes one for another shard. Reads run on
//! the caller's shard; writes go to the evaluator and come back in one message per shard and batch.
//!
//! A handle is somebody's: the member's own may do everything, that of a client what [`Store::asked_by`] says.

mod auth;
mod groups;
mod recovery;
mod versions;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use engine::check::Damage;
use engine::disk::Disk;
use engine::log::GroupId;
use engine::{Engine, KeyRange, Opened, Space, Work};
use futures_util::{FutureExt as _, future};
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, watch};

use crate::auth::{Caller, Published};
use crate::availability::Availability;
use crate::budget::Budget;
use crate::commit_file::CommitFile;
use crate::compare;
use crate::config::StoreConfig;
use crate::confirm::Confirmer;
use crate::disk_guard;
use crate::error::{Error, Result};
use crate::eval::{
    Ask, EngineView, Evaluator, GroupEvaluator, View, Write, WriteAnswer, check_delete_range, check_put,
    check_range, check_range_stream, check_txn, comes_in_pieces, evaluate_read_only, key_range, range,
    read_revision, rows_to_read,
};
use crate::group::{Committer, Group, Groups, HOME, LogReads, StoredState, group_of};
use crate::identity::{Division, Identity};
use crate::install::{self, Holds};
use crate::members;
use crate::met::Met;
use crate::order::Other;
use crate::peer::{self, Connection, Lane, Links, PeerTraffic, Refused, Us};
use crate::read::{HistoryRead, RangePieces, RangeRead, WholeRead};
use crate::repair::{self, Damaged};
use crate::request::{
    Alarm, At, Compare, DeleteRange, DeleteRangeAnswer, LeaseGrant, LeaseStatus, Member, MemberChange, Put,
    PutAnswer, Range, RangeAnswer, Status, Txn, TxnAnswer, TxnOp, TxnOpAnswer,
};
use crate::route::{Door, Doors, HomeDoor, Router};
use crate::shared::{Counters, News, ShardPort, Shared};
use crate::space;
use crate::version::{self, Versions};
use crate::watch::{Hub, HubPort, Tail, WatchStream};
use crate::wire;

/// Requests that may wait for the evaluator or for their batch.
const WAITING_MAX: usize = 65_536;
/// Rows read at once from which on others would notice.
const LONG_ROWS: usize = 256;
/// Pause before a member that could not tell who it is tries again.
const PAUSE_BEFORE_JOINING: Duration = Duration::from_millis(100);

/// See the module's text. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    shared: Arc<Shared>,
    group: Group,
    router: Router,
    hub: Arc<Hub>,
    shard: usize,
    caller: Caller,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("shard", &self.shard).finish_non_exhaustive()
    }
}

/// Quantities for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct Metrics {
    pub proposals_applied: u64,
    pub proposals_pending: u64,
    pub proposals_failed: u64,
    pub leader_changes: u64,
    pub puts: u64,
    pub deletes: u64,
    pub ranges: u64,
    pub txns: u64,
    pub events: u64,
    pub watchers: u64,
    pub watch_streams: u64,
    pub slow_watchers: u64,
    pub leases_granted: u64,
    pub leases_revoked: u64,
    pub leases_renewed: u64,
    pub leases_expired: u64,
    /// Connections and messages of peers that were refused: malformed, or from somebody who may not speak here.
    pub peer_refusals: u64,
    /// Damaged values and entries that were written again from other members.
    pub mended: u64,
    /// How often a member was found to have something else than the others, by this one as leader.
    pub members_differ: u64,
    /// Transactions over several raft groups that this member ended, as home leader.
    pub across_decided: u64,
    /// Those that it lost with its leadership, and that had no effect.
    pub across_lost: u64,
    /// Live keys.
    pub keys: u64,
}

impl Store {
    /// Opens the store of one member in the runtime of the calling task, which becomes the home shard. `keep`
    /// is given what waits for the disk: whoever owns the [`Committer`] calls its step when `wake` is called, since the
    /// log then has something to write, and whoever owns the [`LogReads`] runs them as they come.
    ///
    /// It needs no other member for this; whether it can serve is told by [`Store::joined`].
    ///
    /// # Errors
    /// [`Error::Storage`] if the stored state or the log cannot be used; [`Error::Version`] if their format version is too high.
    pub async fn open(
        opened: Opened,
        config: StoreConfig,
        wake: Arc<dyn Fn() + Send + Sync>,
        keep: impl FnOnce(Arc<Committer>, LogReads),
    ) -> Result<Store> {
        let stored = StoredState::open(opened.state.as_deref())?;
        let engine = Arc::new(opened.engine);
        let versions = Arc::new(Versions::open(&**engine.disk(), config.dialer.build())?);
        let met = Met::load(Arc::clone(engine.disk()))?;
        if stored.home.compacted > 0 {
            engine.compact(stored.home.compacted);
            for (group, floor) in stored.home.history_floors() {
                engine.set_history_floor(group, floor);
            }
        }
        let revision = stored.home.revision;
        // A new engine has no revision; an empty store is at 1.
        engine.apply(&[], revision);
        let applied = stored.home.index;
        let log_floor = stored.home.log_floor;
        let founded = 1..config.identity.origin.division.groups;
        let groups: BTreeSet<GroupId> = founded.chain(stored.home.groups.keys().copied()).collect();
        let others = groups.into_iter().map(|id| {
            let known = stored.home.groups.get(&id).cloned().unwrap_or_default();
            let flushed = opened.applied.groups.get(&id).copied().unwrap_or(0);
            let membership = stored.others.get(&id).cloned().unwrap_or_default();
            (id, Arc::new(Other::new(known.numbered, membership, flushed, known.log_floor)))
        });
        let others = others.collect();
        let commit_file = CommitFile::open(Arc::clone(engine.disk()));
        let shared = Arc::new(Shared {
            engine,
            config,
            auth: Published::new(stored.home.auth.clone()),
            ranges: RwLock::new(stored.home.ranges.clone()),
            others,
            commits: Notify::new(),
            state: Mutex::new(stored.home),
            pending: Mutex::default(),
            tail: Tail::new(revision),
            leads_alone: AtomicBool::new(false),
            is_learner: AtomicBool::new(false),
            membership: Mutex::new(stored.membership),
            members_changed: watch::Sender::new(0),
            stopping: AtomicBool::new(false),
            shards: RwLock::default(),
            counters: Counters::default(),
            traffic: Arc::default(),
            waiting: AtomicUsize::new(0),
            failure: watch::Sender::new(None),
            rests: watch::Sender::new(0),
            flushed: watch::Sender::new(opened.applied.groups.get(&HOME).copied().unwrap_or(0)),
            applied: watch::Sender::new(applied),
            log_floor: watch::Sender::new(log_floor),
            lease_clock: Mutex::new(None),
            holds: Holds::default(),
            damaged: Damaged::default(),
            availability: Availability::default(),
            commit_file,
            versions,
            met,
            callers: Mutex::default(),
            refusal_told: Mutex::default(),
        });
        shared.advance_version()?;
        let seed = shared.config.seed;
        let links = Arc::new(links(&shared));
        let opening = Groups::open(Arc::clone(&shared), Arc::clone(&links), wake, keep);
        let Groups { home: group, others, mut born } = Group::with_seed(seed, opening).await?;
        let (asks, queue) = mpsc::unbounded_channel();
        let (hub, shard, task) = add_shard(&shared);
        tokio::spawn(task);
        let doors = Doors { links: Arc::clone(&links), others: Arc::default() };
        let evaluator = Evaluator::new(Arc::clone(&shared), group.clone(), queue, shard, doors.clone());
        tokio::spawn(evaluator.run());
        let confirmer = Confirmer::new(Arc::clone(&shared), group.clone(), Arc::clone(&links));
        let router =
            Router { shared: Arc::clone(&shared), group: group.clone(), links, confirmer, asks, doors };
        for (id, group) in others {
            add_group(&router, id, group, shard);
        }
        let later = router.clone();
        // Ends with the home group's raft. A group that begins in the moment of the end would be ended by nobody else.
        tokio::spawn(async move {
            while let Some((id, group)) = born.recv().await {
                if later.shared.stopping.load(Ordering::SeqCst) {
                    group.shutdown(&later.shared).await;
                } else {
                    add_group(&later, id, group, shard);
                }
            }
        });
        tokio::spawn(space::keep(Arc::clone(&shared), router.clone(), shard));
        tokio::spawn(disk_guard::keep(router.clone(), shard));
        tokio::spawn(members::keep(router.clone()));
        tokio::spawn(version::keep(router.clone(), shard));
        tokio::spawn(repair::keep(router.clone()));
        tokio::spawn(compare::keep(router.clone(), shard));
        Ok(Store { shared, group, router, hub, shard, caller: Caller::Member })
    }

    /// Raft groups that a store which was opened has, the home group among them; one that was never flushed may have more.
    ///
    /// # Errors
    /// [`Error::Storage`] if the stored state cannot be used.
    pub fn groups_in(opened: &Opened) -> Result<usize> {
        StoredState::groups_in(opened.state.as_deref())
    }

    /// Waits until a quorum knows this member as it is now and, unless it only learns, counts on its vote in every raft group: then it
    /// serves, and another member may go. Safe to drop and call again.
    ///
    /// # Errors
    /// Why the member can serve no more.
    pub async fn joined(&self) -> Result<()> {
        tokio::select! {
            () = self.join() => Ok(()),
            reason = self.failed() => Err(reason),
        }
    }

    /// Tells the cluster who this member is, unless it knows.
    async fn join(&self) {
        let Identity { store_id, .. } = self.shared.config.identity;
        loop {
            // What was committed before tells whether it knows.
            if self.router.confirm().await.is_ok() {
                let member = self.shared.config.member.clone();
                // If it makes a new cluster, then that is written down before this is answered.
                if !self.shared.config.forces_new_cluster && self.is_known()
                    || self.router.ask(Ask::MemberStart(member, store_id), self.shard).await.is_ok()
                {
                    break;
                }
            }
            tokio::time::sleep(PAUSE_BEFORE_JOINING).await;
        }
        self.shared.availability.until(|now| now.check_recovered().is_ok()).await;
        if self.group.standing().is_alone {
            // So that a single member's first request finds every feature. `version::keep` reports a failure, and retries.
            let _ = version::try_raise(&self.router, self.shard).await;
        }
        while !self.is_learner() && !self.votes() {
            tokio::time::sleep(PAUSE_BEFORE_JOINING).await;
        }
    }

    /// Whether the cluster knows this member as it publishes itself.
    fn is_known(&self) -> bool {
        let member = &self.shared.config.member;
        let state = self.shared.state.lock();
        let known = state.members.get(&member.id);
        known.is_some_and(|known| known.name == member.name && known.client_urls == member.client_urls)
            && state.stores.contains_key(&member.id)
    }

    /// Serves a connection that another member's [`crate::Dialer`] made, until it ends. To be called in the runtime of
    /// the home shard.
    pub async fn serve_peer(&self, connection: impl Connection) {
        let us = us(&self.shared);
        let answer = async |from, kind, message: Bytes| {
            let answer = if kind < wire::FIRST_KIND {
                self.answer_raft(kind, message).await
            } else {
                self.router.answer(from, kind, message, self.shard).await
            };
            // Who gets nothing knows that nothing was done.
            vec![answer.unwrap_or_else(|error| {
                self.shared.refuse_peer(format!("member {from:x}: {error}"));
                Bytes::new()
            })]
        };
        let left = |member| self.shared.until_left(member);
        let ended = peer::serve(Box::new(connection), &us, silence(&self.shared.config), answer, left).await;
        match ended {
            Ok(()) => {}
            Err(error)
                if matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::PermissionDenied) =>
            {
                self.shared.refuse_peer(error.to_string());
            }
            Err(error) => tracing::info!(%error, "a peer's connection ended"),
        }
    }

    /// Answers a message of one of the raft groups.
    async fn answer_raft(&self, kind: u8, mut message: Bytes) -> io::Result<Bytes> {
        let group = group_of(&mut message)?;
        let Some(group) = self.router.group_of(group) else {
            if group >= Division::GROUPS_MAX {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a message for an unknown group"));
            }
            // It has only just begun, and whoever sent this will send it again.
            return Ok(Bytes::new());
        };
        group.answer(&self.shared, kind, message).await
    }

    /// A handle for another shard, and a task for that shard to run. The tasks of a shard may change their thread, but never run two at
    /// once.
    pub fn new_shard(&self) -> (Store, impl Future<Output = ()> + Send + use<>) {
        let (hub, shard, task) = add_shard(&self.shared);
        (Store { hub, shard, ..self.clone() }, task)
    }

    /// A handle for the runtime of the calling task, which runs the new shard's task.
    #[deprecated(note = "use `Store::new_shard`")]
    #[must_use]
    pub fn on_this_shard(&self) -> Store {
        let (store, task) = self.new_shard();
        tokio::spawn(task);
        store
    }

    // --- keys ---

    /// Reads keys. Reads the disk for values that are not recent.
    ///
    /// # Errors
    /// [`Error::EmptyKey`], [`Error::FutureRevision`], [`Error::Compacted`], and if leadership cannot be
    /// confirmed [`Error::NoLeader`].
    pub async fn range(&self, request: Range) -> Result<At<RangeAnswer>> {
        check_range(&request)?;
        self.before_read(request.serializable).await?;
        Counters::add(&self.shared.counters.ranges, 1);
        let engine = &self.shared.engine;
        read_newest(engine, |view| {
            self.check_read(&request.key, &request.range_end)?;
            range(view, &request, engine.compacted())
        })
    }

    /// Opens a range that may be too large to be answered at once.
    ///
    /// # Errors
    /// As [`Store::range`].
    pub async fn range_read(&self, request: Range) -> Result<At<RangeRead>> {
        if !comes_in_pieces(&request) {
            let At { revision, answer } = self.range(request).await?;
            return Ok(At { revision, answer: RangeRead::Whole(answer) });
        }
        check_range(&request)?;
        self.before_read(request.serializable).await?;
        Counters::add(&self.shared.counters.ranges, 1);
        let view = EngineView::latest(&self.shared.engine);
        self.check_read(&request.key, &request.range_end)?;
        let newest = view.revision();
        let revision = read_revision(request.revision, newest, self.shared.engine.compacted())?;
        let count = view.count(&key_range(&request.key, &request.range_end), revision)?;
        let pieces = RangePieces::new(Arc::clone(&self.shared), &request, revision, count);
        Ok(At { revision: newest, answer: RangeRead::Pieces(Box::new(pieces)) })
    }

    /// As [`Store::range_read`], of what etcd streams.
    ///
    /// # Errors
    /// As [`Store::range`], and for what is not in key order, or filtered, [`Error::StreamSortOrder`] and
    /// [`Error::StreamRevisionFilters`].
    pub async fn range_stream(&self, request: Range) -> Result<At<RangeRead>> {
        check_range_stream(&request)?;
        self.range_read(request).await
    }

    /// Opens a range that is read in chunks, all at one revision.
    ///
    /// # Errors
    /// As [`Store::range_stream`].
    #[deprecated(note = "use `Store::range_stream`")]
    #[allow(deprecated, reason = "it returns the deprecated type")]
    pub async fn range_chunks(&self, request: Range) -> Result<crate::RangeStream> {
        check_range_stream(&request)?;
        self.before_read(request.serializable).await?;
        Counters::add(&self.shared.counters.ranges, 1);
        let newest = self.shared.engine.revision();
        self.check_read(&request.key, &request.range_end)?;
        let revision = read_revision(request.revision, newest, self.shared.engine.compacted())?;
        Ok(crate::RangeStream::new(Arc::clone(&self.shared), &request, revision, newest))
    }

    /// Whether to answer `range` takes long, with all its rows in memory at once. Costs a count. Whoever serves others too has it done
    /// elsewhere.
    #[must_use]
    pub fn is_long(&self, range: &Range) -> bool {
        !comes_in_pieces(range) && rows_read(&self.shared.engine, range) > LONG_ROWS
    }

    /// The same of a transaction; one that writes is never long.
    #[must_use]
    pub fn is_long_txn(&self, txn: &Txn) -> bool {
        let read = |range: &Range| rows_read(&self.shared.engine, range);
        let compared = txn.compare.iter().map(|Compare { key, range_end, .. }| {
            read(&Range { key: key.clone(), range_end: range_end.clone(), ..Range::default() })
        });
        let ops = txn.success.iter().chain(&txn.failure).map(|op| match op {
            TxnOp::Range(range) => read(range),
            _ => 0,
        });
        txn.is_read_only() && compared.chain(ops).sum::<usize>() > LONG_ROWS
    }

    /// Memory for answers that clients are slow to read.
    #[must_use]
    pub fn answers(&self) -> &Arc<Budget> {
        &self.shared.config.answers
    }

    /// Opens the history up to `revision` (0: the newest), as this member has it, for a hash of it.
    ///
    /// # Errors
    /// [`Error::FutureRevision`], [`Error::Compacted`], [`Error::Unconfirmed`].
    pub fn history_read(&self, revision: i64) -> Result<HistoryRead> {
        self.check_complete()?;
        self.check_root()?;
        HistoryRead::new(Arc::clone(&self.shared), revision)
    }

    /// Opens all that this member has now, for a copy of it.
    ///
    /// # Errors
    /// [`Error::Storage`]; [`Error::Unconfirmed`] if it could lack what this member has served, [`Error::NoLeader`] if the member has never
    /// heard a leader.
    pub async fn whole_read(&self) -> Result<WholeRead> {
        self.check_complete()?;
        self.check_root()?;
        WholeRead::new(Arc::clone(&self.shared)).await
    }

    /// Whether a request is well-formed, whatever the state. Every call looks at that by itself; this is for those who
    /// would refuse it for a reason that comes after.
    ///
    /// # Errors
    /// Those of [`Error`] that no state cures.
    pub fn check(&self, request: &TxnOp) -> Result<()> {
        match request {
            TxnOp::Range(range) => check_range(range),
            TxnOp::Put(put) => check_put(put),
            TxnOp::DeleteRange(delete) => check_delete_range(delete),
            TxnOp::Txn(txn) => check_txn(txn, self.shared.config.max_txn_ops),
            TxnOp::Unknown => Err(Error::KeyNotFound),
        }
    }

    /// Writes a key.
    ///
    /// # Errors
    /// Those of [`Error`] about keys, leases and space; [`Error::LeaderChanged`] if the outcome is
    /// unknown.
    pub async fn put(&self, put: Put) -> Result<At<PutAnswer>> {
        check_put(&put)?;
        self.write(
            Write::Put(put),
            |answer| if let TxnOpAnswer::Put(answer) = answer { Some(answer) } else { None },
        )
        .await
    }

    /// Deletes keys.
    ///
    /// # Errors
    /// [`Error::EmptyKey`]; [`Error::LeaderChanged`] if the outcome is unknown.
    pub async fn delete_range(&self, delete: DeleteRange) -> Result<At<DeleteRangeAnswer>> {
        check_delete_range(&delete)?;
        let wanted = |answer| if let TxnOpAnswer::DeleteRange(answer) = answer { Some(answer) } else { None };
        self.write(Write::DeleteRange(delete), wanted).await
    }

    /// Runs a transaction.
    ///
    /// # Errors
    /// Any of [`Error`].
    pub async fn txn(&self, txn: Txn) -> Result<At<TxnAnswer>> {
        check_txn(&txn, self.shared.config.max_txn_ops)?;
        Counters::add(&self.shared.counters.txns, 1);
        let wanted = |answer| if let TxnOpAnswer::Txn(answer) = answer { Some(answer) } else { None };
        if !txn.is_read_only() {
            return self.write(Write::Txn(txn), wanted).await;
        }
        self.before_read(txn.is_serializable()).await?;
        // Not the engine's, which is 0 also if there was no compaction. What is compacted from now on the engine tells.
        let compacted = self.shared.state.lock().compacted;
        read_newest(&self.shared.engine, |view| {
            self.check_txn_read(&txn)?;
            evaluate_read_only(view, &txn, compacted)
        })
    }

    /// Ends the history before `revision`; reads below it fail from the moment this answers.
    ///
    /// # Errors
    /// [`Error::Compacted`] if it was done already, [`Error::FutureRevision`].
    pub async fn compact(&self, revision: i64) -> Result<At<()>> {
        self.check_root()?;
        let At { revision, .. } = self.ask(Ask::Compact(revision)).await?;
        Ok(At { revision, answer: () })
    }

    // --- leases ---

    /// Begins a lease.
    ///
    /// # Errors
    /// [`Error::LeaseExists`], [`Error::LeaseTtlTooLarge`], [`Error::NoSpace`].
    pub async fn lease_grant(&self, grant: LeaseGrant) -> Result<At<LeaseStatus>> {
        let At { revision, answer } = self.ask(Ask::LeaseGrant(grant)).await?;
        let WriteAnswer::Lease { id, ttl_seconds } = answer else {
            unreachable!("a grant answers with a lease")
        };
        let answer = LeaseStatus { id, ttl_seconds, granted_ttl_seconds: ttl_seconds, keys: Vec::new() };
        Ok(At { revision, answer })
    }

    /// Ends a lease and deletes its keys, in one revision.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`].
    pub async fn lease_revoke(&self, id: i64) -> Result<At<()>> {
        let At { revision, .. } = self.ask(Ask::LeaseRevoke(id)).await?;
        Ok(At { revision, answer: () })
    }

    /// Begins a lease anew; the seconds that it now has, 0 if there is no such lease.
    ///
    /// # Errors
    /// [`Error::LeaderChanged`] if the outcome is unknown.
    pub async fn lease_keep_alive(&self, id: i64) -> Result<At<i64>> {
        let At { revision, answer } = self.ask(Ask::LeaseRenew(id)).await?;
        let WriteAnswer::Lease { ttl_seconds, .. } = answer else {
            unreachable!("a renewal answers with a lease")
        };
        Ok(At { revision, answer: ttl_seconds })
    }

    /// How long a lease has, and with `keys` what it holds.
    ///
    /// # Errors
    /// [`Error::NoLeader`].
    pub async fn lease_time_to_live(&self, id: i64, keys: bool) -> Result<At<LeaseStatus>> {
        self.shared.availability.check_replicating()?;
        self.check_somebody()?;
        let status = self.router.time_to_live(id, keys).await?;
        if keys {
            self.check_keys_of(&status.answer)?;
        }
        Ok(status)
    }

    /// Ids of all leases, the one that ends first first.
    ///
    /// # Errors
    /// [`Error::NoLeader`].
    pub async fn leases(&self) -> Result<At<Vec<i64>>> {
        self.confirm().await?;
        let ids = self.shared.state.lock().leases.ids_by_deadline();
        self.check_leases(&ids)?;
        Ok(At { revision: self.shared.engine.revision(), answer: ids })
    }

    /// The number of leases that this member has applied.
    #[must_use]
    pub fn lease_count(&self) -> usize {
        self.shared.state.lock().leases.len()
    }

    // --- watches ---

    /// A stream for watchers, to be used by one task of this shard.
    #[must_use]
    pub fn watch_stream(&self) -> WatchStream {
        WatchStream::new(Arc::clone(&self.hub), self.router.confirmer.clone())
    }

    // --- members and state ---

    /// Alarms that are on.
    #[must_use]
    pub fn alarms(&self) -> Vec<Alarm> {
        self.shared.state.lock().alarms.iter().copied().collect()
    }

    /// Turns an alarm on until [`Store::alarm_clear`]; gives it back.
    ///
    /// # Errors
    /// [`Error::LeaderChanged`] if the outcome is unknown.
    pub async fn alarm_raise(&self, alarm: Alarm) -> Result<Vec<Alarm>> {
        self.alarm(Ask::AlarmRaise(alarm)).await
    }

    /// Turns an alarm off; gives it back, or nothing if it was not on.
    ///
    /// # Errors
    /// [`Error::LeaderChanged`] if the outcome is unknown.
    pub async fn alarm_clear(&self, alarm: Alarm) -> Result<Vec<Alarm>> {
        self.alarm(Ask::AlarmClear(alarm)).await
    }

    async fn alarm(&self, ask: Ask) -> Result<Vec<Alarm>> {
        self.check_root()?;
        let At { answer, .. } = self.ask(ask).await?;
        let WriteAnswer::Alarms(alarms) = answer else { unreachable!("alarms are answered with alarms") };
        Ok(alarms)
    }

    /// Gives back all space of this member that nobody needs; answers when that is done. Costs a flush, and rewrites what
    /// is still alive among much that is dead. Without a leader little is freed.
    ///
    /// # Errors
    /// [`Error::Storage`] if the store has ended.
    pub async fn defragment(&self) -> Result<()> {
        self.check_root()?;
        space::give_back(&self.shared, &self.router, self.shard).await
    }

    /// Writes all that this member has applied to its tables, and ends the log's segment: a checkpoint of the engine then has all of it,
    /// and little that the next one will not have too. Without a leader the segment goes on.
    ///
    /// # Errors
    /// [`Error::Storage`] if the store has ended; else as [`Store::whole_read`].
    pub async fn flush(&self) -> Result<()> {
        self.check_complete()?;
        self.check_root()?;
        space::flush(&self.shared, &self.router, self.shard).await.map(drop)
    }

    /// Members of the cluster, by id.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.shared.members()
    }

    /// Lets a member come, go or change; gives all members, as they are then. Answers once raft counts on no member that is
    /// to go, or at the latest after an election timeout.
    ///
    /// # Errors
    /// Those of [`Error`] about members; [`Error::LeaderChanged`] if the outcome is unknown.
    pub async fn member_change(&self, change: MemberChange) -> Result<Vec<Member>> {
        self.check_root()?;
        let At { answer, .. } = self.ask(Ask::Member(change.clone())).await?;
        let WriteAnswer::Members(members) = answer else { unreachable!("it answers with members") };
        let at_most = Duration::from_millis(self.shared.config.election_ms);
        members::until_followed(&self.router, &change, at_most).await;
        Ok(members)
    }

    /// The members of whom a majority decides, as this one knows: one that was added is among them once it has the log.
    #[must_use]
    pub fn voters(&self) -> BTreeSet<u64> {
        self.group.configuration().voters
    }

    /// Whether this member votes in every raft group. One that was added does once it has their logs; until then the others cannot do
    /// without any of those who did before.
    #[must_use]
    pub fn votes(&self) -> bool {
        let me = self.member_id();
        members::groups(&self.router).iter().all(|group| group.configuration().voters.contains(&me))
    }

    /// Whether this member is to have no vote.
    #[must_use]
    pub fn is_learner(&self) -> bool {
        self.shared.is_learner.load(Ordering::Relaxed)
    }

    /// Makes another voter lead, if this member does; ends once that one does.
    ///
    /// # Errors
    /// [`Error::Timeout`] if it does not lead within an election timeout. Somebody will soon.
    pub async fn move_leader(&self, to: u64) -> Result<()> {
        self.check_root()?;
        if self.group.leader() == Some(to) {
            return Ok(());
        }
        self.router.asks.send((Ask::HandOver(to), None)).map_err(|_| Error::Stopped)?;
        let mut group = self.group.clone();
        let moved = async {
            while group.leader() != Some(to) {
                group.leader_changed_within(PAUSE_BEFORE_JOINING).await;
            }
        };
        let time = Duration::from_millis(self.shared.config.election_ms);
        tokio::time::timeout(time, moved).await.map_err(|_| Error::Timeout)
    }

    /// To be called before a clean end: if this member leads and another one can, that one does from now on, and nobody
    /// has to wait for an election. Takes an election timeout at most, and no time if nobody else is there.
    pub async fn hand_over(&self) {
        if self.group.leads_in().is_none() {
            return;
        }
        let members: Vec<u64> = self.shared.members().iter().map(|member| member.id).collect();
        let Some(successor) = self.group.successor(|member| members.contains(&member)) else { return };
        let mut link = self.router.links.to(successor, Lane::Control);
        let moved = tokio::select! {
            biased;
            // It has answered lately, but is gone.
            () = link.until_lost() => Err(Error::NoLeader),
            moved = self.move_leader(successor) => moved,
        };
        match moved {
            Ok(()) => tracing::info!(to = %format_args!("{successor:x}"), "handed over leadership"),
            Err(error) => tracing::warn!(%error, "could not hand over leadership"),
        }
    }

    /// Confirms that what this member has applied is the newest there is; gives its revision.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if no quorum confirms it.
    pub async fn linearizable_barrier(&self) -> Result<i64> {
        self.confirm().await?;
        Ok(self.shared.engine.revision())
    }

    /// Newest revision applied.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.shared.engine.revision()
    }

    /// Term of the home group.
    #[must_use]
    pub fn raft_term(&self) -> u64 {
        self.group.known_term()
    }

    /// This member's id.
    #[must_use]
    pub fn member_id(&self) -> u64 {
        self.shared.config.member.id
    }

    /// The cluster's id.
    #[must_use]
    pub fn cluster_id(&self) -> u64 {
        self.shared.config.identity.origin.cluster_id
    }

    /// The engine, for its steps and figures.
    #[must_use]
    pub fn engine(&self) -> &Arc<engine::Engine> {
        &self.shared.engine
    }

    /// One bounded step of the engine's background work, about `budget_bytes` of reading and writing, for one
    /// thread to call again and again.
    ///
    /// # Errors
    /// [`engine::Error::Full`] if a table could not be written: a later step tries again. Otherwise the process
    /// should end.
    pub fn maintain_step(&self, budget_bytes: u64) -> engine::Result<Work> {
        for damage in self.shared.engine.take_damages() {
            self.heal(&damage.into());
        }
        self.save_commit_position();
        let was_full = self.shared.engine.is_short_of_space();
        self.shared.holds.let_go(was_full);
        let work = self.shared.engine.maintain_step(budget_bytes);
        if self.shared.engine.is_short_of_space() != was_full {
            self.shared.availability.space_changed.notify_one();
        }
        let work = work?;
        match &work {
            Work::Flushed(applied) => {
                let index = applied.groups.get(&HOME).copied().unwrap_or(0);
                self.shared.flushed.send_replace(index);
                for (id, other) in self.shared.others.all() {
                    other.flushed.send_replace(applied.groups.get(&id).copied().unwrap_or(0));
                }
            }
            Work::Idle => self.shared.rests.send_modify(|rests| *rests += 1),
            Work::Damaged(error) => self.heal(&error.clone().into()),
            Work::More => {}
        }
        Ok(work)
    }

    /// Share of a core that [`Store::maintain_step`] should take: all of it if nobody waits for an answer or if it falls
    /// behind, else less.
    #[must_use]
    pub fn upkeep_share(&self) -> f64 {
        if self.shared.waiting.load(Ordering::Relaxed) == 0 { 1.0 } else { self.shared.engine.upkeep_share() }
    }

    /// The member that leads the home group, unless it has been silent for an election timeout. Unlike [`Store::status`], this walks no files.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        Some(self.group.status().leader).filter(|leader| *leader != 0)
    }

    /// State of this member, from its own memory.
    #[must_use]
    pub fn status(&self) -> Status {
        let group = self.group.status();
        let stats = self.shared.engine.stats();
        let state = self.shared.state.lock();
        Status {
            db_size: i64::try_from(stats.db_size_bytes).unwrap_or(i64::MAX),
            db_size_in_use: i64::try_from(stats.db_size_in_use_bytes).unwrap_or(i64::MAX),
            log_held_bytes: stats.log_held_bytes,
            leader: group.leader,
            raft_term: group.term,
            raft_index: group.committed.max(state.index),
            raft_applied_index: state.index,
            revision: state.revision,
            compacted: state.compacted.max(0),
            is_learner: self.is_learner(),
            alarms: state.alarms.iter().copied().collect(),
        }
    }

    /// What has passed between this member and each other one since the start.
    #[must_use]
    pub fn peer_traffic(&self) -> Vec<PeerTraffic> {
        self.shared.traffic.read()
    }

    /// Quantities for metrics. Counts the live keys.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        let counters = &self.shared.counters;
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let view = EngineView::latest(&self.shared.engine);
        let all = KeyRange { start: Bytes::new(), end: None };
        Metrics {
            proposals_applied: of(&counters.proposals_applied),
            proposals_pending: of(&counters.proposals_pending),
            proposals_failed: of(&counters.proposals_failed),
            leader_changes: of(&counters.leader_changes),
            puts: of(&counters.puts),
            deletes: of(&counters.deletes),
            ranges: of(&counters.ranges),
            txns: of(&counters.txns),
            events: of(&counters.events),
            watchers: of(&counters.watchers),
            watch_streams: of(&counters.watch_streams),
            slow_watchers: of(&counters.slow_watchers),
            leases_granted: of(&counters.leases_granted),
            leases_revoked: of(&counters.leases_revoked),
            leases_renewed: of(&counters.leases_renewed),
            leases_expired: of(&counters.leases_expired),
            peer_refusals: of(&counters.peer_refusals),
            mended: of(&counters.mended),
            members_differ: of(&counters.members_differ),
            across_decided: of(&counters.across_decided),
            across_lost: of(&counters.across_lost),
            keys: view.count(&all, view.revision()).map_or(0, |count| count.max(0).cast_unsigned()),
        }
    }

    /// Damaged values and entries that were written again from other members; and how often members were found to differ, by this
    /// one as leader.
    #[must_use]
    pub fn damages(&self) -> (u64, u64) {
        let counters = &self.shared.counters;
        (counters.mended.load(Ordering::Relaxed), counters.members_differ.load(Ordering::Relaxed))
    }

    /// Transactions over several raft groups that this member ended as home leader, and those that it lost with its leadership.
    #[must_use]
    pub fn across_groups(&self) -> (u64, u64) {
        let counters = &self.shared.counters;
        (counters.across_decided.load(Ordering::Relaxed), counters.across_lost.load(Ordering::Relaxed))
    }

    /// Waits until this member can serve no more, which may be never; gives the reason. The process should end.
    pub async fn failed(&self) -> Error {
        let mut failure = self.shared.failure.subscribe();
        match failure.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().expect("waited for"),
            Err(_) => Error::Stopped,
        }
    }

    /// Ends the store's tasks, and syncs the commit position; nothing is answered afterwards.
    pub async fn shutdown(&self) {
        self.shared.stopping.store(true, Ordering::SeqCst);
        self.shared.members_changed.send_modify(|changes| *changes += 1);
        for (_, other) in self.shared.others.all() {
            other.appended.notify_one();
        }
        for (_, door) in self.router.doors.others.all() {
            door.group.shutdown(&self.shared).await;
        }
        self.group.shutdown(&self.shared).await;
        self.router.links.close();
        self.sync_commit_position();
    }

    /// Tells of damage that was found. It is healed in the background, if other members have what was there.
    pub fn heal(&self, damage: &Damage) {
        if self.shared.damaged.add(&damage.file) {
            tracing::error!(%damage, "what is stored is damaged");
        }
    }

    /// To be called after [`Store::shutdown`] if the store has ended with [`Error::Behind`] or [`Error::Damaged`]: marks it in `disk`, where it is, as one
    /// that [`crate::join`] makes anew.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn give_up(&self, disk: &dyn Disk) -> Result<()> {
        let failure = self.shared.failure.borrow().clone();
        let (log, members) = (self.shared.engine.log(), self.shared.members());
        match failure {
            Some(Error::Behind { term, index }) => install::give_up(disk, log, (term, index), members),
            Some(Error::Damaged) => install::renew(disk, log, members),
            _ => Ok(()),
        }
    }

    async fn confirm(&self) -> Result<()> {
        self.shared.availability.check_replicating()?;
        self.router.confirm().await
    }

    /// Waits until the applied state is new enough for a read.
    async fn before_read(&self, is_serializable: bool) -> Result<()> {
        if is_serializable { self.check_complete() } else { self.confirm().await }
    }

    async fn write<T>(&self, write: Write, wanted: impl Fn(TxnOpAnswer) -> Option<T>) -> Result<At<T>> {
        let At { revision, answer } = self.ask(Ask::Write(write)).await?;
        let WriteAnswer::Op(answer) = answer else { unreachable!("a write answers as an operation") };
        let answer = wanted(answer).expect("an operation answers in its own kind");
        Ok(At { revision, answer })
    }

    async fn ask(&self, ask: Ask) -> Result<At<WriteAnswer>> {
        if self.shared.stopping.load(Ordering::SeqCst) {
            return Err(Error::Stopped);
        }
        self.shared.availability.check_replicating()?;
        let waiting = &self.shared.waiting;
        // Counted down when this future ends or is dropped.
        let _counted = Counted(waiting);
        if waiting.fetch_add(1, Ordering::Relaxed) >= WAITING_MAX {
            return Err(Error::TooManyRequests);
        }
        if self.caller == Caller::Impostor {
            return Err(Error::InvalidToken);
        }
        self.router.ask(ask.by(self.caller.clone()), self.shard).await
    }
}

/// Reads what is newest, and again if it was compacted meanwhile: nobody asked for an old revision.
fn read_newest<T>(engine: &Engine, mut read: impl FnMut(&EngineView<'_>) -> Result<T>) -> Result<At<T>> {
    loop {
        let view = EngineView::latest(engine);
        match read(&view) {
            Err(Error::Compacted) if view.revision() < engine.compacted() => {}
            read => return read.map(|answer| At { revision: view.revision(), answer }),
        }
    }
}

/// Rows that are read to answer a range, about.
fn rows_read(engine: &Engine, range: &Range) -> usize {
    if range.range_end.is_empty() || range.count_only {
        return 1;
    }
    let keys = key_range(&range.key, &range.range_end);
    // What cannot be counted is refused soon.
    let count = engine.count(Space::Kv, &keys, engine.revision()).unwrap_or(0);
    usize::try_from(count).unwrap_or(usize::MAX).min(rows_to_read(range))
}

/// One request that waits.
struct Counted<'a>(&'a AtomicUsize);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Silence of another member after which its connection is given up.
fn silence(config: &StoreConfig) -> Duration {
    Duration::from_millis(config.election_ms)
}

/// Who this member is, and whom it knows.
fn us(shared: &Arc<Shared>) -> Us {
    let Identity { store_id, origin, .. } = &shared.config.identity;
    let (known, met, told) = (Arc::clone(shared), Arc::clone(shared), Arc::clone(shared));
    let (ours, callers) = (Arc::clone(shared), Arc::clone(shared));
    Us {
        cluster_id: origin.cluster_id,
        member_id: origin.member_id,
        store_id: *store_id,
        traffic: Arc::clone(&shared.traffic),
        versions: Arc::clone(&shared.versions),
        known: Arc::new(move |id, store| known.known(id, store)),
        met: Arc::new(move |id| met.store_of(id)),
        urls: Arc::new(move || ours.peer_urls(ours.config.member.id)),
        reached_at: Arc::new(move |id, urls| _ = callers.callers.lock().insert(id, urls)),
        shut_out: Arc::new(move |reason| {
            told.fail(if *reason == Refused::Removed { Error::Removed } else { Error::Wiped });
        }),
    }
}

fn links(shared: &Arc<Shared>) -> Links {
    let book = Arc::clone(shared);
    Links {
        us: us(shared),
        dialer: shared.config.dialer.clone(),
        urls: Arc::new(move |id| book.peer_urls(id)),
        silence: silence(&shared.config),
        seed: shared.config.seed,
        runtime: Handle::current(),
        made: Mutex::default(),
    }
}

/// Gives another group than home its evaluator, and makes it known.
fn add_group(router: &Router, id: GroupId, group: Group, shard: usize) {
    let (asks, queue) = mpsc::unbounded_channel();
    let (links, home_asks) = (Arc::clone(&router.links), router.asks.downgrade());
    let home = HomeDoor { group: router.group.clone(), links, asks: home_asks };
    let evaluator = GroupEvaluator::new(id, group.clone(), Arc::clone(&router.shared), home, queue, shard);
    router.doors.others.add(id, Arc::new(Door { group, asks }));
    tokio::spawn(evaluator.run());
    tokio::spawn(members::keep_other(router.clone(), id));
}

/// Adds a shard: its hub, its number, and the task that tells it of batches.
fn add_shard(shared: &Arc<Shared>) -> (Arc<Hub>, usize, impl Future<Output = ()> + Send + use<>) {
    let (news, mut arriving) = mpsc::unbounded_channel::<News>();
    let port = Arc::new(HubPort::default());
    let hub = Hub::new(Arc::clone(shared), Arc::clone(&port));
    let hub_port = Arc::clone(&port);
    let hand_out = async move {
        while let Some(News { replies, has_changes }) = arriving.recv().await {
            if has_changes {
                hub_port.wake();
            }
            for (reply, settled) in replies {
                reply.send(settled);
            }
        }
    };
    let task = future::join(hand_out, Arc::clone(&hub).run()).map(drop);
    let mut shards = shared.shards.write();
    shards.push(Arc::new(ShardPort { news, hub: port }));
    (hub, shards.len() - 1, task)
}

#[cfg(test)]
mod tests;
