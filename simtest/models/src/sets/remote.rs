//! Requests for rows, and how a holder serves them.
//!
//! A holder reads and checks in one step here. In the server time passes between them, so it must check for a
//! compaction after reading too: one may have dropped the move that the read saw.
//!
//! PROMISES: unless the revision is compacted, a holder lists every move after the request's epoch.

use super::cluster::Cluster;
use super::entry::{REPLICAS, Rows};
use super::index::Position;
use super::{Bug, Event};
use crate::entry::{Index, MemberId, Revision};
use crate::set::Set;

#[derive(Clone, Copy, Debug)]
pub(super) enum At {
    /// The newest rows, once the holder has applied the batch with this index. The keys must be locked.
    Newest(Index),
    /// The rows at `revision`. `epoch` is the number of moves that the gateway has applied.
    Revision { revision: Revision, epoch: u32 },
}

/// One request to several sets. Each returns what it has of `keys`.
#[derive(Clone, Debug)]
pub(super) struct Fetch {
    pub(super) at: At,
    pub(super) keys: Set,
    /// The sets that have not responded yet.
    pub(super) sets: Set,
    pub(super) rows: Rows,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Rejection {
    /// The gateway must catch up and retry.
    Stale,
    Compacted,
}

impl Fetch {
    pub(super) fn new(at: At, keys: Set, sets: Set) -> Fetch {
        Fetch { at, keys, sets, rows: Vec::new() }
    }

    /// Tries one member of one of the sets that have not responded.
    pub(super) fn step(&mut self, cluster: &mut Cluster) -> Result<(), Rejection> {
        let Some(set) = cluster.probe.pick(self.sets) else { return Ok(()) };
        if !cluster.checker.state.sets.has(set) {
            return Err(Rejection::Stale);
        }
        let Some(id) = cluster.any_of(set) else { return Ok(()) };
        if let Some(position) = self.position(cluster, id)? {
            self.rows.extend(cluster.members[id].store.versions.rows(self.keys, position));
            self.sets = self.sets - Set::of(set);
        }
        Ok(())
    }

    /// The position at which member `id` serves this fetch, or `None` while it must wait.
    fn position(&self, cluster: &mut Cluster, id: MemberId) -> Result<Option<Position>, Rejection> {
        let (member, probe, set) = (&cluster.members[id], &mut cluster.probe, id / REPLICAS);
        let state = &member.store.state;
        let (revision, epoch) = match self.at {
            At::Newest(index) if state.index < index && !probe.has(Bug::FetchedFromLagging) => {
                return Ok(None);
            }
            At::Newest(_) => return Ok(Some(Position::NEWEST)),
            At::Revision { revision, epoch } => (revision, epoch),
        };
        let indexed = if probe.has(Bug::EpochPublishedEarly) { member.announced() } else { state }.epoch;
        if state.revision < revision && !probe.has(Bug::RevisionNotAwaited)
            || indexed < epoch && !probe.has(Bug::EpochNotAwaited)
        {
            return Ok(None);
        }
        let announced = if probe.has(Bug::MovePublishedLate) { state } else { member.announced() };
        if revision < announced.compacted && !probe.has(Bug::HolderIgnoresCompaction) {
            return Err(Rejection::Compacted);
        }
        let is_listed = epoch as usize + announced.moves.len() >= announced.epoch as usize;
        probe.require(is_listed || probe.bug.is_some(), format_args!("reads: epoch {epoch} is not listed"));
        let mut later =
            announced.moves.iter().filter(|moved| moved.number >= epoch && moved.revision <= revision);
        if later.any(|moved| moved.from == set || moved.to == set) && !probe.has(Bug::LaterMovesIgnored) {
            probe.count(Event::StaleEpoch);
            return Err(Rejection::Stale);
        }
        Ok(Some(Position::after_transfers(revision)))
    }
}
