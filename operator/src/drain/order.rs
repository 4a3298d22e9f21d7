//! Defines the parameters of one drain, from a NodeDrain or the command line: the node, the deadline, and how
//! its pods and its machine are handled.

use jiff::Timestamp;

use crate::api::{Drain, Span};

/// What is asked for: one machine, emptied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    /// Names the drain on the node.
    pub name: String,
    /// The node's name.
    pub node: String,
    /// Its UID: another machine under that name is not meant.
    pub uid: String,
    /// How long it may take.
    pub deadline: Span,
    /// The provider takes the machine then, so it may not take longer.
    pub gone_at: Option<Timestamp>,
    /// What happens at the deadline.
    pub overdue: Overdue,
    /// What becomes of pods that an eviction would harm.
    pub drain: Drain,
    /// Who turns the empty machine off.
    pub machine_ends: MachineEnds,
    /// Another node is to take its place.
    pub is_replaced: bool,
    /// The node is what was wanted, without a new start of its machine.
    pub is_as_desired: bool,
    /// Nobody wants it any more. From `Terminating` on it ends all the same.
    pub is_withdrawn: bool,
}

impl Order {
    /// To empty a node for somebody who sees to the machine.
    #[must_use]
    pub fn by_hand(name: &str, node: &str, uid: &str) -> Self {
        Self {
            name: name.to_owned(),
            node: node.to_owned(),
            uid: uid.to_owned(),
            deadline: Span::from_hours(2),
            gone_at: None,
            overdue: Overdue::Undo { backoff: Span::from_hours(1), max: 1 },
            drain: Drain::default(),
            machine_ends: MachineEnds::ByHand,
            is_replaced: true,
            is_as_desired: false,
            is_withdrawn: false,
        }
    }
}

/// Who turns an empty machine off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MachineEnds {
    /// Somebody, or it is started anew.
    ByHand,
    /// This provider, when it is told to.
    ByProvider(String),
}

/// What happens at the deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overdue {
    /// The node takes pods again. After a pause the drain begins anew, so often.
    Undo {
        /// The pause.
        backoff: Span,
        /// Times that it is undone before it has failed.
        max: u32,
    },
    /// What is left is deleted, whatever disruption budgets say.
    Force,
    /// Nothing: evictions go on.
    Persist,
}
