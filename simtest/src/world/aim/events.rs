//! Finds the beginning of protocol events by polling a member's state in memory. The member has no hook for
//! this, and polling reads no file.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::batch::{Decoder, Item};
use engine::log::{Bounds, Entry, GroupId, Log};
use raft::Store;
use raft::{EntryKind, Note};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A protocol event in any raft group. Each variant says when it begins. An event that is a log entry begins
/// when the leader appends that entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::world) enum Event {
    /// A member decides to vote for another.
    Vote,
    /// A member becomes a candidate.
    Election,
    /// The first entry of a leader's term.
    FirstCommit,
    /// A leader stops accepting proposals, in order to hand over.
    Transfer,
    /// An entry with a new configuration.
    Membership,
    /// An entry that gives revisions to the commits of other groups.
    Cut,
    /// An entry that locks keys for a cross-group transaction.
    Lock,
    /// A flush of the memtable becomes due.
    Flush,
    /// A member moves its purge mark, and has not released the segments yet.
    Purge,
    /// An entry that compacts the history.
    Compaction,
    /// An entry that raises the cluster version.
    VersionRise,
}

impl Event {
    /// The coverage counter of the faults that were aimed at this event.
    pub(super) fn counter(self) -> &'static str {
        match self {
            Event::Vote => "aimed_at_a_vote",
            Event::Election => "aimed_at_an_election",
            Event::FirstCommit => "aimed_at_a_first_commit",
            Event::Transfer => "aimed_at_a_transfer",
            Event::Membership => "aimed_at_a_membership_change",
            Event::Cut => "aimed_at_a_cut",
            Event::Lock => "aimed_at_a_lock",
            Event::Flush => "aimed_at_a_flush",
            Event::Purge => "aimed_at_a_purge",
            Event::Compaction => "aimed_at_a_compaction",
            Event::VersionRise => "aimed_at_a_version_rise",
        }
    }
}

/// A member's state at the previous poll.
#[derive(Default)]
pub(super) struct Observer {
    groups: BTreeMap<GroupId, GroupState>,
    is_flushing: Option<bool>,
    transferring: Option<Vec<GroupId>>,
}

struct GroupState {
    bounds: Bounds,
    vote: Option<Bytes>,
    /// The term of `vote`, if the member has voted for itself.
    own_term: Option<u64>,
}

impl Observer {
    /// Reports the events that have begun since the previous poll. Events that are not `awaited` may be left
    /// out. `store` is `None` while the member is down.
    pub(super) fn poll(&mut self, store: Option<&Store>, awaited: &[Event], mut report: impl FnMut(Event)) {
        let Some(store) = store else { return *self = Observer::default() };
        let is_flushing = store.engine().is_flush_pending();
        if self.is_flushing.replace(is_flushing) == Some(false) && is_flushing {
            report(Event::Flush);
        }
        let transferring = awaited.contains(&Event::Transfer).then(|| store.transferring_groups());
        if let Some((before, now)) = self.transferring.as_ref().zip(transferring.as_ref())
            && now.iter().any(|group| !before.contains(group))
        {
            report(Event::Transfer);
        }
        self.transferring = transferring;
        let log = store.engine().log();
        for group in log.groups() {
            let (bounds, vote) = (log.bounds(group).unwrap_or_default(), log.vote(group));
            let is_new = !self.groups.contains_key(&group);
            let known = self.groups.entry(group).or_insert(GroupState { bounds, vote: None, own_term: None });
            if let Some(body) = vote.as_ref().filter(|_| vote != known.vote) {
                let parsed: Value = serde_json::from_slice(body).expect("a vote is JSON");
                let is_own = parsed["leader_id"]["voted_for"] == store.member_id();
                known.own_term = parsed["leader_id"]["term"].as_u64().filter(|_| is_own);
                if parsed["committed"] == false && !is_new {
                    report(if is_own { Event::Election } else { Event::Vote });
                }
                known.vote = vote;
            }
            if bounds.purged > known.bounds.purged {
                report(Event::Purge);
            }
            if known.own_term == Some(bounds.last.0) {
                (known.bounds.last.1 + 1..=bounds.last.1)
                    .filter_map(|index| recent_entry(log, group, index))
                    .filter(|entry| entry.term == bounds.last.0)
                    .flat_map(events_of)
                    .for_each(&mut report);
            }
            known.bounds = bounds;
        }
    }
}

/// An entry that is still in memory.
fn recent_entry(log: &Log, group: GroupId, index: u64) -> Option<Entry> {
    log.recent_entries(group, index, index + 1, usize::MAX)?.pop()
}

fn events_of(entry: Entry) -> Vec<Event> {
    match EntryKind::of((entry.term, entry.index), &entry.body) {
        Some(EntryKind::Blank) => vec![Event::FirstCommit],
        Some(EntryKind::Membership(_)) => vec![Event::Membership],
        Some(EntryKind::Batch) => {
            let (mut batch, mut ops) = (Decoder::new(entry.body).expect("a batch"), Vec::new());
            let items = std::iter::from_fn(|| batch.next_stored(&mut ops).expect("a leader's own batch"));
            let event = |item| match item {
                Item::Txn => None,
                Item::Note(note) => match Note::decode(&note).expect("a leader's own note") {
                    Note::Cuts(_) => Some(Event::Cut),
                    Note::Lock(_) => Some(Event::Lock),
                    Note::Compact(_) => Some(Event::Compaction),
                    Note::ClusterVersion(_) => Some(Event::VersionRise),
                    _ => None,
                },
            };
            items.filter_map(event).collect()
        }
        None => Vec::new(),
    }
}
