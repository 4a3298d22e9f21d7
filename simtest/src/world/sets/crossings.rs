//! Counts the requests and watches of a history that concerned several sets. The owners are sampled, so the
//! counts are estimates.

use std::collections::{BTreeMap, BTreeSet};

use raft::sets::SetId;

use super::{Owners, Sets};
use crate::checkers::written;
use crate::history::{History, Outcome, Stream};
use crate::op::{Answer, Event};
use crate::world::PART_KEYS;
use crate::world::coverage::Coverage;

impl Sets {
    /// The coverage counters of the replica sets, including those derived from `history`.
    pub(in crate::world) fn coverage(&self, history: &History) -> Coverage {
        let mut board = self.board();
        let mut coverage = std::mem::take(&mut board.coverage);
        let set = |event: &Event| holder(&board.owners, event);
        let mut revisions = BTreeMap::<i64, (usize, BTreeSet<Option<SetId>>)>::new();
        let mut leased = BTreeMap::new();
        for event in history.witness.iter().flat_map(events) {
            let (keys, sets) = revisions.entry(event.kv.mod_revision).or_default();
            *keys += 1;
            sets.insert(set(event));
            coverage.count_if(
                "leased_keys_moved",
                leased.remove(&event.kv.key).is_some_and(|before| before != set(event)),
            );
            if event.kv.lease != 0 {
                leased.insert(&event.kv.key, set(event));
            }
        }
        for operation in &history.operations {
            let answer = match &operation.outcome {
                Outcome::Answered(answer) => answer,
                Outcome::Unknown(refusal) | Outcome::Refused(refusal) => {
                    coverage.count_if("rejected_for_an_unavailable_set", refusal.names_unavailable_set());
                    continue;
                }
            };
            let Some((keys, _)) = revisions.get(&answer.revision()).filter(|(_, sets)| sets.len() > 1) else {
                continue;
            };
            match answer {
                Answer::Txn(_) => coverage.count_if("transactions_over_sets", written(answer).is_some()),
                Answer::Revoke { .. } => coverage.count("revocations_over_sets"),
                Answer::Delete(_) => coverage
                    .count_if("large_deletions_over_sets", written(answer).is_some() && *keys > PART_KEYS),
                _ => {}
            }
        }
        for stream in &history.streams {
            let mut last = BTreeMap::new();
            let crosses = |event: &Event| {
                last.insert(event.kv.key.clone(), set(event)).is_some_and(|before| before != set(event))
            };
            coverage.count_if("watch_streams_across_a_move", events(stream).any(crosses));
        }
        coverage
    }
}

fn events(stream: &Stream) -> impl Iterator<Item = &Event> {
    stream.messages.iter().flat_map(|(_, message)| &message.events)
}

/// The set that owned the event's key at its revision; `None` before the first sample.
fn holder(owners: &[(i64, Owners)], event: &Event) -> Option<SetId> {
    let earlier = owners.partition_point(|(revision, _)| *revision < event.kv.mod_revision);
    owners[..earlier].last().map(|(_, owners)| owners.of(&event.kv.key))
}
