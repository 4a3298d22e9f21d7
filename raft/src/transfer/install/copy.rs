//! Copies a raft snapshot (image) into the new store. One member, the BASE, supplies the replicated state.
//! Any member may supply the keys and log entries.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use engine::Options;
use engine::disk::Disk;

use super::io::Io;
use super::keys::Holders;
use super::plan::{Reach, has_reached};
use super::progress::logging;
use super::replay::Replay;
use super::requests::Requests;
use super::sources::Sources;
use super::target::Target;
use super::{Attempt, Failure, Piece, Want, ends, malformed};
use crate::consensus::StoredState;
use crate::local::identity::Identity;
use crate::replica::Indexes;
use crate::types::sets::FIRST_SET;
use crate::types::{Error, FormatVersion};

/// A member's replicated state, on which the new store's raft snapshot is based.
pub(super) struct Base {
    pub(super) member: u64,
    pub(super) stored: StoredState,
    dictionaries: Vec<Bytes>,
    /// Whether this member's set has no group, and so no keys.
    is_state_alone: bool,
}

/// The replicated states that the source members offer as the base of a new store, best first. A
/// follower that keeps up comes before the leader.
pub(super) struct Bases<'a> {
    sources: &'a Sources<'a>,
    identity: &'a Identity,
    /// Members that were already queried, or that a state has shown to be in another set.
    skipped: BTreeSet<u64>,
    /// The members in the order in which they are tried; empty before the first.
    order: Vec<u64>,
}

impl<'a> Bases<'a> {
    pub(super) fn new(sources: &'a Sources<'a>, identity: &'a Identity) -> Self {
        let stateless = sources.inventories.iter().filter(|(_, it)| it.applied.is_none());
        Bases {
            sources,
            identity,
            skipped: stateless.map(|(member, _)| *member).collect(),
            order: Vec::new(),
        }
    }

    /// Fetches the replicated state of the next source member; `None` once all were tried, or the writes have
    /// outrun a copy.
    pub(super) async fn next(&mut self) -> Option<Attempt<Base>> {
        if self.sources.is_hold_revoked() {
            return None;
        }
        if self.order.is_empty() {
            self.order.extend(self.sources.follower().await.iter().chain(&self.sources.members));
        }
        let member = *self.order.iter().find(|member| self.skipped.insert(**member))?;
        // Hold the logs first, so that they continue from that state.
        self.sources.hold(&Indexes::new()).await;
        let (state, dictionaries) = match self.sources.ask(member, Want::State).await {
            Ok(Piece::State(state)) => (state, Vec::new()),
            Ok(Piece::StateWithDictionaries(state, dictionaries)) => (state, dictionaries),
            Ok(_) => return Some(Err(malformed("response has no state"))),
            Err(error) => return Some(Err(Failure::There(error))),
        };
        Some(StoredState::open(Some(&state)).map_err(Failure::There).map(|mut stored| {
            let set = stored.home.sets.of_member(self.identity.origin.member_id);
            stored.home.own_set = set;
            let is_state_alone = set != FIRST_SET && !stored.home.sets_with_groups().contains(&set);
            if is_state_alone {
                stored.home.start_empty();
                stored.others.clear();
            }
            Base { member, stored, dictionaries, is_state_alone }
        }))
    }

    /// Checks that `base` comes from a member that holds the keys of this member's replica set, if the set
    /// has any, and has applied the logs up to `floor`.
    pub(super) fn check(&mut self, base: &Base, floor: &Reach) -> Attempt<()> {
        let (home, origin) = (&base.stored.home, &self.identity.origin);
        // The log is kept for a member from its addition on.
        let founds_one_set = origin.founds && self.identity.replication_factor().is_none();
        let knows_us = founds_one_set || home.members.contains_key(&origin.member_id);
        if !knows_us || !has_reached(home, floor) {
            return Err(Failure::There(Error::NoLeader));
        }
        let is_foreign = |member: &u64| home.sets.of_member(*member) != home.own_set;
        if !base.is_state_alone && is_foreign(&base.member) {
            self.skipped.extend(home.members.keys().copied().filter(is_foreign));
            return Err(Failure::There(Error::NoLeader));
        }
        Ok(())
    }
}

impl Base {
    /// Builds and flushes the raft snapshot, beside the store in `disk`. It continues with the keys of an
    /// interrupted copy if it can.
    pub(super) async fn copy(
        self,
        sources: &Sources<'_>,
        disk: &Arc<dyn Disk>,
        options: &Options,
        io: Io,
    ) -> Attempt<()> {
        let (home, requests) = (&self.stored.home, Requests::new(sources));
        let (compacted, ends) = (home.compacted.max(0), ends(home));
        let total_bytes = sources.status_of(self.member).await.map(|(_, bytes)| bytes);
        tracing::info!(source = %format_args!("{:x}", self.member), total_bytes, "starting to copy the store");
        let resumed_bytes = AtomicU64::new(0);
        let copying = async {
            let mut may_resume = self.has_locations() && self.has_keys();
            let mut target = loop {
                let mut target =
                    Target::open(disk, options, io.clone(), (compacted, &self.dictionaries), may_resume)
                        .await?;
                resumed_bytes.store(target.resumed_bytes(), Ordering::Relaxed);
                if self.copy_keys(&requests, &mut target).await? {
                    break target;
                }
                tracing::warn!("the keys of an earlier copy differ from the source's; starting over");
                may_resume = false;
            };
            if compacted > 0 {
                target.end_keys().await?;
            }
            if let Some(first) = home.history.front() {
                Replay::new((&requests, self.member), &mut target, &first.point, home).run().await?;
            }
            target.finish(&self.stored).await
        };
        let left_bytes = || Some(total_bytes?.saturating_sub(resumed_bytes.load(Ordering::Relaxed)));
        // Its future is too large for a task's stack.
        let copying = Box::pin(logging("copying the store", &sources.received_bytes, left_bytes, copying));
        if self.has_locations() {
            sources.holding_copy(&ends, copying).await
        } else {
            sources.holding(&ends, copying).await
        }
    }

    /// Whether the values and log entries of the raft snapshot take at most `room_bytes`. Fetches them or
    /// their lengths up to that size, and stores nothing.
    pub(super) async fn fits_in(&self, room_bytes: u64, sources: &Sources<'_>) -> Attempt<bool> {
        let (home, ends) = (&self.stored.home, ends(&self.stored.home));
        let measuring = async {
            let requests = Requests::new(sources);
            let holders =
                Holders { requests: &requests, members: vec![self.member], revision: home.compacted };
            let mut bytes =
                if self.has_keys() { holders.measure(room_bytes, self.has_locations()).await? } else { 0 };
            for (&group, &last) in ends.iter().filter(|(_, last)| **last != u64::MAX) {
                let mut from = home.history_floors().find(|it| it.0 == group).map_or(1, |it| it.1.max(1));
                while from <= last && bytes <= room_bytes {
                    let response =
                        sources.ask(self.member, Want::Entries { group, from, to: last + 1 }).await;
                    let entries = match response.map_err(Failure::There)? {
                        Piece::Entries(entries) if !entries.is_empty() => entries,
                        _ => return Err(malformed("response has no log entries")),
                    };
                    bytes += entries.iter().map(|(_, body)| body.len() as u64).sum::<u64>();
                    from += entries.len() as u64;
                }
            }
            Ok(bytes <= room_bytes)
        };
        sources.holding(&ends, measuring).await
    }

    /// Whether the snapshot has keys besides those of its log.
    fn has_keys(&self) -> bool {
        self.stored.home.compacted > 0 && !self.is_state_alone
    }

    /// Whether members list the locations of their values.
    fn has_locations(&self) -> bool {
        self.stored.home.cluster_version >= FormatVersion::V9
    }

    /// Copies the keys as of the compaction revision. Returns `false` if `target` has other keys.
    async fn copy_keys(&self, requests: &Requests<'_>, target: &mut Target) -> Attempt<bool> {
        let (home, sources) = (&self.stored.home, requests.sources);
        // A member that has diverged may have other keys at the same revision.
        let others = sources.inventories.iter().filter(|(id, it)| {
            **id != self.member
                && it.set == home.own_set
                && !it.applied.is_some_and(|at| home.has_dropped(at))
        });
        let members = std::iter::once(self.member).chain(others.map(|(id, _)| *id)).collect();
        let holders = Holders { requests, members, revision: home.compacted };
        if !self.has_keys() {
            Ok(true)
        } else if self.has_locations() {
            let copied = holders.copy(target).await;
            if matches!(copied, Err(Failure::Interrupted)) {
                target.save().await?;
            }
            copied
        } else if sources.inventories.contains_key(&self.member) {
            holders.copy_in_key_order(target).await.map(|()| true)
        } else {
            self.copy_intact_keys(requests, target).await.map(|()| true)
        }
    }

    /// Copies the keys from a source member that predates format version 6. That member must have every key
    /// intact.
    async fn copy_intact_keys(&self, requests: &Requests<'_>, target: &mut Target) -> Attempt<()> {
        for deleted in [false, true] {
            let mut after = None;
            loop {
                let want = Want::Keys { revision: self.stored.home.compacted, after, deleted };
                let rows = match requests
                    .receive(requests.send(self.member, want))
                    .await?
                    .map_err(Failure::There)?
                {
                    Piece::Keys(rows) => rows.into_iter().map(|row| (row, None)).collect(),
                    Piece::CompressedKeys(rows) => rows,
                    _ => return Err(malformed("response has no keys")),
                };
                let Some((last, _)) = rows.last() else { break };
                after = Some(last.key.clone());
                for (row, compression) in rows {
                    target.add(row, compression).await?;
                }
            }
        }
        Ok(())
    }
}
