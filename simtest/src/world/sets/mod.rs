//! Worlds with several replica sets of three members. Hosts 1 to 3 are set 0, hosts 4 to 6 are set 1, and so
//! on.
//!
//! * `plan`: what such a world adds to a plan. `faults`: its faults, and the machines of sets that come and
//!   go.
//! * `administrator`: moves ranges between sets, and adds and removes sets. `observer`: reports the progress.
//!   Both run inside each member's process, and share a [`Board`] with the world.
//! * `ending`: the checks after the clients have ended. `crossings`: the coverage that the history shows.
//!
//! Some worlds grow from one set, and some drain and remove the last. Ranges move constantly, and moves are
//! paused, throttled and cancelled. Faults isolate a set, or crash the home leader, the source or the target
//! during a move. A request that fails with `replica set N is unavailable` must have no effect.

mod administrator;
mod crossings;
mod ending;
mod faults;
mod observer;
mod plan;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use raft::sets::SetId;
use raft::{Origin, Store};
use server_base::util::flag::Flag;

use super::coverage::Coverage;
use super::dice::Dice;
use super::network::Host;
use super::trace::Trace;
use crate::workload::Bursts;
pub(super) use faults::Schedule;

/// Number of members in each set.
pub(super) const SET_SIZE: usize = 3;

/// How long clients wait: long enough for a member to name a set that is unavailable.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);

pub(super) fn set_of(host: Host) -> SetId {
    SetId::try_from((host - 1) / SET_SIZE).expect("a few sets")
}

pub(super) fn hosts_of(set: SetId) -> std::ops::RangeInclusive<Host> {
    set as usize * SET_SIZE + 1..=(set as usize + 1) * SET_SIZE
}

/// A handle to the replica set state that the world, its clients and its members share.
#[derive(Clone)]
pub(super) struct Sets {
    board: Arc<Mutex<Board>>,
    bursts: Bursts,
    trace: Trace,
}

#[derive(Default)]
struct Board {
    stage: Stage,
    resize: Option<Resize>,
    /// Members of a new set, for the world to start.
    origins: Vec<(Host, Origin)>,
    /// The source and the target of the move in progress, as the home leader saw last.
    moving: Option<(SetId, SetId)>,
    /// Whether the home leader has seen no move queued since [`Stage::Finishing`] began.
    has_finished_moves: bool,
    /// The owners over time, each with the revision at which they were first seen.
    owners: Vec<(i64, Owners)>,
    /// The contents of each member's index, for the final check. Empty during [`Stage::Running`].
    indexes: BTreeMap<Host, ending::Index>,
    coverage: Coverage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Stage {
    #[default]
    Running,
    /// The clients have ended, and moves are paused where they are.
    Paused,
    /// The moves that are left run to their end.
    Finishing,
}

/// How far the addition or removal of a set is. The administrator acts on the first of each pair, and the
/// world on the second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Resize {
    Add(SetId),
    Added,
    Drain(SetId),
    Drained(SetId),
    Remove(SetId),
    Removed(SetId),
}

/// The first key of each interval, and the set that owns it. Neighbours differ.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Owners(Vec<(Bytes, SetId)>);

impl Owners {
    fn of(&self, key: &[u8]) -> SetId {
        self.0[self.0.partition_point(|(start, _)| start.as_ref() <= key) - 1].1
    }
}

impl Sets {
    pub(super) fn new(bursts: Bursts, trace: Trace) -> Sets {
        Sets { board: Arc::default(), bursts, trace }
    }

    /// Starts the tasks that run in a member's process until it stops.
    pub(super) fn spawn(&self, store: &Store, host: Host, dice: Dice, mut stop: Flag) {
        let (administering, observing) = (
            administrator::run(self.clone(), store.clone(), dice),
            observer::run(self.clone(), store.clone(), host),
        );
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = stop.raised() => {}
                () = observing => {}
                () = administering => {}
            }
        });
    }

    /// Whether the clients have ended, so that nobody is to change ranges any more.
    pub(super) fn is_ending(&self) -> bool {
        self.board().stage != Stage::Running
    }

    fn board(&self) -> MutexGuard<'_, Board> {
        self.board.lock()
    }
}
