//! Defines the mark of a STANDBY: a learner at another site, from which the cluster is recovered if all
//! voters are lost. It is never promoted, and the other members neither wait for it nor read from it.
//!
//! The mark is the upper half of the member's ID. So it exists from the entry that adds the member, and every
//! copy of the member list has it, including etcd's messages, which have no field for it.
//! A recovery keeps the ID, but makes the member a voter.

use super::request::Member;

/// The upper half of a standby's ID. Other IDs are hashes, and match it with a probability of 2^-32.
const MARK: u64 = 0x5b5b_5b5b;

/// Whether a member with this ID and role is a standby.
#[must_use]
pub fn is_standby(id: u64, is_learner: bool) -> bool {
    is_learner && id >> 32 == MARK
}

impl Member {
    /// Whether the member is a standby: a learner that is never promoted, and that no other member waits for.
    #[must_use]
    pub fn is_standby(&self) -> bool {
        is_standby(self.id, self.is_learner)
    }

    /// Turns a member that is yet to be added into a standby. This changes its ID.
    #[must_use]
    pub fn into_standby(self) -> Member {
        Member { id: MARK << 32 | self.id & u64::from(u32::MAX), is_learner: true, ..self }
    }
}

#[test]
fn the_mark_is_stable_and_ends_with_a_recovery() {
    let standby = Member { id: 0x1111_2222_3333_4444, ..Member::default() }.into_standby();
    assert_eq!((standby.id, standby.is_standby()), (0x5b5b_5b5b_3333_4444, true));
    assert!(!is_standby(standby.id, false) && !is_standby(0x1111_2222_3333_4444, true));
}
