//! Defines the compressed values that accompany a write to its evaluator.

use std::collections::VecDeque;

use engine::compression::Prepared;

/// The zstd frames for some of a write's puts. From the front come those that were made ahead, and from the back
/// those of values that the puts keep, each in the order of their puts. They never leave the member.
#[derive(Debug, Default)]
pub struct Frames(VecDeque<Prepared>);

impl Frames {
    /// Adds the stored frames of the values that the write's puts keep, which are in the order of those puts.
    #[must_use]
    pub fn with_kept(mut self, kept: Vec<Prepared>) -> Self {
        self.0.extend(kept.into_iter().rev());
        self
    }

    /// Takes the next frame of either kind, if it was made from `value`.
    pub(crate) fn take_for(&mut self, value: &[u8]) -> Option<Prepared> {
        let is_for = |next: &mut Prepared| next.is_for(value);
        self.0.pop_front_if(is_for).or_else(|| self.0.pop_back_if(is_for))
    }

    /// The bytes by which the frames are smaller than their values.
    pub fn saved_bytes(&self) -> usize {
        self.0.iter().map(Prepared::saved_bytes).sum()
    }
}

impl FromIterator<Prepared> for Frames {
    fn from_iter<I: IntoIterator<Item = Prepared>>(frames: I) -> Self {
        Frames(frames.into_iter().collect())
    }
}
