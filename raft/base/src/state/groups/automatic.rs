//! The replicated state of automatic range management: the policy, and which range boundaries and preferred
//! leaders the reconciler chose.
//!
//! The reconciler undoes only its own choices. A boundary or a preferred leader that is not listed here was
//! set at cluster creation or by an operator, and stays.

use std::collections::BTreeSet;

use bytes::Bytes;
use engine::log::GroupId;
use serde::{Deserialize, Serialize};

use crate::types::ranges::RangePolicy;

/// The range policy, and the boundaries and preferred leaders that the reconciler chose.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Automatic {
    /// The range policy. `None` is the default one, which is not stored so that it follows later releases.
    policy: Option<Box<RangePolicy>>,
    /// Incremented each time the policy is set.
    pub policy_version: u64,
    /// The boundaries that the reconciler made. Invariant: a range starts at each.
    pub boundaries: BTreeSet<Bytes>,
    /// Groups whose preferred leader the reconciler has set.
    pub leaders: BTreeSet<GroupId>,
}

/// Records whether the reconciler or an operator made a choice. The order of the variants is their encoding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Placed {
    /// The reconciler made this boundary.
    AutomaticBoundary(Bytes),
    /// An operator has requested a boundary that the reconciler had made.
    PermanentBoundary(Bytes),
    /// The reconciler set this group's preferred leader.
    AutomaticLeader(GroupId),
}

impl Automatic {
    pub(crate) fn is_default(&self) -> bool {
        *self == Automatic::default()
    }

    pub fn policy(&self) -> RangePolicy {
        self.policy.as_deref().cloned().unwrap_or_default()
    }

    pub fn set_policy(&mut self, policy: Box<RangePolicy>) {
        self.policy = Some(policy).filter(|policy| **policy != RangePolicy::default());
        self.policy_version += 1;
    }

    pub fn record(&mut self, placed: Placed) {
        match placed {
            Placed::AutomaticBoundary(key) => self.boundaries.insert(key),
            Placed::PermanentBoundary(key) => self.boundaries.remove(&key),
            Placed::AutomaticLeader(group) => self.leaders.insert(group),
        };
    }
}
