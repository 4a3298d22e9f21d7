//! Completes a new store once its raft snapshot is copied: appends the later log entries, and writes the
//! votes. The member's raft is stopped meanwhile.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use engine::disk::Disk;
use engine::log::{GroupId, Log};
use engine::{Engine, Options, ReadBack};

use super::inventory::{EntryId, terms_between};
use super::io::Io;
use super::kept::Kept;
use super::old_store::OldStore;
use super::progress::logging;
use super::promises::Promises;
use super::sources::{Sources, missing_entry};
use super::{Attempt, Failure, files};
use crate::consensus::{StoredState, abstention, vote_record, vote_term};
use crate::replica::position_of;
use crate::state::HomeState;
use crate::transfer::loader::{append_entries, append_records};
use crate::types::HOME;
use crate::types::sets::SetId;

/// A new store whose raft snapshot is copied, and which still needs its later entries and votes.
pub(super) struct NewStore {
    pub(super) engine: Arc<Engine>,
    /// The replicated state in the raft snapshot.
    pub(super) home: HomeState,
}

impl NewStore {
    /// Opens the raft snapshot beside the store in `disk`, of a member of `set`. If there is none, the new
    /// store starts empty.
    pub(super) fn open(disk: &Arc<dyn Disk>, options: &Options, set: SetId) -> Attempt<NewStore> {
        let opened = Engine::open(files::new_store(disk), options.clone())?;
        let mut home = StoredState::open(opened.state.as_deref()).map_err(Failure::There)?.home;
        home.own_set = set;
        Ok(NewStore { engine: Arc::new(opened.engine), home })
    }

    /// Appends the readable entries of the open log `old` that follow the raft snapshot. The only remaining
    /// copy of an entry may be in `old`'s cache, or in a deleted file that `old` still has open.
    pub(super) fn append_from(&self, old: &Log) -> engine::Result<()> {
        let log = self.engine.log();
        for group in old.groups().into_iter().filter(|group| !self.home.has_ended(*group)) {
            let mut last = self.last(group);
            let mut follows = old.term_at(group, last.1) == Some(last.0)
                || old.bounds(group).is_some_and(|it| it.purged == last);
            while follows && let Some(term) = old.term_at(group, last.1 + 1) {
                let bodies = old.intact_entries(group, term, last.1 + 1..u64::MAX)?;
                follows = !bodies.is_empty();
                append_entries(log, group, last.1 + 1, bodies.into_iter().map(|it| (term, it)).collect())?;
                last = self.last(group);
            }
        }
        Ok(())
    }

    /// Appends the log entries that an earlier release saved from the old store. Returns their number.
    pub(super) fn append_kept(&self, disk: &dyn Disk, kept: &Kept) -> crate::types::Result<u64> {
        kept.restore(disk, self.engine.log(), &position_of(&self.home), |group| self.home.has_ended(group))
    }

    /// Writes the entries and the vote that raft's safety requires in each group, and reads the whole store
    /// back.
    pub(super) async fn complete(&self, sources: &Sources<'_>, old: &OldStore) -> Attempt<()> {
        let (image, log) = (position_of(&self.home), self.engine.log());
        let mut groups = groups_of(sources, old);
        groups.extend(image.keys());
        groups.retain(|group| !self.home.has_ended(*group));
        for group in groups {
            let promises = Promises { me: sources.me(), group, inventories: &sources.inventories };
            let base = image.get(&group).copied().unwrap_or_default();
            let mut failure = None;
            for end in promises.ends().map_err(Failure::Uncertain)? {
                match self.extend(sources, group, base, end).await {
                    Ok(()) => break,
                    Err(missing @ Failure::Missing(_)) => _ = failure.get_or_insert(missing),
                    Err(failure) => return Err(failure),
                }
            }
            let checked = promises.check_last(self.last(group));
            checked.map_err(|reason| failure.unwrap_or(Failure::Missing(reason)))?;
            if let Some(vote) = vote_of(&promises, old)? {
                append_records(log, [vote_record(group, vote).map_err(Failure::Here)?])?;
            }
        }
        log.close()?;
        let (read_bytes, total_bytes) = (AtomicU64::new(0), Some(self.engine.db_size_bytes()));
        let reading = Io::Inline.read_back(&self.engine, ReadBack::default(), &read_bytes);
        let damage = logging("verifying the copied store", &read_bytes, total_bytes, reading).await;
        match damage.map_err(Failure::Here)? {
            Some(damage) => Err(Failure::Missing(format!("the new store is corrupt too: {damage}"))),
            None => Ok(()),
        }
    }

    /// Makes a group's log, whose raft snapshot ends at `base`, at least as up to date as `end`.
    async fn extend(
        &self,
        sources: &Sources<'_>,
        group: GroupId,
        base: EntryId,
        end: EntryId,
    ) -> Attempt<()> {
        if self.last(group) >= end {
            return Ok(());
        }
        let log = self.engine.log();
        let terms = terms_between(&sources.inventories, group, base, end);
        for (term, mut indexes) in terms.ok_or_else(|| missing_entry(group, base.1 + 1))? {
            while let Some(from) = indexes.find(|index| log.term_at(group, *index) != Some(term)) {
                append_entries(log, group, from, sources.entries(group, term, from..indexes.end).await?)?;
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    fn last(&self, group: GroupId) -> EntryId {
        self.engine.log().bounds(group).unwrap_or_default().last
    }
}

/// The groups in which this member may have voted or acknowledged entries.
pub(super) fn groups_of(sources: &Sources<'_>, old: &OldStore) -> BTreeSet<GroupId> {
    let own = &old.inventory;
    let peers = sources.inventories.values().filter(|it| !own.has_all_groups && it.set == own.set);
    peers.chain([own]).flat_map(|it| it.groups.keys().copied()).chain([HOME]).collect()
}

/// The vote that the new store starts with.
pub(super) fn vote_of(promises: &Promises<'_>, old: &OldStore) -> Attempt<Option<Bytes>> {
    let vote = old.votes.get(&promises.group);
    let term = promises.abstains_in(vote.and_then(|vote| vote_term(vote)).unwrap_or(0));
    Ok(term.map_err(Failure::Uncertain)?.map(abstention).or_else(|| vote.cloned()))
}
