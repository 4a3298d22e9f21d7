//! Implements the fence rule, which decides whether a committed batch is valid.
//!
//! Raft may reject one proposal and still commit later ones that were evaluated on top of it. So every batch
//! carries the ID of its leader's first batch (the FENCE) and a sequence number. A batch that does not
//! directly follow the last valid one is void on every replica: it changes nothing and takes no revision.

use engine::batch::Header;
use serde::{Deserialize, Serialize};

/// The fence and sequence number of the last valid batch, which the next batch must follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Order {
    /// Raft term of the last valid fence.
    pub term: u64,
    /// The fence's generation within the term.
    pub generation: u32,
    /// Sequence number of the last valid batch after the fence.
    pub seq: u64,
}

impl Order {
    /// Returns the next fence for a leader in `term`, given the log's last fence `self`. Its generation is also above that of `last`, this
    /// process's last proposed fence, which may not have committed.
    pub fn fence(self, term: u64, last: Order) -> Order {
        let after = |order: Order| if order.term == term { order.generation + 1 } else { 0 };
        Order { term, generation: after(self).max(after(last)), seq: 0 }
    }

    /// Whether a batch that was logged in `log_term` is valid. If so, it becomes the last valid batch.
    pub fn admit(&mut self, header: &Header, log_term: u64) -> bool {
        if header.fence_term != log_term {
            return false;
        }
        let fence = (header.fence_term, header.fence_gen);
        if header.seq == 0 {
            let newer = fence > (self.term, self.generation);
            if newer {
                *self = Order { term: fence.0, generation: fence.1, seq: 0 };
            }
            return newer;
        }
        let follows = fence == (self.term, self.generation) && header.seq == self.seq + 1;
        if follows {
            self.seq = header.seq;
        }
        follows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(term: u64, generation: u32, seq: u64) -> Header {
        Header { fence_term: term, fence_gen: generation, seq, s0_seen: 0, lease_time_ms: 0, wall_time_ms: 0 }
    }

    #[test]
    fn only_what_follows_the_fence_counts() {
        let mut order = Order::default();
        for (batch, log_term, want, why) in [
            (header(1, 0, 1), 1, false, "no fence yet"),
            (header(1, 0, 0), 2, false, "a fence of another term"),
            (header(1, 1, 0), 1, true, "a fence of its own term"),
            (header(1, 1, 2), 1, false, "the batch before it is missing"),
            (header(1, 1, 1), 1, true, "the first after the fence"),
            (header(1, 1, 1), 1, false, "a repeat"),
            (header(1, 1, 2), 2, false, "a proposal of an older term that landed in a newer one"),
            (header(1, 2, 0), 1, true, "a new fence of the same term"),
            (header(1, 1, 2), 1, false, "what was evaluated before the new fence"),
            (header(1, 1, 0), 1, false, "an old fence that comes late"),
            (header(1, 2, 1), 1, true, "the first after the new fence"),
        ] {
            assert_eq!(order.admit(&batch, log_term), want, "{why}");
        }
    }
}
