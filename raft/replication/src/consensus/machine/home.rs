//! The home group's state machine: applies committed entries to the home state.
//!
//! All entries that openraft hands over in one call, up to a few MiB, become visible together (see
//! `publish`). Such a sequence ends early after an entry that changes the replica sets, or that is a part or
//! the final batch of a large deletion. `cuts` applies the entries of other groups to which a home entry
//! assigns revisions.
//!
//! INVARIANTS
//! * The revision after a batch is the one that its evaluator predicted.
//! * An entry is applied only once it is durable on this member, even if the others have committed it: so a
//!   restarted member still has all that it served.

use std::io;
use std::sync::Arc;

use engine::Applied;
use engine::batch::Malformed;
use engine::log::GroupId;
use futures_util::Stream;
use futures_util::StreamExt as _;
use openraft::EntryPayload;
use openraft::storage::EntryResponder;
use openraft::type_config::alias::LogIdOf;
use sorted::VecMap;

use super::other_log::OtherLog;
use super::publish::{Gathered, Publisher};
use crate::consensus::births::{Births, Prepared};
use crate::consensus::deletion_start::{DeletionStart, is_part};
use crate::consensus::group::Starter;
use crate::consensus::log_store::Committer;
use crate::consensus::memberships::Memberships;
use crate::consensus::snapshots::Snapshots;
use crate::consensus::types::{BatchBody, StoredMembership, TypeConfig, log_id, position};
use crate::local::{StoreConfig, Versions};
use crate::replica::{Flushes, Lifecycle, OtherGroups, Proposals, StateWriter};
use crate::state::{Order, Place};
use crate::types::HOME;
use crate::types::sets::FIRST_SET;

/// Bytes of batches after which the gathered changes are published, which bounds memory while a member replays or catches up.
const GATHERED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The components that the home state machine updates.
pub struct Outputs {
    pub state: StateWriter,
    pub memberships: Arc<Memberships>,
    pub deletion_start: Arc<DeletionStart>,
    pub proposals: Arc<Proposals>,
    pub versions: Arc<Versions>,
    pub publisher: Publisher,
}

/// The home group's state machine.
pub(in crate::consensus) struct Home {
    pub(super) out: Outputs,
    pub(super) others: VecMap<GroupId, OtherLog>,
    pub(super) other_groups: Arc<OtherGroups>,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) flushes: Arc<Flushes>,
    config: Arc<StoreConfig>,
    snapshots: Snapshots,
    births: Births,
    committer: Arc<Committer>,
}

/// The action to take when a cut covers entries that have not reached this member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Missing {
    Wait,
    /// Stop applying. Used before raft starts, when no entries can arrive.
    Stop,
}

impl Home {
    pub(in crate::consensus) fn new(
        starter: &Starter,
        out: Outputs,
        others: VecMap<GroupId, OtherLog>,
        births: Births,
        committer: Arc<Committer>,
    ) -> Self {
        out.state.publish_members();
        let (flushed, at) = (starter.flushes.flushed.subscribe(), starter.applied.position());
        let snapshots = Snapshots::new(flushed, None, at, &out.memberships.get(HOME));
        let (lifecycle, config) = (Arc::clone(&starter.lifecycle), Arc::clone(&starter.config));
        Home {
            out,
            others,
            other_groups: Arc::clone(&starter.other_groups),
            lifecycle,
            flushes: Arc::clone(&starter.flushes),
            config,
            snapshots,
            births,
            committer,
        }
    }

    /// Ends the replay, and returns the groups opened during it; see [`Births::end_replay`].
    pub(super) fn end_replay(&mut self) -> Vec<Prepared> {
        self.births.end_replay()
    }

    pub(super) fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    pub(super) fn applied(&self) -> (Option<LogIdOf<TypeConfig>>, StoredMembership) {
        let (term, index) = self.out.state.reader().position();
        ((index > 0).then(|| log_id(term, index)), self.out.memberships.get(HOME))
    }

    /// Applies `entries`. Returns `false` if it stopped early, at a cut whose entries have not arrived; that happens only with
    /// `Missing::Stop`.
    pub(super) async fn apply<S>(&mut self, mut entries: S, missing: Missing) -> io::Result<bool>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut gathered = self.out.publisher.start_gathering(&self.out.state);
        let (mut responders, mut is_complete) = (Vec::new(), true);
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let id = position(&entry.log_id);
            self.until_durable(HOME, id.1, &mut gathered).await?;
            match entry.payload {
                EntryPayload::Normal(batch) => {
                    gathered.bytes += batch.body.len();
                    if !self.others.is_empty()
                        && !self.until_cuts_arrive(&batch.body, &mut gathered, missing).await?
                    {
                        is_complete = false;
                        break;
                    }
                    self.apply_batch(id, batch, &mut gathered)?;
                    if gathered.effects.members {
                        self.advance_version()?;
                    }
                    for group in std::mem::take(&mut gathered.effects.born) {
                        self.create_group(group).await?;
                    }
                    if let Some(numbering) = gathered.effects.numbering.take() {
                        self.apply_cuts(numbering, &mut gathered).await?;
                    }
                    if !gathered.effects.retired.is_empty() || !gathered.effects.dropped.is_empty() {
                        self.end_groups(id.1, &mut gathered);
                    }
                }
                EntryPayload::Blank => self.out.state.lock().skip(id),
                EntryPayload::Membership(membership) => {
                    {
                        let mut state = self.out.state.lock();
                        state.skip(id);
                        self.out.memberships.set(HOME, StoredMembership::new(Some(entry.log_id), membership));
                    }
                    self.out.state.publish_members();
                }
            }
            gathered.entries += 1;
            responders.extend(responder);
            if gathered.bytes + gathered.effects.decompressed_bytes >= GATHERED_BYTES_MAX
                || gathered.effects.parts.is_some()
                || gathered.effects.sets
            {
                self.publish_so_far(&mut gathered);
                self.freeze_if_due();
                // Much more may follow, and raft's heartbeats come from this thread.
                tokio::task::yield_now().await;
            }
        }
        self.out.publisher.publish(gathered, &self.out.state, &self.others);
        for responder in responders {
            responder.send(());
        }
        self.freeze_if_due();
        Ok(is_complete)
    }

    /// Starts a flush, unless one is in progress.
    pub(super) fn freeze(&self) {
        if self.snapshots.is_flushing() {
            return;
        }
        let home = self.out.state.lock().clone();
        let at = (home.term, home.index);
        let places: VecMap<GroupId, Place> = home
            .groups
            .iter()
            .filter(|(group, _)| home.is_local(**group))
            .map(|(group, state)| (*group, state.numbered))
            .collect();
        let others = places.iter().map(|(group, place)| (*group, place.index));
        let groups = std::iter::once((HOME, home.index)).chain(others).collect();
        let applied = Applied { revision: home.revision, groups };
        let stored = Arc::new(self.out.memberships.stored_with(home));
        let frozen = Arc::clone(&stored);
        if self.out.publisher.engine.freeze_with(applied, Box::new(move || frozen.encode())) {
            self.snapshots.begin(at, &stored.membership);
            for (group, place) in places {
                let Some(log) = self.others.get(&group) else { continue };
                log.snapshots.begin((place.term, place.index), &stored.others[&group]);
            }
        }
    }

    /// Publishes the gathered changes, and starts gathering again.
    pub(super) fn publish_so_far(&self, gathered: &mut Gathered) {
        let publisher = &self.out.publisher;
        publisher.publish(
            std::mem::replace(gathered, publisher.start_gathering(&self.out.state)),
            &self.out.state,
            &self.others,
        );
    }

    /// Waits until a group's log is durable on this member up to raft index `index`. If it has to wait, it first publishes the changes in
    /// `gathered`.
    pub(super) async fn until_durable(
        &mut self,
        group: GroupId,
        index: u64,
        gathered: &mut Gathered,
    ) -> io::Result<()> {
        let Some(sync) = self.committer.pending_sync(group, index) else { return Ok(()) };
        if gathered.entries > 0 {
            self.publish_so_far(gathered);
        }
        let synced = tokio::select! {
            biased;
            synced = sync => synced.ok(),
            () = self.lifecycle.until_stopped() => None,
        };
        synced.unwrap_or_else(|| Err(io::Error::other("store is closed")))
    }

    fn apply_batch(
        &mut self,
        (term, index): (u64, u64),
        batch: BatchBody,
        gathered: &mut Gathered,
    ) -> io::Result<()> {
        let at = batch.at.expect("an entry read from the log knows its place");
        let mut state = self.out.state.lock();
        let before = (state.parts.is_none() && is_part(&batch.body))
            .then(|| self.out.memberships.stored_with(state.clone()));
        let header = state
            .apply((term, index), batch.body, at, gathered.want_events, &mut gathered.effects)
            .map_err(|malformed| malformed_entry(HOME, index, malformed))?;
        let Some(header) = header else { return Ok(()) };
        if before.is_some() || gathered.effects.parts.is_some() && state.parts.is_none() {
            self.out.deletion_start.set(before);
        }
        let order = Order { term: header.fence_term, generation: header.fence_gen, seq: header.seq };
        if let Some(proposed) = self.out.proposals.take(order) {
            assert_eq!(
                proposed.revision, state.revision,
                "the revision after batch {order:?} was predicted otherwise"
            );
            gathered.replies.extend(proposed.replies);
            gathered.effects.use_originals(&proposed.originals);
        }
        Ok(())
    }

    /// Activates the state's cluster version.
    fn advance_version(&self) -> io::Result<()> {
        let (disk, version) = (self.out.publisher.engine.disk(), self.out.state.reader().cluster_version());
        self.out.versions.advance(&**disk, &self.config.identity, version).map_err(io::Error::other)
    }

    /// Opens a new group. Its founders are the voters of its set at this entry.
    async fn create_group(&mut self, group: GroupId) -> io::Result<()> {
        let founders = match self.out.state.reader().own_set() {
            FIRST_SET => self.out.memberships.home().voters,
            set => self.out.state.reader().voters_of(set),
        };
        self.out.state.lock().groups.get_mut(&group).expect("the note added it").founders = founders;
        if !self.others.contains_key(&group) {
            self.out.memberships.set(group, StoredMembership::default());
            self.others.insert(group, self.births.create(group).await?);
        }
        Ok(())
    }

    /// Releases the groups that the entry at raft index `at` has retired or dropped.
    fn end_groups(&mut self, at: u64, gathered: &mut Gathered) {
        let retired = std::mem::take(&mut gathered.effects.retired);
        let dropped = std::mem::take(&mut gathered.effects.dropped);
        retired.iter().for_each(|group| self.out.memberships.remove(*group));
        // Their last cuts, and the new owners of their ranges, are visible before they stop.
        self.publish_so_far(gathered);
        for group in retired {
            self.others.remove(&group).expect("a member has every group").progress.retire(at);
        }
        for group in dropped {
            self.out.publisher.engine.set_history_floor(group, u64::MAX);
        }
    }

    fn freeze_if_due(&mut self) {
        if self.out.publisher.engine.wants_flush() {
            self.freeze();
        }
    }
}

pub(super) fn malformed_entry(group: GroupId, index: u64, error: Malformed) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("entry {index} of group {group}: {error}"))
}
