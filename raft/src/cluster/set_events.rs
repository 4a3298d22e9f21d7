//! Derives cluster events about replica sets and moves between them, by comparing the placement of keys at
//! consecutive ticks.

use bytes::Bytes;

use crate::state::Placement;
use crate::types::activity::{KEY_BYTES_MAX, printable};
use crate::types::sets::SetId;

/// Maximum number of moves listed individually per tick and step. More are summarized in one event, so that
/// they do not displace all other events.
const MOVES_MAX: usize = 5;

/// The kind and text of each replica set event between the placements `old` and `new`.
pub(super) fn changes(old: &Placement, new: &Placement) -> Vec<(&'static str, String)> {
    let sets = set_changes(old, new).into_iter().map(|text| ("set", text));
    sets.chain(move_changes(old, new).into_iter().map(|text| ("move", text))).collect()
}

fn set_changes(old: &Placement, new: &Placement) -> Vec<String> {
    let mut texts = Vec::new();
    for &set in new.sets.others.keys() {
        if !old.sets.others.contains_key(&set) {
            texts.push(format!("replica set {set} was added"));
        }
        match (old.sets.is_draining(set), new.sets.is_draining(set)) {
            (false, true) => texts.push(format!("replica set {set} is draining")),
            (true, false) => texts.push(format!("replica set {set} is no longer draining")),
            _ => {}
        }
    }
    let removed = old.sets.others.keys().filter(|set| !new.sets.others.contains_key(set));
    texts.extend(removed.map(|set| format!("replica set {set} was removed")));
    texts
}

fn move_changes(old: &Placement, new: &Placement) -> Vec<String> {
    // The first key and the target of each move.
    let [mut started, mut finished, mut cancelled]: [Vec<(Bytes, SetId)>; 3] = Default::default();
    for job in &new.sets.jobs {
        if !old.sets.jobs.iter().any(|other| other.to == job.to && other.keys == job.keys) {
            started.push((job.keys.start.clone(), new.sets.of_group(job.to)));
        }
    }
    for job in &old.sets.jobs {
        if !new.sets.jobs.iter().any(|other| other.to == job.to && other.keys == job.keys) {
            let to = old.sets.of_group(job.to);
            let has_arrived =
                new.ranges.parts(&job.rest).iter().all(|(_, group)| new.sets.of_group(*group) == to);
            let ended = if has_arrived { &mut finished } else { &mut cancelled };
            ended.push((job.keys.start.clone(), to));
        }
    }
    // A move that took less than a tick is in neither queue.
    if new.sets.epoch != old.sets.epoch {
        for (keys, group) in new.ranges.all() {
            let to = new.sets.of_group(group);
            if old.sets.of_group(old.ranges.owner(&keys.start)) != to
                && !old.sets.jobs.iter().chain(&new.sets.jobs).any(|job| job.keys.contains(&keys.start))
            {
                started.push((keys.start.clone(), to));
                finished.push((keys.start, to));
            }
        }
    }
    let mut texts = Vec::new();
    for (step, moves) in [("started", started), ("finished", finished), ("cancelled", cancelled)] {
        if moves.len() > MOVES_MAX {
            texts.push(format!("{} moves {step}", moves.len()));
            continue;
        }
        for (start, to) in moves {
            let start = printable(&start, KEY_BYTES_MAX);
            texts.push(format!("move of the range at \"{start}\" to replica set {to} {step}"));
        }
    }
    texts
}
