//! One member's replica of one raft group. The steps that involve two of them are in `raft`.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::entry::{Batch, Entry, Index, Item, Order, Place, Term};

/// Maximum number of members in a cluster.
pub(crate) const MEMBERS_MAX: usize = 5;

#[derive(Debug)]
pub(crate) struct Log {
    /// The newest term that this replica has seen. It votes only for higher ones, so this is also its vote.
    pub(crate) term: Term,
    /// The entries by log index. Entry 0 is an empty placeholder.
    pub(crate) entries: Vec<Rc<Entry>>,
    /// Entries up to this index count as purged. They stay in `entries`, but reading one is a violation.
    pub(crate) purged: Index,
    /// The highest index that this replica knows to be committed. A cut may have made it apply later entries.
    pub(crate) commit: Index,
    /// The group is retired, and this member has deleted its log and its vote.
    pub(crate) is_dropped: bool,
    /// Set while this replica believes that it is the leader.
    pub(crate) leader: Option<Leader>,
    /// Proposals that the log has not taken yet. They may outlive a term.
    pub(crate) proposals: VecDeque<Batch>,
}

#[derive(Debug)]
pub(crate) struct Leader {
    /// The highest index that each member has acknowledged in this term.
    pub(crate) matched: [Index; MEMBERS_MAX],
    /// The order of the last proposed batch.
    pub(crate) order: Order,
    /// A proposal was rejected, and the evaluator does not know yet.
    pub(crate) is_rejected: bool,
}

impl Log {
    pub(crate) fn new() -> Log {
        Log {
            term: 0,
            entries: vec![Rc::default()],
            purged: 0,
            commit: 0,
            is_dropped: false,
            leader: None,
            proposals: VecDeque::new(),
        }
    }

    pub(crate) fn last(&self) -> Place {
        self.entries[self.entries.len() - 1].place
    }

    pub(crate) fn committed(&self) -> Place {
        self.entries[self.commit].place
    }

    /// Whether the entry at `place.index` has `place.term`. If so, all before it are the same as in any other
    /// such log.
    pub(crate) fn has(&self, place: Place) -> bool {
        self.entries.get(place.index).is_some_and(|entry| entry.place.term == place.term)
    }

    /// The last index at which this log agrees with another.
    pub(crate) fn common(&self, other: &[Rc<Entry>]) -> Index {
        let shorter = self.entries.len().min(other.len());
        (1..shorter).rev().find(|index| self.has(other[*index].place)).unwrap_or(0)
    }

    /// Starts a generation of this term with its fence.
    pub(crate) fn fence(&mut self, generation: u32, matched: [Index; MEMBERS_MAX]) {
        let order = Order { term: self.term, generation, seq: 0 };
        self.leader = Some(Leader { matched, order, is_rejected: false });
        self.proposals.push_back(Batch { order, items: Vec::new() });
    }

    /// Proposes the next batch of this generation, and returns its number.
    pub(crate) fn propose(&mut self, items: Vec<Item>) -> u32 {
        let order = &mut self.leader.as_mut().expect("only leaders have evaluators").order;
        order.seq += 1;
        self.proposals.push_back(Batch { order: *order, items });
        order.seq
    }
}
