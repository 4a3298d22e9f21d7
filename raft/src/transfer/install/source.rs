//! Serves a running member's raft snapshot (image) to a peer that rebuilds its store. Each part is read on
//! request, outside the shard.
//!
//! When the peer requests the replicated state, or begins to copy from another member, this member pins the snapshot.
//! It then stays readable across compactions until the copy ends or pauses for a minute, or disk space runs low. Without
//! the pin, the remaining parts are read from the current store, which has the same data until the next compaction.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::{Engine, Image, KeyRange, Place, ReadBack, Revision};

use super::inventory::{GroupInventory, Inventory};
use super::io::Io;
use super::plan::{Reach, has_reached};
use super::search::search;
use super::{Location, Piece, Want, rows};
use crate::consensus::{DeletionStart, GroupSet, LogCosts, Memberships, StoredState};
use crate::local::{Keeping, Met};
use crate::replica::{AppliedState, CorruptFiles, DiskReads, Holds, Indexes, Lifecycle, Replacement};
use crate::state::HomeState;
use crate::transfer::digest::digest;
use crate::types::request::Member;
use crate::types::{Error, Result};

/// How long a request waits for the state machine, which may itself wait for a repair.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves the requests of members that rebuild or repair their store.
pub(crate) struct ImageSource {
    pub(crate) store_id: u64,
    pub(crate) costs: Arc<LogCosts>,
    pub(crate) engine: Arc<Engine>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) memberships: Arc<Memberships>,
    pub(crate) deletion_start: Arc<DeletionStart>,
    pub(crate) groups: Arc<GroupSet>,
    pub(crate) holds: Arc<Holds>,
    pub(crate) corrupt: Arc<CorruptFiles>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) met: Arc<Met>,
    pub(crate) keeping: Arc<Keeping>,
    /// Held while this member scrubs its store, before it consents to a peer discarding the peer's store.
    pub(crate) verifying: tokio::sync::Mutex<()>,
    pub(crate) disk: DiskReads,
    /// Held during each read for a peer's copy.
    pub(crate) reading: tokio::sync::Mutex<()>,
}

impl ImageSource {
    /// Responds to a request of `member`. Reads the disk for values.
    ///
    /// # Errors
    /// [`Error::Compacted`] if the raft snapshot is no longer retained; [`Error::NoLeader`] if none is
    /// available right now; [`Error::Storage`].
    pub(crate) async fn give(&self, member: u64, want: Want) -> Result<Piece> {
        let engine = &self.engine;
        match want {
            Want::Inventory => Ok(Piece::Inventory(Box::new(self.inventory()))),
            Want::State => {
                let (state, image) = self.state().await?;
                let dictionaries = image.dictionaries().iter().map(|one| one.encoded().clone()).collect();
                self.holds.pin(member, || Some(image));
                Ok(Piece::state(self.groups.home.encode(state).await?, dictionaries))
            }
            Want::Status => Ok(Piece::Status {
                is_leader: self.groups.home.leads_in().is_some(),
                bytes: engine.value_bytes(),
            }),
            Want::Index { revision, after } => {
                let image = self.image(member, revision)?;
                let read = move |engine: &Engine| {
                    let keys = |range: &_, deleted, limit| engine.keys_of(&image, range, deleted, limit);
                    Ok(Piece::Index(rows::index_page(after, &keys, |at| engine.are_cold(at))?))
                };
                self.read(read).await
            }
            Want::ValuesAt { revision, locations, are_cold } => {
                self.values_at(member, revision, locations, are_cold).await.map(Piece::Values)
            }
            Want::Entries { group, from, to } => {
                let _reading = self.reading.lock().await;
                let entries = self.groups.home.entries_of(group, from, to).await?;
                if entries.is_empty() { Err(Error::Compacted) } else { Ok(Piece::Entries(entries)) }
            }
            Want::EntriesOfTerm { group, term, from, to } => {
                let log = Arc::clone(engine.log());
                Piece::entries(term, self.io().run(move || log.intact_entries(group, term, from..to)).await??)
            }
            Want::UnverifiedEntry { group, term, index } => {
                let log = Arc::clone(engine.log());
                let read = move || log.unverified_entry(group, term, index);
                Ok(Piece::UnverifiedEntry(self.io().run(read).await??))
            }
            Want::Hold { behind } => self.hold(member, behind, false),
            Want::HoldCopy { behind } => {
                let (held, sets) = (self.hold(member, behind, true)?, &self.applied.placement().sets);
                let is_in_set = sets.of_member(member) == self.applied.own_set();
                // A pin would also keep the member's former backlog, if that is yet to be purged.
                let has_room =
                    !engine.is_short_of_space() && engine.log_held_bytes() <= self.costs.kept_log_bytes;
                if is_in_set && member != self.groups.home.member() && has_room {
                    self.holds.pin(member, || engine.image());
                }
                Ok(held)
            }
            Want::Backoff => {
                let pause = self.holds.rebuilds.pause_of(member);
                Ok(Piece::Backoff { pause_ms: u64::try_from(pause.as_millis()).unwrap_or(u64::MAX) })
            }
            Want::Values(wanted) => {
                let pinned = self.holds.image(member);
                self.read(move |engine| Ok(Piece::Values(values(engine, pinned.as_deref(), &wanted)))).await
            }
            Want::Search(clues)
                if self.corrupt.list().iter().any(|it| engine.place_of(&it.file) == Place::Table) =>
            {
                search(engine.disk(), &self.io(), clues).await.map(Piece::Values)
            }
            Want::Search(_) => Ok(Piece::Values(Vec::new())),
            Want::Digest { revision, compacted } => {
                digest(engine, &self.disk, revision, compacted).await.map(Piece::Digest)
            }
            Want::HasEnded(group) => Ok(Piece::HasEnded(self.applied.end_of(group).is_some())),
            Want::Renew => {
                self.lifecycle.replace_store(Error::Damaged, Replacement::hash_differs());
                Ok(Piece::Held)
            }
            Want::Renewal { reach } => self.consent(member, &reach).await.map(|()| Piece::Held),
            Want::Keep { reach } => self.promise(member, &reach).await.map(|()| Piece::Held),
        }
    }

    pub(in crate::transfer) fn io(&self) -> Io {
        Io::ReadThread(Arc::clone(&self.groups.home))
    }

    /// The members of the cluster, including removed members that are still in raft's configuration.
    pub(crate) fn members(&self) -> Vec<Member> {
        let in_raft = self.memberships.home().members();
        let leaving = self.applied.removed_members().into_iter().filter(|(id, _)| in_raft.contains(id));
        let leaving = leaving.map(|(id, peer_urls)| Member { id, peer_urls, ..Member::default() });
        self.applied.members().into_iter().chain(leaving).collect()
    }

    fn inventory(&self) -> Inventory {
        let group = |(id, position)| {
            let (voters, committed_voters) =
                self.groups.get(id).map(|group| group.voters()).unwrap_or_default();
            let found = GroupInventory::of(&position);
            (id, GroupInventory { running_last: found.last, voters, committed_voters, ..found })
        };
        let members = self.members();
        let store = |id| Some((id, self.applied.store_of(id).or_else(|| self.met.known(id))?));
        let removed = self.applied.removed_members().into_keys();
        Inventory {
            store_id: self.store_id,
            set: self.applied.own_set(),
            is_running: true,
            has_store: true,
            applied: Some(self.applied.position()),
            departed: removed.filter(|id| members.iter().all(|member| member.id != *id)).collect(),
            stores: members.iter().filter_map(|member| store(member.id)).collect(),
            members,
            groups: self.engine.log().positions().into_iter().map(group).collect(),
            has_all_groups: true,
        }
    }

    /// Consents to `member` discarding its store, once this member has applied the logs up to `reach` and
    /// then passed a scrub. Only one peer at a time has consent.
    async fn consent(&self, member: u64, reach: &Reach) -> Result<()> {
        let _verifying = self.verifying.try_lock().map_err(|_| Error::Unhealthy)?;
        let applying = async {
            loop {
                let index = self.applied.index();
                if self.applied.read_consistent(|home| has_reached(home, reach)).await {
                    return;
                }
                self.applied.until_index(index + 1).await;
            }
        };
        tokio::time::timeout(APPLY_TIMEOUT, applying).await.map_err(|_| Error::Unhealthy)?;
        if self.corrupt.is_empty()
            && let Some(damage) = self.io().read_back(&self.engine, ReadBack::default(), &0.into()).await?
        {
            self.corrupt.report(&damage);
            return Err(Error::Unhealthy);
        }
        let is_intact = self.corrupt.is_empty() && self.lifecycle.failure().is_none();
        if is_intact && self.holds.consent_to(member) { Ok(()) } else { Err(Error::Unhealthy) }
    }

    /// Consents as [`ImageSource::consent`] does, then durably promises `member` that this member will keep
    /// its own store.
    async fn promise(&self, member: u64, reach: &Reach) -> Result<()> {
        self.consent(member, reach).await?;
        let keeping = Arc::clone(&self.keeping);
        self.io().run(move || keeping.promise(member)).await??;
        let member = format_args!("{member:x}");
        tracing::warn!(%member, "keeping the store for a member that discards its own; this can be the only copy");
        Ok(())
    }

    fn has_diverged(&self) -> bool {
        self.lifecycle.replacement().is_some_and(|it| it.has_diverged)
    }

    /// The newest applied state that has no unfinished deletion, and the matching snapshot of the index.
    async fn state(&self) -> Result<(StoredState, Image)> {
        if self.has_diverged() {
            return Err(Error::NoLeader);
        }
        let read = |home: &HomeState| {
            let state = match home.parts {
                None => self.memberships.stored_with(home.clone()),
                // A leader of 0.1.6 may have compacted between the parts.
                Some(_) => self.deletion_start.state().filter(|it| it.home.compacted == home.compacted)?,
            };
            Some((state, self.engine.image()))
        };
        let read = tokio::time::timeout(APPLY_TIMEOUT, self.applied.read_consistent(read)).await;
        let (state, image) = read.ok().flatten().ok_or(Error::NoLeader)?;
        // A member whose state is behind its tables has no image yet.
        // If it is only behind their compaction revision, its history may need dictionaries that are dropped.
        let home = &state.home;
        let image =
            image.filter(|image| home.dictionaries.highest == 0 || image.revision() <= home.compacted.max(0));
        Ok((state, image.ok_or(Error::NoLeader)?))
    }

    /// The index snapshot that `member` copies, at the compaction revision `revision`.
    fn image(&self, member: u64, revision: i64) -> Result<Arc<Image>> {
        if self.has_diverged() {
            return Err(Error::NoLeader);
        }
        let image = self.holds.image(member).filter(|image| image.revision() == revision);
        let image = image.or_else(|| self.engine.image().map(Arc::new)).ok_or(Error::FutureRevision)?;
        match image.revision() {
            now if now > revision => Err(Error::Compacted),
            now if now < revision => Err(Error::FutureRevision),
            _ => Ok(image),
        }
    }

    /// Runs `read` on a disk thread. The copies of all peers do one such read at a time, so a write to the log
    /// waits behind one request to the disk at most.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Engine) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (_reading, engine) = (self.reading.lock().await, Arc::clone(&self.engine));
        self.disk.run(move || read(&engine)).await
    }

    /// Responds to [`Want::ValuesAt`].
    async fn values_at(
        &self,
        member: u64,
        revision: i64,
        locations: Vec<Location>,
        are_cold: bool,
    ) -> Result<Vec<Option<Bytes>>> {
        let pointers = rows::pointers(&locations)?;
        let read = move |engine: &Engine| {
            let _pin = engine.pin();
            Ok(engine.bytes_at(&pointers, are_cold))
        };
        let found = self.read(read).await?;
        // A location may be outdated, so only the peer's next request, by key, reports a corrupt value.
        let is_complete =
            locations.iter().zip(&found).all(|(at, it)| it.as_ref().is_some_and(|it| at.matches(it)));
        if !is_complete {
            // A value that a compaction has removed is not missing.
            self.image(member, revision)?;
        }
        Ok(found)
    }

    fn hold(&self, member: u64, behind: Indexes, keeps_image: bool) -> Result<Piece> {
        if self.holds.hold(member, behind, keeps_image) { Ok(Piece::Held) } else { Err(Error::Compacted) }
    }
}

/// The stored bytes of values by key and revision; `None` for a value that is missing or corrupt. The
/// `pinned` snapshot still has the values that a later compaction has hidden.
fn values(engine: &Engine, pinned: Option<&Image>, wanted: &[(Bytes, (i64, u32))]) -> Vec<Option<Bytes>> {
    let _pin = engine.pin();
    let value = |(key, (main, sub)): &(Bytes, (i64, u32))| {
        let is_applied = (*main).max(engine.compacted()) <= engine.revision();
        let revision = Revision { main: *main, sub: *sub };
        let in_snapshot = || {
            let range = KeyRange { start: key.clone(), end: Some(rows::range_after(Some(key)).start) };
            engine.keys_of(pinned?, &range, false, 1).ok()?.pop().filter(|it| it.modified == revision)?.value
        };
        let found = is_applied.then(|| engine.value_at(key, revision).ok()?);
        found.flatten().or_else(in_snapshot).and_then(|value| engine.stored_value(&value).ok())
    };
    wanted.iter().map(value).collect()
}
