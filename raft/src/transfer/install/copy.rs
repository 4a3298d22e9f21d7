//! Copies a raft snapshot (image) into the new store. One member, the BASE, supplies the replicated state.
//! The keys and log entries come from the SOURCE, which is the base or another member that holds them.
//!
//! A candidate for the source that lacks a part of the image is dropped. If the last candidate stays silent
//! while another member of the set responds, the copy continues with that one as its base.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use engine::Options;
use engine::disk::Disk;
use sorted::DynSort as _;

use super::inventory::Inventory;
use super::io::Io;
use super::keys::Holders;
use super::plan::{Reach, has_reached};
use super::progress::logging;
use super::replay::replay;
use super::requests::Requests;
use super::sources::Sources;
use super::target::Target;
use super::{Attempt, Failure, Piece, Want, ends, malformed};
use crate::consensus::StoredState;
use crate::local::identity::Identity;
use crate::replica::Indexes;
use crate::types::Error;
use crate::types::sets::FIRST_SET;

/// A member's replicated state, on which the new store's raft snapshot is based.
pub(super) struct Base {
    pub(super) member: u64,
    /// The members that may become the source, the base first.
    candidates: Vec<u64>,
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
        let stateless = sources.inventories.iter().filter(|(_, it)| it.applied.is_none()).map(|it| *it.0);
        Bases { sources, identity, skipped: stateless.collect(), order: Vec::new() }
    }

    /// Fetches the replicated state of the next source member; `None` once all were tried, or the writes have
    /// outrun a copy.
    pub(super) async fn next(&mut self) -> Option<Attempt<Base>> {
        if self.sources.faults.lock().is_hold_revoked {
            return None;
        }
        if self.order.is_empty() {
            self.order = self.sources.by_preference().await;
        }
        let member = *self.order.iter().find(|member| self.skipped.insert(**member))?;
        // Hold the logs first, so that they continue from that state.
        self.sources.remind(&Want::Hold { behind: Indexes::new() }).await;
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
            let sources = self.sources;
            let mut base = Base { member, candidates: vec![member], stored, dictionaries, is_state_alone };
            if member != sources.me() {
                let others =
                    self.order.iter().filter(|id| **id != sources.me() && base.is_holder(sources, **id));
                base.candidates
                    .extend(Vec::from_iter(others.filter(|id| sources.inventories[*id].is_running)));
            }
            base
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
        &self,
        sources: &Sources<'_>,
        disk: &Arc<dyn Disk>,
        options: &Options,
        io: Io,
    ) -> Attempt<()> {
        let (home, requests) = (&self.stored.home, Requests::new(sources, &self.candidates));
        let compacted = home.compacted.max(0);
        let total_bytes = sources.status_of(self.member).await.map(|(_, bytes)| bytes);
        tracing::info!(source = %format_args!("{:x}", self.member), total_bytes, "starting to copy the store");
        let open =
            |resumes| Target::open(disk, options, io.clone(), (compacted, &self.dictionaries), resumes);
        let fill = |mut target: Target| async {
            loop {
                let resumes = match self.copy_keys(&requests, &mut target).await {
                    Ok(true) => break,
                    Ok(false) => {
                        tracing::warn!("the keys of an earlier copy differ from the source's; starting over");
                        false
                    }
                    Err(Failure::Moved) => target.has_keys(),
                    Err(failure) => return Err(failure),
                };
                drop(target);
                target = open(resumes).await?;
            }
            if compacted > 0 {
                target.end_keys().await?;
            }
            let mut stored = self.stored.clone();
            if let Some(start) = stored.home.history.front_mut() {
                replay((&requests, self.member), &mut target, start, home).await?;
            }
            target.finish(&stored).await
        };
        let copying = async {
            let target = open(self.has_keys()).await?;
            let left_bytes = total_bytes.map(|total| total.saturating_sub(target.resumed_bytes()));
            // Its future is too large for a task's stack.
            Box::pin(logging("copying the store", &sources.received_bytes, left_bytes, fill(target))).await
        };
        sources.holding(self.hold(), copying).await
    }

    /// Whether the values and log entries of the raft snapshot take at most `room_bytes`. Fetches them or
    /// their lengths up to that size, and stores nothing.
    pub(super) async fn fits_in(&self, room_bytes: u64, sources: &Sources<'_>) -> Attempt<bool> {
        let (home, ends) = (&self.stored.home, ends(&self.stored.home));
        let measuring = async {
            let (requests, mut bytes) = (Requests::new(sources, &[self.member]), 0);
            if self.has_keys() {
                bytes += self.holders(&requests).measure(room_bytes).await?;
            }
            for (&group, &last) in ends.iter().filter(|(_, last)| **last != u64::MAX) {
                let mut from = home.history_floors().find(|it| it.0 == group).map_or(1, |it| it.1.max(1));
                while from <= last && bytes <= room_bytes {
                    let want = Want::Entries { group, from, to: last + 1 };
                    let entries = match sources.ask(self.member, want).await.map_err(Failure::There)? {
                        Piece::Entries(entries) if !entries.is_empty() => entries,
                        _ => return Err(malformed("response has no log entries")),
                    };
                    bytes += entries.iter().map(|(_, body)| body.len() as u64).sum::<u64>();
                    from += entries.len() as u64;
                }
            }
            Ok(bytes <= room_bytes)
        };
        sources.holding(self.hold(), measuring).await
    }

    /// The request that retains the snapshot, and the log that follows it.
    fn hold(&self) -> Want {
        Want::HoldCopy { behind: ends(&self.stored.home) }
    }

    /// Whether `member` is not the base, and has the same keys. A member that has diverged may have others.
    fn is_holder(&self, sources: &Sources<'_>, member: u64) -> bool {
        let home = &self.stored.home;
        let agrees =
            |it: &Inventory| it.set == home.own_set && !it.applied.is_some_and(|at| home.has_dropped(at));
        member != self.member && sources.inventories.get(&member).is_some_and(agrees)
    }

    /// Whether the snapshot has keys besides those of its log.
    fn has_keys(&self) -> bool {
        self.stored.home.compacted > 0 && !self.is_state_alone
    }

    fn holders<'a>(&self, requests: &'a Requests<'a>) -> Holders<'a> {
        let sources = requests.sources;
        let others = sources.inventories.keys().copied().filter(|id| self.is_holder(sources, *id));
        let mut members: Vec<u64> = std::iter::once(self.member).chain(others).collect();
        members.dyn_sort_by_key(|member| *member != requests.source());
        Holders { requests, members, revision: self.stored.home.compacted }
    }

    /// Copies the keys as of the compaction revision. Returns `false` if `target` has other keys.
    async fn copy_keys(&self, requests: &Requests<'_>, target: &mut Target) -> Attempt<bool> {
        if !self.has_keys() {
            return Ok(true);
        }
        let copied = self.holders(requests).copy(target).await;
        if matches!(copied, Err(Failure::Interrupted | Failure::Moved)) {
            target.save().await?;
        }
        copied
    }
}
