//! Serves rebuild requests while this member's raft is stopped. It supplies the intact parts of the store
//! that is being replaced, and reports its votes and last log entries.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use engine::batch::{Decoder, Item};
use engine::disk::Disk;
use engine::log::GroupId;
use engine::{Revision, Scavenged};
use sorted::VecMap;

use super::inventory::{EntryId, GroupInventory, Inventory};
use super::io::Io;
use super::plan::Plan;
use super::search::search;
use super::{Piece, Want, rows};
use crate::consensus::{EntryKind, StoredState, Voters, vote_term};
use crate::local::identity::Identity;
use crate::local::{CommitFile, Keeping, Met};
use crate::replica::position_of;
use crate::state::{HomeState, Note, is_fork_id};
use crate::types::request::Member;
use crate::types::{Boxed, Error, HOME, Result, boxed};

/// The intact parts of the store that is being replaced, served to peers while raft is stopped.
pub(in crate::transfer) struct OldStore {
    /// The old store's files; `None` for a new member, and after the store was discarded.
    files: Option<Scavenged>,
    pub(super) has_diverged: AtomicBool,
    /// The last home entry that the old store is known to have applied.
    pub(super) applied: EntryId,
    pub(super) inventory: Inventory,
    /// The last vote that was found in each group.
    pub(super) votes: VecMap<GroupId, Bytes>,
    /// Groups that the old store's flushed state has retired.
    pub(super) ended: BTreeSet<GroupId>,
    /// The members to which this member has promised to keep this store.
    pub(super) promised: BTreeSet<u64>,
    /// Identifies the forced clusters in the old store's history; 0 if there is none.
    pub(super) fork_digest: u64,
}

impl OldStore {
    /// The empty value, for a member that has no old store.
    pub(super) fn none(identity: &Identity, plan: &Plan) -> OldStore {
        let group = |id: &GroupId| {
            let last = plan.reach.get(id).copied().unwrap_or_default();
            let term = plan.votes.get(id).and_then(|vote| vote_term(vote)).unwrap_or(0).max(last.0);
            let known = GroupInventory { is_vote_known: true, is_last_known: true, ..Default::default() };
            (*id, GroupInventory { term, last, ..known })
        };
        let inventory = Inventory {
            store_id: identity.store_id,
            set: identity.set(),
            groups: plan.reach.keys().chain(plan.votes.keys()).map(group).collect(),
            has_all_groups: true,
            ..Inventory::default()
        };
        OldStore {
            files: None,
            has_diverged: false.into(),
            applied: (0, 0),
            inventory,
            votes: plan.votes.clone(),
            ended: BTreeSet::new(),
            promised: BTreeSet::new(),
            fork_digest: 0,
        }
    }

    /// Reads the whole log of the store in `disk`. A store that `has_diverged` supplies no state and no keys.
    pub(super) async fn read(
        disk: &Arc<dyn Disk>,
        identity: &Identity,
        has_diverged: bool,
    ) -> Result<OldStore> {
        let (files, stored) = open(disk)?;
        OldStore::scan(disk, identity, has_diverged, files, stored).await
    }

    /// Reads the members, votes and positions of the store in `disk`, which then supplies no data. Skips the
    /// part of an intact log that the flushed state covers.
    pub(super) fn read_inventory<'a>(
        disk: &'a Arc<dyn Disk>,
        identity: &'a Identity,
    ) -> Boxed<'a, Result<OldStore>> {
        boxed(async move {
            let (mut files, stored) = open(disk)?;
            files.skip_applied(
                &position_of(&stored.home).into_iter().map(|(group, it)| (group, it.1)).collect(),
            );
            Ok(OldStore { files: None, ..OldStore::scan(disk, identity, false, files, stored).await? })
        })
    }

    async fn scan(
        disk: &Arc<dyn Disk>,
        identity: &Identity,
        has_diverged: bool,
        mut files: Scavenged,
        stored: StoredState,
    ) -> Result<OldStore> {
        let (mut voters, mut home) = (stored.voters(), stored.home);
        let mut visit = |group, id: (u64, u64), body: &[u8]| {
            match EntryKind::of(id, body) {
                None => return false,
                Some(EntryKind::Membership(found)) => {
                    let newest: &mut Voters = voters.entry(group).or_default();
                    *newest = found.max(std::mem::take(newest));
                }
                Some(EntryKind::Batch) if group == HOME && id.1 > home.index => note_members(&mut home, body),
                Some(EntryKind::Batch | EntryKind::Blank) => {}
            }
            true
        };
        while files.scan_step(&mut visit)? {
            tokio::task::yield_now().await;
        }
        let (positions, has_all_groups) = files.positions();
        let is_voter = |id| voters.values().flat_map(|it| &it.configs).any(|config| config.contains(id));
        let (leaving, departed): (Vec<_>, Vec<_>) = home.removed.iter().partition(|(id, _)| is_voter(*id));
        let member =
            |id: &u64, urls: &[String]| Member { id: *id, peer_urls: urls.to_vec(), ..Member::default() };
        let leaving = leaving.into_iter().map(|(id, urls)| member(id, urls));
        let group = |(id, position)| {
            let voters = voters.get(id).cloned().unwrap_or_default();
            (*id, GroupInventory { voters, ..GroupInventory::of(position) })
        };
        let met = Met::load(Arc::clone(disk))?;
        let inventory = Inventory {
            store_id: identity.store_id,
            set: identity.set(),
            is_running: false,
            has_store: true,
            applied: (home.index > 0 && !has_diverged).then_some((home.term, home.index)),
            members: home.members.values().cloned().chain(leaving).collect(),
            departed: departed.into_iter().map(|(id, _)| *id).collect(),
            stores: met.all().into_iter().chain(home.member_stores()).collect(),
            groups: positions.iter().map(group).collect(),
            has_all_groups,
        };
        let ended = positions.keys().copied().filter(|group| home.has_ended(*group)).collect();
        let votes = positions.into_iter().filter_map(|(group, it)| Some((group, it.vote?))).collect();
        let applied = CommitFile::open(Arc::clone(disk)).position().max((home.term, home.index));
        Ok(OldStore {
            files: Some(files),
            has_diverged: has_diverged.into(),
            applied,
            inventory,
            votes,
            ended,
            promised: Keeping::load(Arc::clone(disk), &met)?.members(),
            fork_digest: home.fork_digest(),
        })
    }

    /// Responds to a request.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if only a running member can serve it; [`Error::Storage`].
    pub(super) async fn give(&self, want: Want) -> Result<Piece> {
        match (want, &self.files) {
            (Want::Inventory, _) => Ok(Piece::Inventory(Box::new(self.inventory.clone()))),
            (Want::EntriesOfTerm { group, term, from, to }, Some(files)) => {
                Piece::entries(term, files.entries(group, term, from..to)?)
            }
            (Want::UnverifiedEntry { group, term, index }, Some(files)) => {
                Ok(Piece::UnverifiedEntry(files.unverified_entry(group, term, index)?))
            }
            (Want::Search(clues), Some(files)) => {
                search(files.disk(), &Io::Inline, clues).await.map(Piece::Values)
            }
            _ if self.has_diverged.load(Ordering::Relaxed) => Err(Error::NoLeader),
            (Want::State, Some(files)) if self.inventory.applied.is_some() => {
                let parts = files.state().cloned().zip(files.dictionaries().into_iter().collect());
                let (state, dictionaries) =
                    parts.ok_or_else(|| Error::Storage("a dictionary is corrupt".into()))?;
                Ok(Piece::state(state, dictionaries))
            }
            (Want::Index { revision, after }, Some(files)) => {
                let keys = |range: &_, deleted, limit| files.keys(revision, range, deleted, limit);
                Ok(Piece::Index(rows::index_page(after, &keys, |at| files.are_cold(at))?))
            }
            (Want::ValuesAt { locations, are_cold, .. }, Some(files)) => {
                Ok(Piece::Values(files.bytes_at(&rows::pointers(&locations)?, are_cold)))
            }
            (Want::Values(wanted), Some(files)) => {
                let value = |(key, (main, sub)): (Bytes, _)| {
                    files.stored_value(&files.value_at(&key, Revision { main, sub })?)
                };
                Ok(Piece::Values(wanted.into_iter().map(value).collect()))
            }
            _ => Err(Error::NoLeader),
        }
    }
}

/// The files in `disk`, and their flushed state.
fn open(disk: &Arc<dyn Disk>) -> Result<(Scavenged, StoredState)> {
    let files = Scavenged::open(Arc::clone(disk))?;
    // The flushes of an unfinished bulk load have no state.
    let stored = StoredState::open(files.state().map(|state| &state[..]).filter(|state| !state.is_empty()))?;
    Ok((files, stored))
}

/// Applies a batch's membership changes and forced new clusters to `home`. The batch may be uncommitted,
/// which is safe: the result only decides which peers to survey, if any.
fn note_members(home: &mut HomeState, body: &[u8]) {
    let Ok(mut batch) = Decoder::new(Bytes::copy_from_slice(body)) else { return };
    let mut ops = Vec::new();
    while let Ok(Some(item)) = batch.next_stored(&mut ops) {
        let Item::Note(bytes) = item else { continue };
        match Note::decode(&bytes) {
            Ok(Note::MemberUpdate(member)) => _ = home.members.insert(member.id, member),
            Ok(Note::MemberRemove { member }) => {
                let urls = home.members.remove(&member).map(|it| it.peer_urls);
                home.removed.insert(member, urls.unwrap_or_default());
            }
            Ok(Note::MemberStore { member, store }) if is_fork_id(member) => {
                _ = home.stores.insert(member, store)
            }
            _ => {}
        }
    }
}
