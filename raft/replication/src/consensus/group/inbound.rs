//! Handles the raft messages that other members send.
//!
//! A follower acknowledges a heartbeat only once the entries that it has received are durable, although openraft
//! would do so at once. A member with a hung disk thus counts as unresponsive wherever a leader counts its
//! followers, and slow disks slow the raft clock. The exception is a heartbeat that only confirms the leader for
//! a read (see `quorum`), which is recognized by its lack of a commit index.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use engine::Engine;
use engine::log::{GroupId, Log};
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{
    AppendEntriesRequest, StreamAppendError, StreamAppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::{LogIdOf, VoteOf};

use super::Group;
use crate::consensus::group_set::GroupSet;
use crate::consensus::majority::Majority;
use crate::consensus::notices::Awaited;
use crate::consensus::records::vote_term;
use crate::consensus::types::{TypeConfig, position};
use crate::consensus::wire;
use crate::local::identity::Division;
use crate::replica::{AppliedState, Availability, Lifecycle, OtherGroups, Participation, Replacement, Tail};
use crate::types::{Boxed, Error, HOME, boxed};

/// Once the appends in flight total this many bytes, they are checked against the free space even if
/// maintenance has not yet found the disk full, as happens after a start.
const LARGE_APPEND_BYTES: u64 = 128 << 10;
/// Bytes of disk space that appends must leave free for headers and votes.
const SPARE_BYTES: u64 = 8 << 10;

/// Passes peers' messages to their groups.
pub struct RaftService {
    pub groups: Arc<GroupSet>,
    pub other_groups: Arc<OtherGroups>,
    pub engine: Arc<Engine>,
    /// Whether entries were rejected for lack of space since the disk became full.
    pub has_rejected_entries: AtomicBool,
    /// Bytes of the appends, in all groups, that were accepted and have no response yet.
    pub append_bytes: AtomicU64,
    pub availability: Arc<Availability>,
    pub lifecycle: Arc<Lifecycle>,
    pub applied: Arc<AppliedState>,
    pub awaited: Arc<Awaited>,
    pub tail: Arc<Tail>,
    pub majority: Arc<Majority>,
}

/// Counts an append in [`RaftService::append_bytes`] until it is dropped.
struct SpaceReservation<'a> {
    total: &'a AtomicU64,
    bytes: u64,
}

impl Drop for SpaceReservation<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl RaftService {
    /// The response to a message. It is empty if the group has not started or has ended, replication is
    /// suspended, or entries do not fit.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if the message is malformed.
    pub fn handle(&self, kind: u8, mut message: Bytes) -> Boxed<'_, io::Result<Bytes>> {
        boxed(async move {
            let id = wire::group_of(&mut message)?;
            let Some(group) = self.groups.get(id) else {
                if id > self.applied.highest_group().saturating_add(Division::GROUPS_MAX) {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, "message for an unknown group"));
                }
                // The group was only just created, and the sender retries; or it is retired, and the sender is
                // about to learn that.
                return Ok(Bytes::new());
            };
            let (raft, participation) = (&group.raft, self.availability.participation());
            let response = match kind {
                _ if participation == Participation::Suspended => None,
                wire::TRANSFER_LEADER if participation == Participation::Leaving => None,
                wire::PRE_VOTE if group.awaits_successor() => None,
                wire::APPEND => {
                    let (bytes, request) = (message.len() as u64, wire::decode_append(message)?);
                    let ids =
                        request.prev_log_id.iter().chain(request.entries.iter().map(|entry| &entry.log_id));
                    if self.has_diverged(id, Some(request.vote.leader_id.term), ids.map(position)) {
                        return Ok(Bytes::new());
                    }
                    let reservation = (!request.entries.is_empty()).then(|| self.reserve_space(bytes));
                    if matches!(reservation, Some(None)) {
                        return Ok(Bytes::new());
                    }
                    let result = append(&group, request).await;
                    result.map(|result| wire::encode_append_response(&result, self.is_idle()))
                }
                wire::VOTE => {
                    vote(&group, wire::decode(&message)?).await.map(|response| wire::encode(&response))
                }
                wire::PRE_VOTE => {
                    raft.pre_vote(wire::decode(&message)?).await.ok().map(|response| wire::encode(&response))
                }
                wire::TRANSFER_LEADER => {
                    let to: TransferLeaderRequest<TypeConfig> = wire::decode(&message)?;
                    group.note_transfer(to.last_log_id().copied());
                    raft.handle_transfer_leader(to).await.ok().map(|response| wire::encode(&response))
                }
                wire::GONE => Some(wire::encode(&self.vote_if_caught_up(&group, wire::decode(&message)?))),
                _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "unknown message type")),
            };
            Ok(response.unwrap_or_default())
        })
    }

    /// Reserves disk space for an append; `None` if it does not fit. Appends are pipelined, so all appends in
    /// flight must fit together.
    fn reserve_space(&self, bytes: u64) -> Option<SpaceReservation<'_>> {
        let earlier = self.append_bytes.fetch_add(bytes, Ordering::Relaxed);
        let reservation = SpaceReservation { total: &self.append_bytes, bytes };
        self.has_room_for(earlier + bytes).then_some(reservation)
    }

    /// Whether `bytes` fit into the log. A failed log write stops the member, whereas rejected entries are
    /// like lost ones: the leader resends them.
    fn has_room_for(&self, bytes: u64) -> bool {
        let is_short = self.engine.is_short_of_space();
        let is_checked = is_short || bytes >= LARGE_APPEND_BYTES;
        // If the disk fails, the write reports that.
        let fits = !is_checked || self.engine.log().has_room_for(bytes + SPARE_BYTES).unwrap_or(true);
        if fits && !is_short {
            self.has_rejected_entries.store(false, Ordering::Relaxed);
        } else if !fits && !self.has_rejected_entries.swap(true, Ordering::Relaxed) {
            tracing::error!(
                "the leader's entries do not fit into the reserved space; free space on this member's disk"
            );
        }
        fits
    }

    /// Whether the leader may delay commit notices to this member. With several groups it may not, since
    /// evaluators and readers wait for cuts.
    fn is_idle(&self) -> bool {
        !self.tail.is_wanted() && self.other_groups.is_empty() && !self.applied.is_divided()
    }

    /// Returns this member's vote if its log has reached the leader's last purged entry. Otherwise triggers a
    /// rebuild of the store and returns `None`.
    fn vote_if_caught_up(
        &self,
        group: &Group,
        purged: Option<LogIdOf<TypeConfig>>,
    ) -> Option<VoteOf<TypeConfig>> {
        if let Some((term, index)) = purged.map(|id| position(&id))
            && lacks(self.engine.log(), group.id(), (term, index))
        {
            if !self.has_diverged(group.id(), None, [(term, index)].into_iter()) {
                self.lifecycle.replace_store(
                    Error::Behind { term, index },
                    Replacement::behind(group.id(), (term, index)),
                );
            }
            return None;
        }
        Some(group.server.borrow_watched().vote)
    }

    /// Stops the member and returns `true` if one of the entries `ids` contradicts its applied log. The
    /// entries must be committed, or come from the leader of `term`.
    fn has_diverged(
        &self,
        group: GroupId,
        term: Option<u64>,
        mut ids: impl Iterator<Item = (u64, u64)>,
    ) -> bool {
        let applied = if group == HOME {
            self.applied.position()
        } else {
            let Some(progress) = self.other_groups.progress.get(group) else { return false };
            let (numbered, committed) = (progress.numbered.borrow().0, *progress.committed.borrow());
            (numbered.term, numbered.index).max((committed.term, committed.index))
        };
        let log = self.engine.log();
        if !ids.any(|id| contradicts(id, applied, || log.term_at(group, id.1))) {
            return false;
        }
        // Raft rejects a deposed leader.
        let current_term = log.vote(group).and_then(|vote| vote_term(&vote)).unwrap_or(0).max(applied.0);
        let is_current = term.is_none_or(|term| term >= current_term);
        if is_current {
            self.lifecycle.replace_store(Error::Damaged, Replacement::contradicted(group, applied));
        }
        is_current
    }
}

/// Whether the entries `id` and `applied`, each a term and raft index, cannot belong to the same log.
/// `own_term` returns this member's term at the index of `id`.
fn contradicts(id: (u64, u64), applied: (u64, u64), own_term: impl FnOnce() -> Option<u64>) -> bool {
    match id.0.cmp(&applied.0) {
        std::cmp::Ordering::Equal => false,
        std::cmp::Ordering::Greater => id.1 <= applied.1,
        std::cmp::Ordering::Less => id.1 >= applied.1 || own_term().is_some_and(|term| term != id.0),
    }
}

async fn vote(group: &Group, mut request: VoteRequest<TypeConfig>) -> Option<VoteResponse<TypeConfig>> {
    if let Some(authority) = &mut request.leadership_transfer_from {
        // The successor's request may overtake the leader's notice.
        group.note_transfer(request.last_log_id);
        // A lease yields only to a transfer by its own leader.
        *authority = group.raft.with_raft_state(|state| *state.vote_ref()).await.ok()?;
    }
    group.raft.vote(request).await.ok()
}

async fn append(
    group: &Group,
    request: AppendEntriesRequest<TypeConfig>,
) -> Option<StreamAppendResult<TypeConfig>> {
    let (term, leader) = (request.vote.leader_id.term, request.vote.leader_id.voted_for);
    let awaits_disk = request.entries.is_empty() && request.leader_commit.is_some();
    if term >= group.known_term() {
        // The response waits for this member's disk, which says nothing about the leader.
        group.note_contact(term, leader);
    }
    let response = group.raft.append_entries(request).await.ok()?.map_err(StreamAppendError::from);
    if awaits_disk
        && response.is_ok()
        && let Some(sync) = group.committer.pending_sync(group.id(), u64::MAX)
    {
        sync.await.ok()?.ok()?;
    }
    // An election may have begun during the sync.
    if !matches!(response, Err(StreamAppendError::HigherVote(_))) && term >= group.known_term() {
        group.note_contact(term, leader);
        group.clock.note_leader();
    }
    if response.is_ok() {
        group.matched_term.fetch_max(term, Ordering::SeqCst);
    }
    Some(response)
}

/// Whether the committed entry `(term, index)` is missing from a group's log for a reason other than purging.
pub fn lacks(log: &Log, group: GroupId, (term, index): (u64, u64)) -> bool {
    log.bounds(group).is_none_or(|bounds| index > bounds.purged.1) && log.term_at(group, index) != Some(term)
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;
    use engine::log::{Kind, Record};
    use engine::{Engine, Options};

    use super::*;

    #[test]
    fn an_entry_contradicts_the_applied_log_only_on_another_branch() {
        for (id, own_term, want, why) in [
            ((3, 12), None, false, "the same leader"),
            ((4, 11), None, false, "a later leader continues the log"),
            ((4, 10), Some(3), true, "it replaces the applied entry"),
            ((2, 11), None, true, "an older term follows it"),
            ((2, 5), Some(2), false, "a common entry"),
            ((2, 5), Some(1), true, "an earlier fork"),
            ((2, 5), None, false, "a purged entry"),
        ] {
            assert_eq!(contradicts(id, (3, 10), || own_term), want, "{why}");
        }
    }

    #[test]
    fn who_lacks_a_committed_entry_is_told_from_who_has_it() {
        let engine = Engine::open(Arc::new(MemoryDisk::new()), Options::default()).expect("opens").engine;
        let log = engine.log();
        assert!(lacks(log, HOME, (1, 1)), "nothing is there");
        let entry =
            |(term, index)| Record { group: HOME, kind: Kind::Entry, term, index, body: Bytes::new() };
        log.append([(1, 1), (1, 2), (1, 3), (2, 4), (2, 5)].map(entry)).expect("appended");
        log.purge(HOME, 1, 2);
        for (place, want, why) in [
            ((1, 1), false, "let go of"),
            ((1, 2), false, "the last that was let go of"),
            ((1, 3), false, "there"),
            ((2, 5), false, "the last"),
            ((3, 5), true, "another was committed in its place"),
            ((2, 6), true, "not there yet"),
        ] {
            assert_eq!(lacks(log, HOME, place), want, "{place:?}: {why}");
        }
    }
}
