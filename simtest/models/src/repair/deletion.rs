//! An exhaustive model of the image that a member offers when its log ends, for want of a quorum, amid a large deletion.
//!
//! INVARIANT: wherever the log ends, the member has a state that is not between parts, whose compaction revision is
//! that of its index, and after which it has not purged the log.

/// A protocol rule that a run omits, to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    OnlyAppliedState,
    CompactsBetweenParts,
    FlushesBetweenParts,
}

#[derive(Debug, Clone, Copy, Default)]
struct State {
    index: u8,
    compacted: u8,
    has_parts: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct Member {
    applied: State,
    before_parts: State,
    /// The log may be purged up to this index.
    flushed: u8,
}

impl Member {
    /// Every member that one more entry, or a flush, can lead to.
    fn successors(self, bug: Option<Bug>) -> Vec<Member> {
        let before_parts = if self.applied.has_parts { self.before_parts } else { self.applied };
        let write = State { index: self.applied.index + 1, ..self.applied };
        let (part, end) = (State { has_parts: true, ..write }, State { has_parts: false, ..write });
        let mut next = Vec::from([write, part, end].map(|applied| Member { applied, before_parts, ..self }));
        if !self.applied.has_parts || bug == Some(Bug::CompactsBetweenParts) {
            next.push(Member { applied: State { compacted: write.index, ..write }, ..self });
        }
        if !self.applied.has_parts || bug == Some(Bug::FlushesBetweenParts) {
            next.push(Member { flushed: self.applied.index, ..self });
        }
        next
    }

    /// Whether the invariant holds now, and after any `steps` more.
    fn has_image(self, steps: u8, bug: Option<Bug>) -> bool {
        let goes_back = self.applied.has_parts && bug != Some(Bug::OnlyAppliedState);
        let image = if goes_back { self.before_parts } else { self.applied };
        !image.has_parts
            && image.compacted == self.applied.compacted
            && image.index >= self.flushed
            && (steps == 0 || self.successors(bug).iter().all(|next| next.has_image(steps - 1, bug)))
    }
}

#[test]
fn a_member_always_has_an_image_and_every_rule_is_needed() {
    assert!(Member::default().has_image(7, None));
    for bug in [Bug::OnlyAppliedState, Bug::CompactsBetweenParts, Bug::FlushesBetweenParts] {
        assert!(!Member::default().has_image(7, Some(bug)), "{bug:?}");
    }
}
