//! The side that gets: a store made of another member's image.
//!
//! Keys below the log are written to the index directly. Their values lie in records of the log that are cut off again, so
//! no entry has their place; like all that is dead in the log they move to a run one day.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use engine::disk::Disk;
use engine::log::{Entry, GroupId, Kind, Record, Ticket};
use engine::{Applied, Engine, FileId, Options, Pointer, Revision, Space, Value, Work, Write};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::plan::{self, Plan, Reach, has_reached};
use super::replay::Replay;
use super::{Indexes, Piece, Row, Want, ends};
use crate::error::{Error, Result};
use crate::group::{HOME, StoredState, vote_record};
use crate::identity::{self, Identity};
use crate::peer::{Dialer, Known, Lane, Link, Links, Us};
use crate::request::Member;
use crate::state::{Effects, HomeState, PartsEffect, attachment};
use crate::version::Versions;
use crate::wire;

/// The file that a process holds the lock of.
const LOCK: &str = "LOCK";
/// Pause before another member is asked, or the same again.
const PAUSE: Duration = Duration::from_millis(100);
/// Pause before it is tried again to fit into the disk.
const PAUSE_WITHOUT_SPACE: Duration = Duration::from_secs(5);
/// Pause before the others are asked again whether they agree to a new store.
const PAUSE_WITHOUT_CONSENT: Duration = Duration::from_secs(1);
/// How often the others are told what to keep of the log; they mind it for a few times as long.
const HOLD_INTERVAL: Duration = Duration::from_secs(2);
/// Bytes of values gathered before they are written.
const RECORD_BYTES: usize = 1024 * 1024;
/// Keys without long values gathered before they are written.
const WRITES_MAX: usize = 16 * 1024;
/// Bytes of a step of the engine's upkeep.
const STEP_BYTES: u64 = 16 * 1024 * 1024;

/// The member whose store in `disk` is unfinished, if there is one: [`join`] is due.
///
/// # Errors
/// [`Error::Storage`] if the directory cannot be read, or written.
pub fn unfinished(disk: &dyn Disk) -> Result<Option<Identity>> {
    if !disk.list().map_err(failed)?.iter().any(|name| name == plan::FILE) {
        return Ok(None);
    }
    let identity = Identity::load(disk)?;
    if identity.is_none() {
        // It had not begun to be anybody's.
        disk.remove(plan::FILE).and_then(|()| disk.sync_dir()).map_err(failed)?;
    }
    Ok(identity)
}

/// Makes the store of a member that joins a cluster, or was too far behind the others, from what another member has; ends once that
/// is done. `disk` is empty, or [`unfinished`]. Waits for as long as no member answers.
///
/// # Errors
/// [`Error::Removed`] if the member was removed before it came; [`Error::Version`] if it does not allow the cluster version;
/// [`Error::Storage`] from the disk. On a full one it waits for space.
pub async fn join(
    disk: Arc<dyn Disk>,
    options: Options,
    identity: &Identity,
    dialer: Dialer,
    election_ms: u64,
) -> Result<()> {
    let versions = Arc::new(Versions::open(&*disk, dialer.build())?);
    let mut plan = begin(&*disk, identity)?;
    let removed = Arc::new(AtomicBool::new(false));
    let me = identity.origin.member_id;
    loop {
        let links = links(
            identity,
            &plan,
            (dialer.clone(), Arc::clone(&versions)),
            election_ms,
            Arc::clone(&removed),
        );
        let others: Vec<u64> = plan.members.iter().map(|member| member.id).filter(|id| *id != me).collect();
        for other in &others {
            let source = Source(links.to(*other, Lane::Data));
            clear(&*disk).map_err(failed)?;
            let reaches = Mutex::default();
            // Before it is said what there is, so that the logs go on from there.
            hold(&links, &others, Indexes::new()).await;
            let copied = tokio::select! {
                biased;
                copied = copy(&source, Arc::clone(&disk), options.clone(), (identity, &plan, &versions), &reaches) => copied,
                () = keep_held(&links, &others, &reaches) => unreachable!("it never ends"),
            };
            match copied {
                Ok(revision) => {
                    disk.remove(plan::FILE).and_then(|()| disk.sync_dir()).map_err(failed)?;
                    tracing::info!(from = %format_args!("{other:x}"), revision, "got what the cluster has");
                    return Ok(());
                }
                Err(Failure::Here(Error::NoSpace)) => {
                    // What is there is of no use to anybody, and others may need the room.
                    clear(&*disk).map_err(failed)?;
                    tracing::warn!(
                        "no space for a copy of what the cluster has; it is tried again every few seconds"
                    );
                    tokio::time::sleep(PAUSE_WITHOUT_SPACE).await;
                }
                Err(Failure::Here(error)) => return Err(error),
                Err(Failure::Members(members)) => {
                    // Whoever leads has to keep the log for this one, so all have to be told.
                    plan.members = members;
                    if let Err(error) = plan.store(&*disk) {
                        // The next start would hear of them again.
                        tracing::warn!(%error, "who is in the cluster now is not written down");
                    }
                    break;
                }
                Err(Failure::There(error @ Error::Compacted)) => {
                    tracing::warn!(from = %format_args!("{other:x}"), %error, "what was being copied is gone; begins anew");
                }
                Err(Failure::There(error)) => {
                    tracing::debug!(from = %format_args!("{other:x}"), %error, "no state from this member yet");
                }
            }
            if removed.load(Ordering::SeqCst) {
                return Err(Error::Removed);
            }
            if let Some(reason) = versions.outdated(me, *other) {
                return Err(Error::Version(reason));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Has the store in `disk`, which cannot be opened for `reason`, made anew by [`join`], once all other members agree: each has
/// everything that this one has. `false` if that is no way out: `reason` is no damage, the log is damaged too, or too few others
/// are there to keep what there is. Waits for as long as they do not agree; nothing is changed before.
///
/// # Errors
/// [`Error::Storage`] if it cannot be written down.
pub async fn renew_damaged(
    disk: &Arc<dyn Disk>,
    options: &Options,
    identity: &Identity,
    dialer: Dialer,
    election_ms: u64,
    reason: &engine::Error,
) -> Result<bool> {
    if !matches!(reason, engine::Error::Corrupt { .. }) {
        return Ok(false);
    }
    let Ok(remains) = Engine::salvage(disk, options) else { return Ok(false) };
    let Ok(stored) = StoredState::open(remains.state.as_deref()) else { return Ok(false) };
    let mut members: Vec<_> = stored.home.members.values().cloned().collect();
    if members.is_empty() {
        members.clone_from(&identity.origin.members);
    }
    let me = identity.origin.member_id;
    let others: Vec<u64> = members.iter().map(|member| member.id).filter(|id| *id != me).collect();
    if others.len() < 2 {
        return Ok(false);
    }
    let plan = Plan::keeping_to(&remains.log, members);
    let versions = Arc::new(Versions::open(&**disk, dialer.build())?);
    let links = links(identity, &plan, (dialer, versions), election_ms, Arc::default());
    tracing::error!(%reason, "cannot be opened; gets a copy of what the others have, once all of them agree");
    while !all_agree(&links, &others, &plan.reach).await {
        tokio::time::sleep(PAUSE_WITHOUT_CONSENT).await;
    }
    plan.store(&**disk)?;
    Ok(true)
}

/// Whether all of these members agree that this one gives its store up, which reaches so far, for a copy of theirs.
pub(crate) async fn all_agree(links: &Links, others: &[u64], reach: &Reach) -> bool {
    let want = wire::encode(&Want::Renewal { reach: reach.clone() });
    let ask = |other: &u64| {
        let (link, want) = (links.to(*other, Lane::Control), want.clone());
        async move { link.call(wire::IMAGE, vec![want]).await }
    };
    let asked = tokio::time::timeout(HOLD_INTERVAL, join_all(others.iter().map(ask))).await;
    let agrees = |answer: Bytes| wire::decode::<Result<Piece>>(&answer) == Some(Ok(Piece::Held));
    asked.is_ok_and(|answers| answers.into_iter().all(|answer| answer.is_ok_and(agrees)))
}

fn failed(error: std::io::Error) -> Error {
    Error::Storage(format!("a store that is being made: {error}"))
}

/// Marks the store as unfinished, unless it is, then says whose it is; gives what it must keep to.
fn begin(disk: &dyn Disk, identity: &Identity) -> Result<Plan> {
    if let Some(plan) = Plan::load(disk)? {
        return Ok(plan);
    }
    let members = identity.origin.members.clone();
    let plan = Plan { members, votes: BTreeMap::new(), reach: Reach::new() };
    plan.store(disk)?;
    identity.store(disk)?;
    Ok(plan)
}

/// Tells the others to keep the logs behind these places. Who does not answer at once may be gone, or leads nobody.
async fn hold(links: &Links, others: &[u64], behind: Indexes) {
    let want = wire::encode(&Want::Hold { behind });
    let tell = |other: &u64| {
        let (link, want) = (links.to(*other, Lane::Control), want.clone());
        async move { link.call(wire::IMAGE, vec![want]).await }
    };
    let _ = tokio::time::timeout(HOLD_INTERVAL, join_all(others.iter().map(tell))).await;
}

/// Has the logs kept behind where the store will end.
async fn keep_held(links: &Links, others: &[u64], reaches: &Mutex<Indexes>) {
    loop {
        tokio::time::sleep(HOLD_INTERVAL).await;
        let behind = reaches.lock().clone();
        hold(links, others, behind).await;
    }
}

/// Removes what an attempt has left.
fn clear(disk: &dyn Disk) -> std::io::Result<()> {
    for name in disk.list()? {
        if crate::is_store_file(&name) && ![plan::FILE, LOCK, identity::FILE].contains(&name.as_str()) {
            disk.remove(&name)?;
        }
    }
    disk.sync_dir()
}

fn links(
    identity: &Identity,
    plan: &Plan,
    (dialer, versions): (Dialer, Arc<Versions>),
    election_ms: u64,
    removed: Arc<AtomicBool>,
) -> Links {
    let members: BTreeMap<u64, Vec<String>> =
        plan.members.iter().map(|member| (member.id, member.peer_urls.clone())).collect();
    let ours = members.get(&identity.origin.member_id).cloned().unwrap_or_default();
    Links {
        us: Us {
            cluster_id: identity.origin.cluster_id,
            member_id: identity.origin.member_id,
            store_id: identity.store_id,
            traffic: Arc::default(),
            versions,
            // It has not met any of them before.
            known: Arc::new(|_, store| Known::Member(store)),
            met: Arc::new(|_| None),
            urls: Arc::new(move || ours.clone()),
            reached_at: Arc::new(|_, _| {}),
            // It has only just got its id, or kept its store's.
            shut_out: Arc::new(move |_| removed.store(true, Ordering::SeqCst)),
        },
        dialer,
        urls: Arc::new(move |id| members.get(&id).cloned().unwrap_or_default()),
        silence: Duration::from_millis(election_ms),
        seed: identity.store_id,
        runtime: Handle::current(),
        made: Mutex::default(),
    }
}

/// Why an attempt came to nothing.
pub(super) enum Failure {
    /// Another one may succeed.
    There(Error),
    /// This member cannot go on.
    Here(Error),
    /// Others are in the cluster than was known here: these.
    Members(Vec<Member>),
}

impl From<engine::Error> for Failure {
    fn from(error: engine::Error) -> Self {
        Failure::Here(error.into())
    }
}

/// A member that has what is wanted.
pub(super) struct Source(Link);

impl Source {
    pub(super) async fn ask(&self, want: Want) -> std::result::Result<Piece, Failure> {
        let answer = self.0.call(wire::IMAGE, vec![wire::encode(&want)]).await;
        let answer = answer.map_err(|_| Failure::There(Error::NoLeader))?;
        let answer: Option<Result<Piece>> = wire::decode(&answer);
        answer.unwrap_or(Err(Error::NoLeader)).map_err(Failure::There)
    }
}

/// What contradicts itself.
pub(super) fn malformed(reason: &str) -> Failure {
    Failure::There(Error::Malformed(reason.to_owned()))
}

/// Makes the store; gives its revision. Where the logs will end is told by `reaches` as soon as that is known.
async fn copy(
    source: &Source,
    disk: Arc<dyn Disk>,
    options: Options,
    (identity, plan, versions): (&Identity, &Plan, &Versions),
    reaches: &Mutex<Indexes>,
) -> std::result::Result<i64, Failure> {
    let Piece::State(state) = source.ask(Want::State).await? else { return Err(malformed("no state")) };
    let stored = StoredState::open(Some(&state)).map_err(Failure::There)?;
    let home = &stored.home;
    if let Some(members) = newer_members(plan, home) {
        return Err(Failure::Members(members));
    }
    // The log is kept for a member from when it was added on.
    let knows_us = identity.origin.founds || home.members.contains_key(&identity.origin.member_id);
    if !knows_us || !has_reached(home, &plan.reach) {
        // It is behind too.
        return Err(Failure::There(Error::NoLeader));
    }
    versions.advance(&*disk, identity, home.cluster_version).map_err(Failure::Here)?;
    *reaches.lock() = ends(home);
    let compacted = home.compacted.max(0);
    let mut target = Target::new(Engine::open(disk, options)?.engine, compacted);
    if compacted > 0 {
        for deleted in [false, true] {
            let mut after = None;
            loop {
                let Piece::Keys(rows) =
                    source.ask(Want::Keys { revision: compacted, after, deleted }).await?
                else {
                    return Err(malformed("no keys"));
                };
                let Some(last) = rows.last() else { break };
                after = Some(last.key.clone());
                for row in rows {
                    target.add(row).await?;
                }
            }
        }
        target.end_keys().await?;
    }
    if let Some(first) = home.history.front() {
        Replay::new(source, &mut target, &first.point, home).run().await?;
    }
    target.finish(&stored, &plan.votes).await?;
    Ok(home.revision)
}

/// The members that are known now, if there are others than in the plan. Whoever told may have heard less, so nobody goes but those
/// who were removed.
fn newer_members(plan: &Plan, home: &HomeState) -> Option<Vec<Member>> {
    let mut members: BTreeMap<u64, Member> =
        plan.members.iter().map(|member| (member.id, member.clone())).collect();
    let known: Vec<u64> = members.keys().copied().collect();
    for (id, member) in &home.members {
        members.entry(*id).or_insert_with(|| member.clone());
    }
    members.retain(|id, _| !home.removed.contains_key(id));
    (!members.keys().eq(&known)).then(|| members.into_values().collect())
}

/// A store being made.
pub(super) struct Target {
    engine: Engine,
    /// The compaction revision, 0 if there was none.
    compacted: i64,
    /// Keys that wait to be written, and where their values are among `values`.
    waiting: Vec<(Write, usize)>,
    values: BytesMut,
    /// Records with values so far.
    records: u64,
    /// Term and raft index of the first entry of each group's log.
    first: Reach,
}

impl Target {
    fn new(engine: Engine, compacted: i64) -> Self {
        let (waiting, values) = (Vec::new(), BytesMut::new());
        Target { engine, compacted, waiting, values, records: 0, first: Reach::new() }
    }

    /// Takes in a key as of the compaction revision.
    async fn add(&mut self, row: Row) -> std::result::Result<(), Failure> {
        let Row { key, revision: (main, sub), create, version, lease, value } = row;
        if main > self.compacted {
            return Err(malformed("a key that is newer than asked for"));
        }
        let revision = Revision { main, sub };
        let place = self.values.len();
        let weight = i8::from(value.is_some());
        let value = match value {
            Some(value) if value.len() > Value::INLINE_MAX => {
                self.values.put_slice(&value);
                let len = u32::try_from(value.len()).map_err(|_| malformed("a value of 4 GiB"))?;
                let crc = crc32fast::hash(&value);
                Some(Value::Pointer(Pointer { file: FileId::segment(0), offset: 0, len, crc }))
            }
            value => value.map(Value::Inline),
        };
        if lease != 0 {
            self.waiting.push((attachment(lease, &key, revision, 1), 0));
        }
        let write = Write { space: Space::Kv, key, revision, create, version, lease, weight, value };
        self.waiting.push((write, place));
        let is_full = self.values.len() >= RECORD_BYTES || self.waiting.len() >= WRITES_MAX;
        if is_full { self.write().await } else { Ok(()) }
    }

    /// Writes the keys that wait.
    async fn write(&mut self) -> std::result::Result<(), Failure> {
        let body = self.values.split().freeze();
        let mut at = None;
        if !body.is_empty() {
            self.records += 1;
            at = self.append(HOME, self.records, vec![(1, body)])?.pop();
        }
        let writes: Vec<Write> = self
            .waiting
            .drain(..)
            .map(|(mut write, place)| {
                if let (Some(Value::Pointer(pointer)), Some(at)) = (&mut write.value, &at) {
                    pointer.file = FileId::segment(at.segment);
                    pointer.offset = at.body_offset + u32::try_from(place).expect("a record of about 1 MiB");
                }
                write
            })
            .collect();
        self.engine.apply(&writes, self.compacted);
        self.flush_if_due().await
    }

    /// All keys were given: frees the places in the log that the records with their values have taken.
    async fn end_keys(&mut self) -> std::result::Result<(), Failure> {
        self.write().await?;
        self.engine.compact(self.compacted);
        if self.records == 0 {
            return Ok(());
        }
        let cut = Record { group: HOME, kind: Kind::Truncate, term: 0, index: 1, body: Bytes::new() };
        let ticket = self.engine.log().append([cut])?;
        self.until_durable(ticket)
    }

    /// Appends entries to a group's log, durably, from `index` on; gives them with their places.
    fn append(
        &self,
        group: GroupId,
        index: u64,
        entries: Vec<(u64, Bytes)>,
    ) -> std::result::Result<Vec<Entry>, Failure> {
        let to = index + entries.len() as u64;
        let record = |((term, body), index)| Record { group, kind: Kind::Entry, term, index, body };
        let ticket = self.engine.log().append(entries.into_iter().zip(index..).map(record))?;
        self.until_durable(ticket)?;
        let written = self.engine.log().entries(group, index, to, usize::MAX)?;
        assert_eq!(written.len() as u64, to - index, "what was just written is there");
        Ok(written)
    }

    fn until_durable(&self, ticket: Ticket) -> std::result::Result<(), Failure> {
        let log = self.engine.log();
        while log.durable() < ticket {
            log.commit_step()?;
        }
        Ok(())
    }

    /// Takes in the next entries of a group's log, which begins with the first that is given; gives them with their places.
    pub(super) fn continue_log(
        &mut self,
        group: GroupId,
        index: u64,
        entries: Vec<(u64, Bytes)>,
    ) -> std::result::Result<Vec<Entry>, Failure> {
        let Some((term, _)) = entries.first() else { return Err(malformed("no entries")) };
        self.first.entry(group).or_insert((*term, index));
        self.append(group, index, entries)
    }

    /// Applies what an entry changed; `revision` is the one after it. What it changed at or below the compaction revision is in the index
    /// already.
    pub(super) async fn apply(
        &mut self,
        revision: i64,
        mut effects: Effects,
    ) -> std::result::Result<(), Failure> {
        let compacted = self.compacted;
        effects.writes.retain(|write| write.revision.main > compacted);
        let ends = matches!(effects.parts, Some(PartsEffect::End { .. }));
        self.engine.apply(&effects.writes, (revision - i64::from(ends)).max(compacted));
        match effects.parts {
            None => {}
            Some(PartsEffect::Part(writes)) => self.engine.stage(&writes),
            Some(PartsEffect::End { .. }) if revision > compacted => self.engine.join(revision),
            Some(PartsEffect::End { .. } | PartsEffect::Void) => self.engine.unstage(),
        }
        self.flush_if_due().await
    }

    async fn flush_if_due(&mut self) -> std::result::Result<(), Failure> {
        // Nobody opens the store as it is now: which entries it holds does not matter yet.
        if self.engine.wants_flush() { self.flush(Indexes::new(), Bytes::new()).await } else { Ok(()) }
    }

    /// Writes the memtable, and merges what there is.
    async fn flush(&mut self, groups: Indexes, state: Bytes) -> std::result::Result<(), Failure> {
        let applied = Applied { revision: self.engine.revision(), groups };
        assert!(self.engine.freeze(applied, state), "the last flush has ended, and no part is staged");
        loop {
            match self.engine.maintain_step(STEP_BYTES)? {
                Work::Idle => return Ok(()),
                Work::Damaged(error) => return Err(error.into()),
                // The others are told meanwhile what to keep.
                Work::More | Work::Flushed(_) => tokio::task::yield_now().await,
            }
        }
    }

    /// Ends the store: it is that of a member that has applied the logs up to where `stored` is, and has voted like this.
    async fn finish(
        mut self,
        stored: &StoredState,
        votes: &BTreeMap<GroupId, Bytes>,
    ) -> std::result::Result<(), Failure> {
        let home = &stored.home;
        let others =
            home.groups.iter().map(|(group, state)| (*group, (state.numbered.term, state.numbered.index)));
        for (group, last) in std::iter::once((HOME, (home.term, home.index))).chain(others) {
            // Raft's log begins behind this entry.
            let (term, index) = self.first.get(&group).copied().unwrap_or(last);
            if index > 0 {
                self.engine.log().purge(group, term, index);
            }
        }
        for (group, floor) in home.history_floors() {
            self.engine.set_history_floor(group, floor);
        }
        for (group, vote) in votes {
            let record = vote_record(*group, vote.clone()).map_err(Failure::Here)?;
            let ticket = self.engine.log().append([record])?;
            self.until_durable(ticket)?;
        }
        self.engine.apply(&[], home.revision);
        self.flush(ends(home), stored.encode()).await?;
        self.engine.log().note_end()?;
        Ok(())
    }
}
