//! What the tasks of a member share about another group than home.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::Place;
use crate::eval::{Reply, WriteAnswer};
use crate::group::StoredMembership;
use crate::state::Order;

/// A batch that was proposed here and has no revisions yet.
pub(crate) struct Unnumbered {
    /// Its place in the order of its group.
    pub(crate) order: Order,
    /// Who waits, with the answer as it was evaluated, and which transaction of the batch it is.
    pub(crate) replies: Vec<(Reply, WriteAnswer, u32)>,
}

/// See the module's text.
pub(crate) struct Other {
    /// What is committed, as far as this member knows.
    pub(crate) committed: watch::Sender<Place>,
    /// The group's log has changed here. Whoever applies the home log waits for it.
    pub(crate) appended: Notify,
    /// Up to where its entries have revisions, and how often keys came free or changed hands: what its evaluator waits for.
    pub(crate) numbered: watch::Sender<(Place, u64)>,
    /// Raft index up to which the engine's tables hold what has revisions.
    pub(crate) flushed: watch::Sender<u64>,
    /// Who takes part in its raft, as of the last entry that has a revision. Changed while the home state is ahead of the index.
    pub(crate) membership: Mutex<StoredMembership>,
    /// Raft index up to which every member has the log.
    pub(crate) log_floor: watch::Sender<u64>,
    /// Oldest first.
    pub(crate) pending: Mutex<VecDeque<Unnumbered>>,
}

impl Other {
    /// `place` is the last one that has a revision.
    pub(crate) fn new(place: Place, membership: StoredMembership, flushed: u64, log_floor: u64) -> Other {
        Other {
            committed: watch::Sender::new(place),
            appended: Notify::new(),
            numbered: watch::Sender::new((place, 0)),
            flushed: watch::Sender::new(flushed),
            membership: Mutex::new(membership),
            log_floor: watch::Sender::new(log_floor),
            pending: Mutex::default(),
        }
    }
}
