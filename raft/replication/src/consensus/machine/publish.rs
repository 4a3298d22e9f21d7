//! Makes the results of applied entries visible to readers, watchers and waiting clients.
//!
//! The results are published in this ORDER: permissions, the engine's index, dictionaries, ranges, the
//! applied index, the progress of the other groups, watches, responses. Other threads see each step as it
//! happens. So no key is shown under outdated permissions, a group owns a range only once all earlier writes
//! to it are visible, and a response is never seen before its write. `leader::group::visible` relies on this
//! order.

use std::sync::Arc;

use engine::log::GroupId;
use engine::{Engine, Space};
use sorted::VecMap;

use super::other_log::OtherLog;
use crate::replica::{Availability, LoadSampler, Shards, StateWriter, Tail, Usage, ValueCompression};
use crate::state::{Effects, LargeChange, PartsEffect, Place};
use crate::types::{Counters, Reply, Settled};

/// The effects and responses of entries that are applied to the home state, but not yet published to readers.
#[derive(Default)]
pub(super) struct Gathered {
    pub(super) want_events: bool,
    pub(super) effects: Effects,
    pub(super) replies: Vec<(Reply, Settled)>,
    pub(super) entries: u64,
    /// Total bytes of the gathered batches.
    pub(super) bytes: usize,
    /// The end of each group's last cut.
    pub(super) numbered: VecMap<GroupId, Place>,
}

/// Makes the results of applied entries visible.
pub struct Publisher {
    pub engine: Arc<Engine>,
    pub tail: Arc<Tail>,
    pub usage: Arc<Usage>,
    pub load: Arc<LoadSampler>,
    pub compression: Arc<ValueCompression>,
    pub shards: Arc<Shards>,
    pub availability: Arc<Availability>,
    pub counters: Arc<Counters>,
}

impl Publisher {
    pub(super) fn start_gathering(&self, state: &StateWriter) -> Gathered {
        // A watcher on another set may request events from this member at any time.
        Gathered { want_events: self.tail.is_wanted() || state.reader().is_divided(), ..Gathered::default() }
    }

    pub(super) fn publish(
        &self,
        gathered: Gathered,
        state: &StateWriter,
        others: &VecMap<GroupId, OtherLog>,
    ) {
        let Gathered { want_events, mut effects, replies, entries, bytes: _, numbered } = gathered;
        let (revision, (term, applied), log_floor, group_floors) = {
            let state = state.lock();
            for (group, floor) in state.history_floors() {
                self.engine.set_history_floor(group, floor);
            }
            let floors: Vec<(GroupId, u64)> =
                state.groups.iter().map(|(group, state)| (*group, state.log_floor)).collect();
            (state.revision, (state.term, state.index), state.log_floor, floors)
        };
        if effects.auth {
            state.publish_auth();
        }
        if effects.policy {
            self.usage.set_quotas(&state.publish_policy().quotas, &state.reader().placement());
        }
        if !others.is_empty() {
            self.load.add_writes(&effects.writes);
        }
        effects.add_dictionaries_to(&self.engine);
        // If a dictionary is missing, the engine reports it, and watches get the error when they read the
        // log.
        let events = want_events.then(|| effects.take_events(&self.engine).ok()).flatten();
        let (before_large, large) = self.write_to_engine(&mut effects, revision);
        if effects.dictionaries {
            let dictionaries = state.lock().dictionaries.clone();
            self.compression.set_dictionaries(&dictionaries, &self.engine).expect("they were added");
        }
        if effects.ranges || effects.members {
            state.publish_ranges();
            self.usage.set_placement(&state.reader().placement());
        }
        if effects.members {
            state.publish_members();
            self.availability.note_version(state.reader().cluster_version());
        }
        self.count(entries, &effects);
        if effects.compacted.is_some() {
            self.availability.note_compacted();
        }
        self.availability.note_applied((term, applied));
        state.publish_index(applied, log_floor);
        for (group, floor) in group_floors {
            if let Some(log) = others.get(&group) {
                log.progress.log_floor.send_if_modified(|known| std::mem::replace(known, floor) != floor);
            }
        }
        let concerns_all = effects.ranges || effects.frees;
        for (group, log) in others {
            let place = numbered.get(group);
            if place.is_some() || concerns_all {
                log.progress.numbered.send_modify(|(numbered, times)| {
                    *numbered = place.copied().unwrap_or(*numbered);
                    *times += 1;
                });
            }
        }
        let mut has_changes = self.tail.push(before_large, events);
        has_changes |= large.is_some_and(|change| self.tail.push_large(change));
        self.shards.deliver(replies, has_changes);
    }

    /// Updates the metrics of entries, leases and compactions. As in etcd, every member counts them.
    fn count(&self, entries: u64, effects: &Effects) {
        let counters = &self.counters;
        Counters::add(&counters.proposals_applied, entries);
        Counters::add(&counters.leases_granted, effects.granted_ttls.len() as u64);
        Counters::add(&counters.leases_revoked, effects.revoked_leases);
        let Some(monitor) = counters.monitor.get() else { return };
        effects.granted_ttls.iter().for_each(|ttl_seconds| monitor.lease_granted(*ttl_seconds));
        if effects.compacted.is_some() {
            monitor.compacted(effects.compacted_at_ms);
        }
    }

    /// Writes `effects` to the engine, up to `revision`. If a large deletion ends there, returns the previous
    /// revision and that deletion; otherwise `revision` and `None`.
    fn write_to_engine(&self, effects: &mut Effects, revision: i64) -> (i64, Option<LargeChange>) {
        let (engine, counters) = (&self.engine, &self.counters);
        let (mut puts, mut updates, mut deletes) = (0, 0, 0);
        for write in effects.writes.iter().filter(|write| write.space == Space::Kv) {
            *if write.value.is_some() { &mut puts } else { &mut deletes } += 1;
            updates += u64::from(write.value.is_some() && write.version > 1);
        }
        let parts = effects.parts.take();
        let before_large = revision - i64::from(matches!(parts, Some(PartsEffect::End { .. })));
        self.usage.add_writes(engine, &effects.writes, before_large);
        engine.apply(&effects.writes, before_large);
        let mut large = None;
        match parts {
            None => {}
            Some(PartsEffect::Part(writes)) => engine.stage(&writes),
            Some(PartsEffect::End { ops, change }) => {
                engine.join(revision);
                self.usage.recount(&change.keys.0, &change.keys.1);
                deletes += u64::from(ops);
                large = Some(change);
            }
            Some(PartsEffect::Void) => engine.unstage(),
        }
        if let Some(transfer) = &effects.transfer {
            self.usage.add_writes(engine, &transfer.writes, revision);
            transfer.apply(engine);
        }
        Counters::add(&counters.puts, puts);
        Counters::add(&counters.deletes, deletes);
        if updates + deletes > 0 {
            // A deletion supersedes a version, and its own tombstone.
            counters.superseded.lock().add(revision, updates + 2 * deletes);
        }
        if let Some(compacted) = effects.compacted {
            counters.superseded.lock().compact(compacted);
            engine.compact(compacted);
        }
        (before_large, large)
    }
}
