//! Publishes a member's view of the sets on the board. The home leader reports the progress of moves, and at
//! the end every member reports its index.

use std::time::Duration;

use raft::Store;
use raft::sets::{FIRST_SET, SetId, SetsStatus};

use super::ending::Index;
use super::{Owners, Sets, Stage};
use crate::world::network::Host;

const LOOK_EVERY: Duration = Duration::from_millis(20);
/// The polling interval at the end of a run. It is longer, because each poll reads the whole index.
const READ_EVERY: Duration = Duration::from_millis(200);

/// One sample of the home leader's state.
#[derive(Clone, Copy)]
struct Sight {
    revision: i64,
    compacted: i64,
    slices: u64,
    /// The revision of the last slice, if that is certain.
    moved_at: Option<i64>,
}

pub(super) async fn run(sets: Sets, store: Store, host: Host) {
    let mut last = None;
    loop {
        tokio::time::sleep(if sets.is_ending() { READ_EVERY } else { LOOK_EVERY }).await;
        if !leads(&store) {
            last = None;
            if !sets.is_ending() {
                continue;
            }
        }
        let status = store.sets_without_figures().answer;
        if leads(&store) {
            last = record_status(&sets, &store, &status, last);
        }
        if sets.is_ending()
            && let Some(index) =
                owners(&store, &status).and_then(|owners| Index::read(store.engine(), owners))
        {
            sets.board().indexes.insert(host, index);
        }
    }
}

pub(super) fn leads(store: &Store) -> bool {
    store.leader() == Some(store.member_id())
}

pub(super) fn set_of_group(status: &SetsStatus, group: u32) -> SetId {
    status.sets.iter().find(|set| set.groups.contains(&group)).map_or(FIRST_SET, |set| set.id)
}

/// The set that owns each key interval, according to `store`. Returns `None` if the disk fails.
fn owners(store: &Store, status: &SetsStatus) -> Option<Owners> {
    let ranges = store.ranges().ok()?.into_iter();
    let mut starts = Vec::from_iter(ranges.map(|range| (range.start, set_of_group(status, range.group))));
    starts.dedup_by_key(|(_, set)| *set);
    Some(Owners(starts))
}

fn record_status(sets: &Sets, store: &Store, status: &SetsStatus, last: Option<Sight>) -> Option<Sight> {
    let (revision, compacted, slices) = (store.revision(), store.engine().compacted(), status.slices_moved);
    let mut board = sets.board();
    if last.is_none_or(|last| last.slices != slices) {
        board.owners.push((revision, owners(store, status)?));
    }
    let job = status.moves.first().filter(|_| !status.pace.paused);
    board.moving = job.map(|job| (job.from_set, job.to_set)).filter(|(from, to)| from != to);
    board.has_finished_moves |= board.stage == Stage::Finishing && status.moves.is_empty();
    let mut now = Sight { revision, compacted, slices, moved_at: None };
    let Some(last) = last else { return Some(now) };
    now.moved_at = if slices == last.slices {
        last.moved_at
    } else {
        Some(revision).filter(|_| revision == last.revision)
    };
    if board.stage == Stage::Running {
        let (moved, is_moving) = (slices - last.slices, board.moving.is_some());
        board.coverage.count_many("slices_moved", moved);
        board
            .coverage
            .count_if("slices_at_an_unchanged_revision", moved > 0 && last.moved_at == Some(revision));
        board.coverage.count_if("compactions_in_a_move", is_moving && compacted > last.compacted);
    }
    Some(now)
}
