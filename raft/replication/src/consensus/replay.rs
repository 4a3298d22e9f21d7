//! Applies, before raft starts, every entry of a group's log that is known to be committed.
//!
//! An entry is known to be committed if
//! * the member was the only voter up to it, so that no other entry can have taken its place;
//! * a later batch of the home group records that its leader had applied that index: by log matching (Raft,
//!   5.3) the local entry is the same one; or
//! * it is at or before a commit position that the caller supplies.
//!
//! The rest is the TAIL. A member applies only entries that it has synced, so all that it ever served is in
//! the replayed log or in the tail. If the tail changes anything that clients can see, the member must not
//! serve until a leader has committed or replaced it.
//!
//! While one chunk of entries is applied, the next is read.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use engine::batch::{Decoder, Item};
use futures_util::future;
use openraft::EntryPayload;
use openraft::storage::RaftLogStorage as _;
use openraft::type_config::alias::EntryOf;

use super::log_store::LogStore;
use super::machine::Machine;
use super::types::{TypeConfig, position};
use crate::state::Note;

/// The part of the log that the caller knows to be committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Known {
    /// The entry with this term and raft index, and all before it.
    UpTo((u64, u64)),
    /// Every entry that can be applied: the member continues as a new cluster.
    All,
}

/// The result of a replay. Positions are pairs of term and raft index.
#[derive(Debug, Clone, Copy)]
pub(super) struct Replayed {
    /// Term and raft index of the last entry that the state machine has applied; zeros if there is none.
    pub(super) applied: (u64, u64),
    /// For the home group: the last entry after `applied` that changes client-visible state.
    pub(super) unconfirmed: Option<(u64, u64)>,
    /// Whether the replay stopped at a committed cut of entries that this member lacks.
    pub(super) is_blocked: bool,
}

/// Applies the committed entries after those that `machine` has applied. Stops at a cut of entries that have
/// not reached this member.
///
/// # Errors
/// Any error from reading the log or applying an entry.
pub(super) async fn replay(
    machine: &mut Machine,
    log: &mut LogStore,
    member: u64,
    known: Known,
) -> io::Result<Replayed> {
    let is_home = matches!(machine, Machine::Home(_));
    let (applied, membership) = machine.applied();
    // Before the first membership there is no other entry.
    let mut is_alone = applied.is_none() || membership.voter_ids().eq([member]);
    let mut next = applied.map_or(0, |applied| position(&applied).1);
    let end = log.get_log_state().await?.last_log_id.map_or(0, |last| position(&last).1);
    let log = &*log;
    let read = async |from| if from < end { log.entries(from, end).await } else { Ok(Vec::new()) };
    let (mut committed, mut last_visible, mut is_blocked) = (0, (0, 0), false);
    let mut waiting: VecDeque<EntryOf<TypeConfig>> = VecDeque::new();
    let mut chunk = read(next).await?;
    while !chunk.is_empty() {
        next += chunk.len() as u64;
        for entry in chunk {
            let at = position(&entry.log_id);
            match &entry.payload {
                EntryPayload::Membership(membership) => is_alone &= membership.voter_ids().eq([member]),
                EntryPayload::Normal(command) if is_home && !is_alone => {
                    let (leader_applied, is_visible) = inspect(&command.body);
                    committed = committed.max(leader_applied.min(at.1 - 1));
                    if is_visible {
                        last_visible = at;
                    }
                }
                EntryPayload::Normal(_) | EntryPayload::Blank => {}
            }
            if is_alone || known == Known::All || known == Known::UpTo(at) {
                committed = at.1;
            }
            if !is_blocked {
                waiting.push_back(entry);
            }
        }
        let count = waiting.partition_point(|entry| position(&entry.log_id).1 <= committed);
        let ready = waiting.drain(..count).collect();
        // The next read is started first, and runs on another thread meanwhile.
        let (ahead, applied_all) = future::join(read(next), machine.replay(ready)).await;
        if !applied_all? {
            is_blocked = true;
            waiting.clear();
        }
        chunk = ahead?;
    }
    let applied = machine.applied().0.map_or((0, 0), |applied| position(&applied));
    // A log that ends before a position which was once applied has lost entries that may have been served.
    let lost = match known {
        Known::UpTo(saved) if is_home && saved.1 > end => saved,
        _ => (0, 0),
    };
    let unconfirmed = [last_visible, lost].into_iter().filter(|at| at.1 > applied.1).max_by_key(|at| at.1);
    Ok(Replayed { applied, unconfirmed, is_blocked })
}

/// Returns the raft index that the leader had applied when it proposed a batch, and whether the batch changes
/// state that a client can read from a single member. A batch that cannot be decoded counts as such a change.
fn inspect(body: &Bytes) -> (u64, bool) {
    let Ok(mut batch) = Decoder::new(body.clone()) else { return (0, true) };
    let leader_applied = batch.header().s0_seen;
    while batch.is_at_note() {
        let Ok(Some(Item::Note(bytes))) = batch.next_item(&mut Vec::new()) else { return (0, true) };
        let is_bookkeeping = match Note::decode(&bytes) {
            Ok(Note::ClusterVersion(_)) => true,
            Ok(Note::Fence | Note::Mark | Note::LogFloor(_) | Note::GroupLogFloor { .. }) => true,
            // Only a leader reports the time that a lease has left.
            Ok(Note::LeaseRenew { .. }) => true,
            Ok(Note::Cuts(cuts)) => cuts.iter().all(|cut| cut.revisions() == 0),
            _ => false,
        };
        if !is_bookkeeping {
            return (leader_applied, true);
        }
    }
    (leader_applied, batch.items_left() > 0)
}
