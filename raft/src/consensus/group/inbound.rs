//! Handles the raft messages that other members send.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use engine::Engine;
use engine::log::{GroupId, Log};
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, StreamAppendError, StreamAppendResult};
use openraft::type_config::alias::{LogIdOf, VoteOf};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Group;
use crate::consensus::group_set::GroupSet;
use crate::consensus::majority::Majority;
use crate::consensus::notices::Awaited;
use crate::consensus::types::{TypeConfig, position};
use crate::consensus::wire;
use crate::local::identity::Division;
use crate::replica::{AppliedState, Availability, CorruptFiles, Lifecycle, OtherGroups, Participation, Tail};
use crate::types::{Error, FormatVersion};

/// From this total on, appends in flight are checked against the free space even before maintenance finds the disk full, as after a start.
const LARGE_APPEND_BYTES: u64 = 128 << 10;
/// Room that entries leave for headers and votes, bytes.
const SPARE_BYTES: u64 = 8 << 10;

/// Passes peers' messages to their groups.
pub(crate) struct RaftService {
    pub(crate) groups: Arc<GroupSet>,
    pub(crate) other_groups: Arc<OtherGroups>,
    pub(crate) engine: Arc<Engine>,
    /// Whether entries were rejected for lack of space since the disk became full.
    pub(crate) has_rejected_entries: AtomicBool,
    /// Bytes of the appends, in all groups, that were accepted and have no response yet.
    pub(crate) append_bytes: AtomicU64,
    pub(crate) availability: Arc<Availability>,
    pub(crate) corrupt: Arc<CorruptFiles>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) awaited: Arc<Awaited>,
    pub(crate) tail: Arc<Tail>,
    pub(crate) majority: Arc<Majority>,
    /// With several groups: the first one in which this member was found to be too far behind.
    pub(crate) lacked: Mutex<Option<GroupId>>,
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
    /// The response to a message. It is empty if the group has not started or has ended, replication is suspended, or entries do not fit.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if the message is malformed.
    pub(crate) async fn handle(&self, kind: u8, mut message: Bytes) -> io::Result<Bytes> {
        let id = wire::group_of(&mut message)?;
        let Some(group) = self.groups.get(id) else {
            if id > self.applied.highest_group().saturating_add(Division::GROUPS_MAX) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "message for an unknown group"));
            }
            // The group was only just created, and the sender retries; or it is retired, and the sender is about to learn that.
            return Ok(Bytes::new());
        };
        let (raft, participation) = (&group.raft, self.availability.participation());
        let response = match kind {
            _ if participation == Participation::Suspended => None,
            wire::TRANSFER_LEADER if participation == Participation::Leaving => None,
            wire::APPEND => {
                let (bytes, request) = (message.len() as u64, wire::decode_append(message)?);
                let reservation = (!request.entries.is_empty()).then(|| self.reserve_space(bytes));
                if matches!(reservation, Some(None)) {
                    return Ok(Bytes::new());
                }
                let result = append(&group, request).await;
                result.map(|result| wire::encode_append_response(&result, self.is_idle()))
            }
            wire::VOTE => {
                raft.vote(wire::decode(&message)?).await.ok().map(|response| wire::encode(&response))
            }
            wire::PRE_VOTE => {
                raft.pre_vote(wire::decode(&message)?).await.ok().map(|response| wire::encode(&response))
            }
            wire::TRANSFER_LEADER => {
                let to = wire::decode(&message)?;
                raft.handle_transfer_leader(to).await.ok().map(|response| wire::encode(&response))
            }
            wire::GONE => Some(wire::encode(&self.vote_if_caught_up(&group, wire::decode(&message)?))),
            _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "unknown message type")),
        };
        Ok(response.unwrap_or_default())
    }

    /// Reserves disk space for an append; `None` if there is none. Appends are pipelined, so all in flight must fit together.
    fn reserve_space(&self, bytes: u64) -> Option<SpaceReservation<'_>> {
        let earlier = self.append_bytes.fetch_add(bytes, Ordering::Relaxed);
        let reservation = SpaceReservation { total: &self.append_bytes, bytes };
        self.has_room_for(earlier + bytes).then_some(reservation)
    }

    /// A failed write of the log ends the member. Rejected entries are like lost ones: the leader sends them again.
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

    /// Whether commit notices to this member may wait. With several groups they may not: evaluators and readers wait for cuts.
    fn is_idle(&self) -> bool {
        !self.tail.is_wanted()
            && self.other_groups.is_empty()
            && !self.applied.is_divided()
            && self.applied.cluster_version() >= FormatVersion::V3
    }

    /// This member's vote if its log has reached an entry that the leader has purged. Otherwise the member needs a new store.
    fn vote_if_caught_up(
        &self,
        group: &Group,
        purged: Option<LogIdOf<TypeConfig>>,
    ) -> Option<VoteOf<TypeConfig>> {
        if let Some((term, index)) = purged.map(|id| position(&id)) {
            match lacks(self.engine.log(), group.id(), (term, index)) {
                Ok(false) => {}
                Ok(true) if self.other_groups.is_empty() && !self.applied.is_divided() => {
                    self.lifecycle.fail(Error::Behind { term, index });
                    return None;
                }
                Ok(true)
                    if self.applied.cluster_version() >= FormatVersion::V3 || self.applied.is_divided() =>
                {
                    self.fail_behind(group.id(), (term, index));
                    return None;
                }
                // Below that version nothing is purged that a member lacks (see `retention`), unless it installed its store from one
                // that lagged. It may hold entries of other groups that few members have, so the others must agree first.
                Ok(true) => {
                    if self.corrupt.add_whole_store() {
                        tracing::warn!(term, index, "peers have purged log entries that this member needs");
                    }
                    return None;
                }
                // The leader retries.
                Err(_) => return None,
            }
        }
        Some(group.server.borrow_watched().vote)
    }

    /// Ends a store with several groups. It first learns how far a majority has applied them: only later entries need to be saved.
    fn fail_behind(&self, group: GroupId, (term, index): (u64, u64)) {
        let mut lacked = self.lacked.lock();
        if lacked.is_some() {
            return;
        }
        *lacked = Some(group);
        tracing::warn!(group, term, index, "peers have purged log entries that this member needs");
        let (majority, lifecycle) = (Arc::clone(&self.majority), Arc::clone(&self.lifecycle));
        tokio::spawn(async move {
            majority.poll().await;
            lifecycle.fail(Error::Behind { term, index });
        });
    }
}

async fn append(
    group: &Group,
    request: AppendEntriesRequest<TypeConfig>,
) -> Option<StreamAppendResult<TypeConfig>> {
    let (term, previous) = (request.vote.leader_id.term, request.prev_log_id);
    let last = request.entries.last().map(|entry| entry.log_id).or(previous);
    if term >= group.known_term() {
        // The response waits for this member's disk, which says nothing about the leader.
        *group.heard.lock() = Some(Instant::now());
    }
    let response = group.raft.append_entries(request).await.ok()?.into_stream_result(previous, last);
    if !matches!(response, Err(StreamAppendError::HigherVote(_))) {
        *group.heard.lock() = Some(Instant::now());
        group.clock.note_leader();
    }
    if response.is_ok() {
        group.matched_term.fetch_max(term, Ordering::SeqCst);
    }
    Some(response)
}

/// Whether the log of a group has neither the committed entry at `(term, index)` nor, since it was let go of, anything that follows
/// it. Reads the disk for an entry that is not recent.
///
/// # Errors
/// The log's.
pub(crate) fn lacks(log: &Log, group: GroupId, (term, index): (u64, u64)) -> engine::Result<bool> {
    if log.bounds(group).is_some_and(|bounds| index <= bounds.purged.1) {
        return Ok(false);
    }
    let found = log.entries(group, index, index + 1, 1)?;
    Ok(found.first().is_none_or(|entry| entry.term != term))
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;
    use engine::log::{Kind, Record};
    use engine::{Engine, Options};

    use super::*;
    use crate::types::HOME;

    #[test]
    fn who_lacks_a_committed_entry_is_told_from_who_has_it() {
        let engine = Engine::open(Arc::new(MemoryDisk::new()), Options::default()).expect("opens").engine;
        let log = engine.log();
        assert!(lacks(log, HOME, (1, 1)).expect("read"), "nothing is there");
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
            assert_eq!(lacks(log, HOME, place).expect("read"), want, "{place:?}: {why}");
        }
    }
}
